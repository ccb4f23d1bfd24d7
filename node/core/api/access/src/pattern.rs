//! The patterns that a review is about, and examples of their paths.

use conclave_policy::RuleView;
use conclave_policy::overlap::fold;
pub(crate) use conclave_policy::overlap::{OTHER_NAME, intersect, overlaps, prefix, reach};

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

    /// Returns whether the rule might take part in a decision on the paths under review, for any
    /// caller.
    pub(crate) fn is_affected_by(&self, rule: &RuleView<'_>) -> bool {
        let reach = fold(&reach(rule));
        let start = prefix(&reach);
        self.patterns.iter().any(|(prefix, pattern)| {
            (prefix.starts_with(start) || start.starts_with(prefix))
                && !overlaps(pattern, &reach).is_empty()
        })
    }
}

/// Builds example paths that match the pattern and as few other patterns as possible. `*` is tried
/// at several depths, because rules with `+` tell them apart. `depth_max` is the most segments that
/// replace it.
pub(crate) fn examples(pattern: &str, depth_max: usize) -> Vec<String> {
    let segments = pattern.split('/').map(|part| if part == "+" { OTHER_NAME } else { part });
    let path = segments.collect::<Vec<_>>().join("/");
    let Some(start) = path.strip_suffix('*') else { return vec![path] };
    (1..=depth_max).map(|depth| [start, &vec![OTHER_NAME; depth].join("/")].concat()).collect()
}

/// With more patterns, selecting rules would cost more than evaluating them all.
const PATTERNS_MAX: usize = 1024;
