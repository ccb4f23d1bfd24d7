//! Compares rules and path patterns, in which `+` is any segment and a final `*` any suffix.

use prost::Message;

use crate::fold::one_sigma;
use crate::pattern::Pattern;
use crate::review::RuleView;

/// Stands for a name that no rule mentions.
pub const OTHER_NAME: &str = "…";

/// What a comparison needs to know of a rule. The trash stores it, so tags are never reused.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Message)]
#[non_exhaustive]
pub struct Outline {
    /// See [`reach`].
    #[prost(string, tag = "1")]
    pub pattern: String,
    /// The names of the capabilities that it grants.
    #[prost(string, repeated, tag = "2")]
    pub grants: Vec<String>,
    /// Whether it denies, or has conditions, constraints or a template.
    #[prost(bool, tag = "3")]
    pub restricts: bool,
}

impl Outline {
    /// The outline of a rule.
    pub fn of(rule: &RuleView<'_>) -> Self {
        let names = rule.grant.capabilities.names().into_iter().filter(|_| !rule.grant.denies());
        Self {
            pattern: reach(rule),
            grants: names.map(String::from).collect(),
            restricts: rule.grant.restricts() || !rule.selectors.is_empty(),
        }
    }

    /// Whether it might apply to a request that `pattern` matches.
    pub fn touches(&self, pattern: &str) -> bool {
        let (own, other) = (prefix(&self.pattern).bytes(), prefix(pattern).bytes());
        let mut starts = own.zip(other).take_while(|(a, b)| a.is_ascii() && b.is_ascii());
        starts.all(|(a, b)| a.eq_ignore_ascii_case(&b))
            && !overlaps(&fold(&self.pattern), &fold(pattern)).is_empty()
    }

    /// Whether a token with both rules might be denied a request that `other` alone allows. A rule
    /// that only allows does so if it takes precedence and lacks a capability.
    pub fn limits(&self, other: &Self) -> bool {
        if other.grants.is_empty() || !self.touches(&other.pattern) {
            return false;
        }
        let (own, wider) = (Pattern::derived(&self.pattern), Pattern::derived(&other.pattern));
        let decides =
            own.is_exact() || (!wider.is_exact() && own.precedence() > wider.precedence());
        let lacks_any = other.grants.iter().any(|name| !self.grants.contains(name));
        self.restricts || (own != wider && decides && lacks_any)
    }
}

/// A pattern for all paths that a rule might decide. A template that cannot be rendered denies its
/// whole prefix or, in a deny rule, everything.
pub fn reach(rule: &RuleView<'_>) -> String {
    match rule.path.split_once("{{") {
        None => rule.path.clone(),
        Some(_) if rule.grant.denies() => "*".to_owned(),
        Some((before, _)) => [prefix(before), "*"].concat(),
    }
}

/// The text before the first wildcard.
pub fn prefix(pattern: &str) -> &str {
    pattern.split(['+', '*']).next().unwrap_or_default()
}

/// Patterns for the requests to which both apply. A LIST matches with and without its slash.
pub fn overlaps(one: &str, other: &str) -> Vec<String> {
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
pub fn intersect<'a>(mut one: &'a str, mut other: &'a str) -> Option<String> {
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

/// Removes differences of letter case, which some paths ignore.
pub fn fold(text: &str) -> String {
    if text.is_ascii() { text.to_ascii_lowercase() } else { one_sigma(&text.to_lowercase()) }
}
