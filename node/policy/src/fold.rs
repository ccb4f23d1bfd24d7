//! Case folding, applied alike to request paths and policy rules.

use std::borrow::Cow;

/// One spelling of a person's name, whichever way it was written: what counts two users as one errs on
/// the right side wherever somebody could gain by being somebody new.
pub fn fold_name(name: &str) -> String {
    name.trim().to_lowercase()
}

/// The path with its name in lower case, where it names something whose case means nothing. The rules
/// of policies are folded as well, so that none is about a spelling that no request has.
pub fn fold_path(path: &str) -> Cow<'_, str> {
    if FOLDED_BELOW.iter().any(|prefix| path.starts_with(prefix)) {
        return path.to_lowercase().into();
    }
    path.into()
}

/// What else a rule is about whose `+` stands for a part of such a path: `identity/+/name/Ops` is also about
/// `identity/group/name/ops`, which it does not match.
pub(crate) fn folded_twins(pattern: &str) -> impl Iterator<Item = String> {
    FOLDED_BELOW.into_iter().filter_map(move |prefix| {
        let name = prefix.split_terminator('/').try_fold(pattern, |rest, wanted| {
            let (segment, rest) = rest.split_once('/')?;
            [wanted, "+"].contains(&segment).then_some(rest)
        })?;
        let folded = name.to_lowercase();
        (folded != name).then(|| [prefix, &folded].concat())
    })
}

/// A text in lower case with σ for every ς, to be compared with a glob: beside a `*` it is not known which a Σ is.
pub fn one_sigma(text: &str) -> String {
    text.replace('ς', "σ")
}

/// The other spelling of a folded prefix that ends in Σ. That is ς at the end of a word, as in the prefix, and σ in
/// a path where the word goes on (Unicode §3.13, `Final_Sigma`).
pub(crate) fn sigma_twin(prefix: &str) -> Option<String> {
    let (before, after) = prefix.rsplit_once('ς')?;
    let may_go_on = format!("aΣ{after}a").to_lowercase().starts_with("aσ");
    let is_folded = FOLDED_BELOW.iter().any(|below| before.contains(below));
    (may_go_on && is_folded).then(|| format!("{before}σ{after}"))
}

/// Policies, headers of requests, entities and groups. Their handlers rely on it.
const FOLDED_BELOW: [&str; 5] = [
    "sys/policy/",
    "sys/policies/acl/",
    "sys/config/auditing/request-headers/",
    "identity/entity/name/",
    "identity/group/name/",
];
