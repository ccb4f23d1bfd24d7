//! Set operations on path patterns, in which `+` is any segment and a final `*` any suffix.

use conclave_policy::RuleView;
use conclave_policy::fold::one_sigma;

/// Stands for a name that no rule mentions.
pub(crate) const OTHER_NAME: &str = "…";
/// The most segments that an example substitutes for `*`.
pub(crate) const DEPTH_MAX: usize = 8;

/// The paths that a review is about. Matching ignores case, because some paths do.
pub(crate) struct Area {
    /// Each pattern after its literal prefix, which rejects most rules quickly.
    patterns: Vec<(String, String)>,
}

impl Area {
    pub(crate) fn new(patterns: impl IntoIterator<Item = String>) -> Self {
        let mut patterns: Vec<_> = patterns.into_iter().map(|pattern| fold(&pattern)).collect();
        patterns.sort();
        patterns.dedup();
        if patterns.len() > PATTERNS_MAX {
            return Self::everything();
        }
        Self { patterns: patterns.into_iter().map(|one| (prefix(&one).to_owned(), one)).collect() }
    }

    pub(crate) fn everything() -> Self {
        Self::new(["*".to_owned()])
    }

    /// Whether the rule might take part in a decision in this area, for any caller.
    pub(crate) fn is_affected_by(&self, rule: &RuleView<'_>) -> bool {
        let reach = fold(&reach(rule));
        let start = prefix(&reach);
        self.patterns.iter().any(|(prefix, pattern)| {
            (prefix.starts_with(start) || start.starts_with(prefix))
                && !overlaps(pattern, &reach).is_empty()
        })
    }
}

/// A pattern for all paths that a rule might decide. A template that cannot be rendered denies its
/// whole prefix or, in a deny rule, everything.
pub(crate) fn reach(rule: &RuleView<'_>) -> String {
    match rule.path.split_once("{{") {
        None => rule.path.clone(),
        Some(_) if rule.grant.denies() => "*".to_owned(),
        Some((before, _)) => [prefix(before), "*"].concat(),
    }
}

/// The text before the first wildcard.
pub(crate) fn prefix(pattern: &str) -> &str {
    pattern.split(['+', '*']).next().unwrap_or_default()
}

/// Patterns for the requests to which both apply. A LIST matches with and without its slash.
pub(crate) fn overlaps(one: &str, other: &str) -> Vec<String> {
    let as_list = |one: &str, other: &str| match one.ends_with(['*', '/']) {
        true => None,
        false => intersect(&[one, "/"].concat(), other),
    };
    [intersect(one, other), as_list(one, other), as_list(other, one)]
        .into_iter()
        .flatten()
        .collect()
}

/// A pattern for paths that both match; `None` if there are none.
pub(crate) fn intersect<'a>(mut one: &'a str, mut other: &'a str) -> Option<String> {
    let mut common = String::new();
    loop {
        match (final_glob(one), final_glob(other)) {
            (Some(short), Some(long)) if long.starts_with(short) => return Some(common + other),
            (_, Some(start)) => return Some(common + starting_with(one, start)?.as_str()),
            (Some(start), None) => return Some(common + starting_with(other, start)?.as_str()),
            (None, None) => {}
        }
        let ((first, rest), (other_first, other_rest)) = (split(one), split(other));
        common.push_str(match (first, other_first) {
            ("+", name) | (name, "+") => name,
            _ if first == other_first => first,
            _ => return None,
        });
        match (rest, other_rest) {
            (Some(rest), Some(other_rest)) => (one, other) = (rest, other_rest),
            (None, None) => return Some(common),
            _ => return None,
        }
        common.push('/');
    }
}

/// Paths that match the pattern and as few others as possible. `*` is tried at several depths,
/// because rules with `+` tell them apart.
pub(crate) fn examples(pattern: &str, depth_max: usize) -> Vec<String> {
    let segments = pattern.split('/').map(|part| if part == "+" { OTHER_NAME } else { part });
    let path = segments.collect::<Vec<_>>().join("/");
    let Some(start) = path.strip_suffix('*') else { return vec![path] };
    (1..=depth_max).map(|depth| [start, &vec![OTHER_NAME; depth].join("/")].concat()).collect()
}

/// Narrows a pattern to the paths that begin with `start`, which has no slash.
fn starting_with(pattern: &str, start: &str) -> Option<String> {
    if split(pattern).0 == "+" && !start.is_empty() {
        return Some([start, OTHER_NAME, &pattern[1..]].concat());
    }
    pattern.starts_with(start).then(|| pattern.to_owned())
}

/// The text before `*`, if the pattern is one segment that ends in it.
fn final_glob(pattern: &str) -> Option<&str> {
    pattern.strip_suffix('*').filter(|start| !start.contains('/'))
}

fn split(pattern: &str) -> (&str, Option<&str>) {
    pattern.split_once('/').map_or((pattern, None), |(first, rest)| (first, Some(rest)))
}

fn fold(text: &str) -> String {
    if text.is_ascii() { text.to_ascii_lowercase() } else { one_sigma(&text.to_lowercase()) }
}

/// With more patterns, selecting rules would cost more than evaluating them all.
const PATTERNS_MAX: usize = 1024;
