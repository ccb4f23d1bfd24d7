//! A naive reference model of the documented policy semantics.
//!
//! It shares no code with the compiled matcher, patterns or grants. A policy is a list of stanzas,
//! a path is a string, and every decision scans every stanza.
//!
//! A policy that is older than the request's namespace grants nothing there and can only restrict.
//! A request must satisfy the merged older stanzas of its path, and separately the merged newer
//! ones.

use std::cmp::Ordering;
use std::collections::BTreeSet;

use serde_json::{Map, Value};

/// `path "…" { … }`.
#[derive(Debug, Clone, Default)]
pub(super) struct Stanza {
    /// The index of the stanza's policy.
    pub(super) policy: usize,
    /// Whether the policy is older than the namespace.
    pub(super) older: bool,
    pub(super) path: String,
    pub(super) capabilities: Vec<&'static str>,
    pub(super) allowed: Vec<(String, Vec<Value>)>,
    pub(super) denied: Vec<(String, Vec<Value>)>,
    pub(super) required: Vec<String>,
    pub(super) wrap_min_s: Option<u64>,
    pub(super) wrap_max_s: Option<u64>,
    pub(super) page_max: Option<u64>,
    /// The directory in which a key must be readable to be listed.
    pub(super) filter: Option<String>,
}

/// A request to authorize.
#[derive(Debug, Clone, Default)]
pub(super) struct Case {
    pub(super) path: String,
    pub(super) capability: &'static str,
    pub(super) needs_sudo: bool,
    pub(super) parameters: Option<Map<String, Value>>,
    pub(super) wrap_s: Option<u64>,
    pub(super) limit: Option<Value>,
}

/// The model's decision.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Verdict {
    pub(super) allowed: bool,
    pub(super) sudo: bool,
    /// The path of the stanzas that decided.
    pub(super) path: Option<String>,
    /// The page size of a LIST, if the policy sets it.
    pub(super) page: Option<u64>,
    /// The list filter that applies.
    pub(super) filter: Option<String>,
    /// Whether the filter comes from an older or a newer policy.
    pub(super) filtered_by: &'static str,
    /// The check that determined the outcome.
    pub(super) decided_by: &'static str,
    /// The priority rule that ranked the deciding path above the runner-up.
    pub(super) preferred_by: &'static str,
}

/// Authorizes a request.
pub(super) fn decide(stanzas: &[Stanza], case: &Case) -> Verdict {
    let lists = case.capability == "list" || case.capability == "scan";
    let Some((path, preferred_by)) = deciding_path(stanzas, &case.path, lists) else {
        return Verdict {
            allowed: false,
            sudo: false,
            path: None,
            page: None,
            filter: None,
            filtered_by: "no rule",
            decided_by: "no rule",
            preferred_by: "no rule",
        };
    };
    let of_path: Vec<&Stanza> = stanzas.iter().filter(|s| s.path == path).collect();
    let denied = of_path.iter().any(|s| s.capabilities.contains(&"deny"));
    let has = |capability: &str| {
        !denied && of_path.iter().any(|s| !s.older && s.capabilities.contains(&capability))
    };
    let named = of_path.iter().any(|s| s.capabilities.contains(&case.capability));
    let (allowed, decided_by, page) = match () {
        () if denied => (false, "deny", None),
        () if !named => (false, "capability", None),
        () if !has(case.capability) => (false, "age", None),
        () if case.needs_sudo && !has("sudo") => (false, "sudo", None),
        () => conditions(&of_path, case, lists),
    };
    // The first filter of a newer policy applies, or else the first of an older one.
    let filtering = of_path.iter().filter(|s| allowed && lists && s.filter.is_some());
    let filtering = filtering.min_by_key(|s| (s.older, s.policy));
    Verdict {
        allowed,
        sudo: has("sudo"),
        path: Some(path),
        page,
        filter: filtering.and_then(|s| s.filter.clone()),
        filtered_by: filtering.map_or("none", |s| if s.older { "older" } else { "newer" }),
        decided_by,
        preferred_by,
    }
}

