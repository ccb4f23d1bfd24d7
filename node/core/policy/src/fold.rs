//! Case folding, applied alike to request paths and policy rules.

use std::borrow::Cow;

/// Normalizes a name, so that a change of case or padding cannot evade a per-user limit.
pub fn fold_name(name: &str) -> String {
    name.trim().to_lowercase()
}

/// Lower-cases a path that contains a case-insensitive name.
pub fn fold_path(path: &str) -> Cow<'_, str> {
    if FOLDED_BELOW.iter().any(|prefix| path.starts_with(prefix)) {
        return path.to_lowercase().into();
    }
    path.into()
}

/// The folded paths that a `+` pattern implies but does not match: `identity/+/name/Ops` implies
/// `identity/group/name/ops`.
pub(crate) fn folded_variants(pattern: &str) -> impl Iterator<Item = String> {
    FOLDED_BELOW.into_iter().filter_map(move |prefix| {
        let name = prefix.split_terminator('/').try_fold(pattern, |rest, wanted| {
            let (segment, rest) = rest.split_once('/')?;
            [wanted, "+"].contains(&segment).then_some(rest)
        })?;
        let folded = name.to_lowercase();
        (folded != name).then(|| [prefix, &folded].concat())
    })
}

/// Replaces ς by σ for glob matching, because the lower case of Σ is ambiguous next to `*`.
pub fn one_sigma(text: &str) -> String {
    text.replace('ς', "σ")
}

/// The variant of a folded prefix that ends in Σ, which folds to ς at the end of a word and to σ
/// inside one (Unicode §3.13, `Final_Sigma`).
pub(crate) fn sigma_variant(prefix: &str) -> Option<String> {
    let (before, after) = prefix.rsplit_once('ς')?;
    let may_continue = format!("aΣ{after}a").to_lowercase().starts_with("aσ");
    let is_folded = FOLDED_BELOW.iter().any(|below| before.contains(below));
    (may_continue && is_folded).then(|| format!("{before}σ{after}"))
}

/// Prefixes of case-insensitive names. Their handlers rely on the folding.
const FOLDED_BELOW: [&str; 6] = [
    "sys/policy/",
    "sys/policies/acl/",
    "sys/config/auditing/request-headers/",
    "sys/config/ui/headers/",
    "identity/entity/name/",
    "identity/group/name/",
];