fn conditions(stanzas: &[&Stanza], case: &Case, lists: bool) -> (bool, &'static str, Option<u64>) {
    let (older, newer): (Vec<&Stanza>, Vec<&Stanza>) =
        stanzas.iter().copied().partition(|s| s.older);
    if !wrapping_is_allowed(&newer, case) {
        return (false, "wrapping", None);
    }
    if !wrapping_is_allowed(&older, case) {
        return (false, "older wrapping", None);
    }
    let required: BTreeSet<String> =
        stanzas.iter().flat_map(|s| &s.required).map(|name| name.to_lowercase()).collect();
    if lists {
        let page_max = stanzas.iter().filter_map(|s| s.page_max).min();
        return match (page_max, &case.limit) {
            (None, _) => (true, "granted", None),
            (Some(_), None) if required.contains("limit") => (false, "required", None),
            (Some(page_max), None) => (true, "paging", Some(page_max)),
            (Some(page_max), Some(limit)) if limit == "max" => (true, "paging", Some(page_max)),
            (Some(page_max), Some(limit)) => {
                let number = match limit {
                    Value::String(text) => text.parse::<i128>().ok(),
                    Value::Number(number) => number.to_string().parse::<i128>().ok(),
                    _ => None,
                };
                let fits =
                    number.is_some_and(|number| number > 0 && number <= i128::from(page_max));
                (fits, if fits { "granted" } else { "paging" }, None)
            }
        };
    }
    if case.capability == "delete" {
        return (true, "granted", None);
    }
    let empty = Map::new();
    let parameters = case.parameters.as_ref().unwrap_or(&empty);
    if required.iter().any(|name| matches!(parameters.get(name), None | Some(Value::Null))) {
        return (false, "required", None);
    }
    let denied: Vec<_> = stanzas.iter().flat_map(|s| &s.denied).collect();
    if !parameters.is_empty() && denied.iter().any(|(name, _)| name == "*") {
        return (false, "denied", None);
    }
    for (name, value) in parameters {
        if values_for(&denied, name)
            .is_some_and(|values| values.is_empty() || matches_listed(value, &values, true))
        {
            return (false, "denied", None);
        }
    }
    if !are_allowed(&newer, parameters) {
        return (false, "allowed", None);
    }
    if !are_allowed(&older, parameters) {
        return (false, "older allowed", None);
    }
    (true, "granted", None)
}

fn wrapping_is_allowed(stanzas: &[&Stanza], case: &Case) -> bool {
    let min = stanzas.iter().filter_map(|s| s.wrap_min_s).min();
    let max = stanzas.iter().filter_map(|s| s.wrap_max_s).min();
    match case.wrap_s {
        Some(ttl) => ttl >= min.unwrap_or(0) && ttl <= max.unwrap_or(u64::MAX),
        None => min.is_none() && max.is_none(),
    }
}

fn are_allowed(stanzas: &[&Stanza], parameters: &Map<String, Value>) -> bool {
    let allowed: Vec<_> = stanzas.iter().flat_map(|s| &s.allowed).collect();
    parameters.iter().all(|(name, value)| match values_for(&allowed, name) {
        Some(values) => values.is_empty() || matches_listed(value, &values, false),
        None => allowed.is_empty() || allowed.iter().any(|(name, _)| name == "*"),
    })
}

/// All values listed for a name. The result is empty, meaning any value, if one of the lists is.
fn values_for(rules: &[&(String, Vec<Value>)], name: &str) -> Option<Vec<Value>> {
    let lists: Vec<&Vec<Value>> = rules
        .iter()
        .filter(|(known, _)| known != "*" && known.to_lowercase() == name.to_lowercase())
        .map(|(_, values)| values)
        .collect();
    if lists.is_empty() {
        None
    } else if lists.iter().any(|list| list.is_empty()) {
        Some(Vec::new())
    } else {
        Some(lists.into_iter().flatten().cloned().collect())
    }
}

/// Whether a value is listed, or else any of its parts (if `is_denylist`) or all of them.
fn matches_listed(value: &Value, listed: &[Value], is_denylist: bool) -> bool {
    let is_listed = |value: &Value| {
        listed.iter().any(|known| match (known, value) {
            // A denied value also matches in upper case, and as a string.
            (Value::String(glob), Value::String(text)) if is_denylist => {
                glob_matches(glob, &text.to_lowercase())
            }
            (Value::String(glob), Value::String(text)) => {
                glob.split(',').count() == text.split(',').count() && glob_matches(glob, text)
            }
            (_, Value::String(text)) if is_denylist && text == "1" => *known == 1 || *known == true,
            _ if is_denylist && (*value == 1 || *value == true) => *known == 1 || *known == true,
            _ => known == value,
        })
    };
    let split = |text: &str| -> Vec<Value> {
        text.split(',').map(|part| Value::from(part.trim())).collect()
    };
    if is_listed(value) {
        return true;
    }
    match value {
        Value::Array(parts) if is_denylist => parts.iter().any(|part| {
            is_listed(part) || part.as_str().is_some_and(|text| split(text).iter().any(is_listed))
        }),
        Value::Array(parts) => !parts.is_empty() && parts.iter().all(is_listed),
        Value::String(text) if is_denylist => split(text).iter().any(is_listed),
        Value::String(text) => text.contains(',') && split(text).iter().all(is_listed),
        _ => false,
    }
}

fn glob_matches(glob: &str, text: &str) -> bool {
    if glob.chars().count() < 2 {
        return glob == text;
    }
    let body = glob.trim_start_matches('*').trim_end_matches('*');
    match (glob.starts_with('*'), glob.ends_with('*')) {
        (true, true) => text.contains(body),
        (true, false) => text.ends_with(body),
        (false, true) => text.starts_with(body),
        (false, false) => text == glob,
    }
}

/// The deciding path, and the priority rule that ranked it above the runner-up.
fn deciding_path(stanzas: &[Stanza], path: &str, lists: bool) -> Option<(String, &'static str)> {
    let bare = path.strip_suffix('/').unwrap_or(path);
    let variants = if lists { vec![bare, path] } else { vec![path] };
    let denies =
        |path: &str| stanzas.iter().any(|s| s.path == path && s.capabilities.contains(&"deny"));
    let exact: Vec<&str> = variants
        .iter()
        .rev()
        .copied()
        .filter(|variant| is_exact(variant) && stanzas.iter().any(|s| s.path == *variant))
        .collect();
    if let Some(found) = exact.iter().find(|path| denies(path)).or(exact.first()) {
        return Some(((*found).to_string(), "exact"));
    }
    let mut best: Vec<(String, &'static str)> =
        variants.iter().filter_map(|variant| best_wildcard(stanzas, variant)).collect();
    best.sort_by(|(a, _), (b, _)| order(b, a).0);
    best.iter().find(|(path, _)| denies(path)).or(best.first()).cloned()
}

fn best_wildcard(stanzas: &[Stanza], path: &str) -> Option<(String, &'static str)> {
    let matching: BTreeSet<&str> = stanzas
        .iter()
        .map(|stanza| stanza.path.as_str())
        .filter(|pattern| !is_exact(pattern) && path_matches(pattern, path))
        .collect();
    let mut matching: Vec<&str> = matching.into_iter().collect();
    matching.sort_by(|a, b| order(a, b).0);
    let best = matching.pop()?;
    let why = match matching.pop() {
        Some(next) => order(next, best).1,
        None => "only one",
    };
    Some((best.to_string(), why))
}

fn has_plus_segment(pattern: &str) -> bool {
    pattern == "+" || pattern.starts_with("+/") || pattern.contains("/+")
}

fn is_exact(pattern: &str) -> bool {
    !pattern.ends_with('*') && !has_plus_segment(pattern)
}

fn path_matches(pattern: &str, path: &str) -> bool {
    let is_glob = pattern.ends_with('*');
    let pattern = pattern.strip_suffix('*').unwrap_or(pattern);
    if !has_plus_segment(pattern) {
        return if is_glob { path.starts_with(pattern) } else { path == pattern };
    }
    let expected: Vec<&str> = pattern.split('/').collect();
    let actual: Vec<&str> = path.split('/').collect();
    if actual.len() < expected.len() || (!is_glob && actual.len() != expected.len()) {
        return false;
    }
    expected.iter().enumerate().all(|(at, want)| {
        let last = at + 1 == expected.len();
        *want == "+" || *want == actual[at] || (is_glob && last && actual[at].starts_with(want))
    })
}

/// Applies the five priority rules. Returns `Less` if `a` ranks lower, and the rule that decided.
fn order(a: &str, b: &str) -> (Ordering, &'static str) {
    let body = |pattern: &str| pattern.strip_suffix('*').unwrap_or(pattern).to_string();
    let first = |pattern: &str| {
        let body = body(pattern);
        if has_plus_segment(&body) { body.find('+').unwrap() } else { body.len() }
    };
    let plus = |pattern: &str| body(pattern).split('/').filter(|segment| *segment == "+").count();
    let plus_in = |pattern: &str| if has_plus_segment(pattern) { plus(pattern) } else { 0 };
    if first(a) != first(b) {
        return (first(a).cmp(&first(b)), "first wildcard");
    }
    match (a.ends_with('*'), b.ends_with('*')) {
        (true, false) => return (Ordering::Less, "glob"),
        (false, true) => return (Ordering::Greater, "glob"),
        _ => {}
    }
    if plus_in(a) != plus_in(b) {
        return (plus_in(b).cmp(&plus_in(a)), "segments");
    }
    if body(a).len() != body(b).len() {
        return (body(a).len().cmp(&body(b).len()), "length");
    }
    (body(a).cmp(&body(b)), "text")
}
