//! The path of a rule: `a/b`, `a/*`, `a/+/b`, `a/+/b*`.

use std::cmp::Reverse;

use conclave_mount::path::PATH_BYTES_MAX;

use crate::fold;

/// Matches any one path segment.
pub(crate) const ANY_SEGMENT: &str = "+";

/// The path pattern of a rule.
///
/// A final `*` matches any suffix. A `+` segment matches any one segment, even an empty one, so
/// `a/+` covers a LIST of `a/`. Elsewhere both are literal.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Pattern {
    /// Without the `*` at the end.
    literal: Box<str>,
    /// Whether the pattern ends in `*`.
    glob: bool,
    /// Whether a segment begins with `+`. Such a pattern never counts as exact, even where the
    /// segment is longer than the `+` and therefore literal.
    wildcard: bool,
}

/// An invalid pattern.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum PatternError {
    /// `+*`.
    #[error("invalid use of wildcards ('+*' is forbidden)")]
    PlusGlob,
    /// The pattern is longer than any request path.
    #[error("the path is longer than {PATH_BYTES_MAX} bytes; shorten it")]
    TooLong,
}

/// The specificity of a wildcard pattern; the greater one decides. The fields are Vault's five
/// priority rules, in order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Precedence<'a> {
    /// The offset of the first wildcard; later is better.
    pub(crate) first_wildcard: usize,
    /// No final `*` is better.
    pub(crate) has_no_glob: bool,
    /// Fewer `+` segments are better.
    pub(crate) segments: Reverse<usize>,
    /// Longer is better.
    pub(crate) length: usize,
    /// Lexicographically greater is better.
    pub(crate) text: &'a str,
}

impl Pattern {
    /// Parses a rule's path, ignoring one leading slash.
    ///
    /// # Errors
    /// The pattern contains `+*` or is too long.
    pub(crate) fn new(text: &str) -> Result<Self, PatternError> {
        if text.contains("+*") {
            return Err(PatternError::PlusGlob);
        }
        let pattern = Self::derived(text);
        if pattern.literal.len() + usize::from(pattern.glob) > PATH_BYTES_MAX {
            return Err(PatternError::TooLong);
        }
        Ok(pattern)
    }

    /// Derives a pattern from validated text. Case folding may take it beyond the length limit.
    pub(crate) fn derived(text: &str) -> Self {
        let text = &*fold::fold_path(text.strip_prefix('/').unwrap_or(text));
        let (literal, glob) = match text.strip_suffix('*') {
            Some(literal) => (literal, true),
            None => (text, false),
        };
        let wildcard = text == "+" || text.starts_with("+/") || text.contains("/+");
        Self { literal: literal.into(), glob, wildcard }
    }

    /// Appends `*`.
    pub(crate) fn into_glob(self) -> Self {
        Self { glob: true, ..self }
    }

    /// The pattern in policy syntax.
    pub fn text(&self) -> String {
        [&*self.literal, if self.glob { "*" } else { "" }].concat()
    }

    /// Without the final `*`.
    pub fn literal(&self) -> &str {
        &self.literal
    }

    /// Whether it ends in `*`.
    pub fn is_glob(&self) -> bool {
        self.glob
    }

    /// Whether it names exactly one path. Such a rule decides before all others.
    pub(crate) fn is_exact(&self) -> bool {
        !self.glob && !self.wildcard
    }

    /// Whether it has a segment that begins with `+`.
    pub(crate) fn has_wildcard(&self) -> bool {
        self.wildcard
    }

    /// The pattern's specificity. It orders only patterns that are not exact.
    pub(crate) fn precedence(&self) -> Precedence<'_> {
        let first_wildcard = if self.wildcard { self.literal.find('+') } else { None };
        Precedence {
            first_wildcard: first_wildcard.unwrap_or(self.literal.len()),
            has_no_glob: !self.glob,
            segments: Reverse(self.literal.split('/').filter(|part| *part == ANY_SEGMENT).count()),
            length: self.literal.len(),
            text: &self.literal,
        }
    }

    /// Whether `path` matches. Used for explanations and warnings; decisions use the trie.
    pub(crate) fn matches(&self, path: &str) -> bool {
        if !self.wildcard {
            return if self.glob {
                path.starts_with(&*self.literal)
            } else {
                path == &*self.literal
            };
        }
        let mut rest = Some(path);
        let mut parts = self.literal.split('/').peekable();
        while let Some(part) = parts.next() {
            let Some(text) = rest else { return false };
            if self.glob && parts.peek().is_none() {
                return text.starts_with(part);
            }
            let (segment, after) = first_segment(text);
            if part != ANY_SEGMENT && part != segment {
                return false;
            }
            rest = after;
        }
        rest.is_none()
    }

    /// Whether this matches every path that `other` matches.
    pub(crate) fn covers(&self, other: &Self) -> bool {
        (self.glob || !other.glob) && self.matches(&other.literal)
    }
}

/// Splits at the first slash.
pub(crate) fn first_segment(path: &str) -> (&str, Option<&str>) {
    match path.bytes().position(|byte| byte == b'/') {
        Some(end) => (&path[..end], Some(&path[end + 1..])),
        None => (path, None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pattern(text: &str) -> Pattern {
        Pattern::new(text).unwrap()
    }

    #[test]
    fn patterns_match_their_paths() {
        let cases = [
            ("a/b", "a/b", true),
            ("a/b", "a/b/", false),
            ("/a/b", "a/b", true),
            ("a/*", "a/", true),
            ("a/*", "a", false),
            ("a*", "abc/d", true),
            ("*", "", true),
            ("a/+", "a/b", true),
            ("a/+", "a/", true),
            ("a/+", "a/b/c", false),
            ("a/+/c", "a/b/c", true),
            ("a/+/c", "a/b/b/c", false),
            ("+", "a", true),
            ("+/*", "a/", true),
            ("+/*", "a", false),
            ("a/+/b*", "a/x/bc/d", true),
            ("a/+/b*", "a/x/c", false),
            ("a/+/", "a/x/", true),
            ("a/+/", "a/x", false),
            ("a/+b", "a/+b", true),
            ("a/+b", "a/xb", false),
            ("a*b", "a*b", true),
            ("a*b", "axb", false),
        ];
        for (text, path, expected) in cases {
            assert_eq!(pattern(text).matches(path), expected, "{text} {path}");
        }
    }

    #[test]
    fn covers_requires_every_path_to_match() {
        let cases = [
            ("foo/metadata/*", "foo/metadata/+/private/*", true),
            ("a/+/*", "a/+/+/b*", true),
            ("a/+", "a/*", false),
            ("a/+/b", "a/x/b", true),
            ("a/x/b", "a/+/b", false),
            ("a/b*", "a/+", false),
        ];
        for (wide, narrow, expected) in cases {
            assert_eq!(pattern(wide).covers(&pattern(narrow)), expected, "{wide} {narrow}");
        }
    }

    /// The core lower-cases these names in every request path.
    #[test]
    fn case_insensitive_names_are_folded_as_in_requests() {
        for (text, path) in [
            ("sys/policies/acl/Admin", "sys/policies/acl/admin"),
            ("/identity/entity/name/Bob*", "identity/entity/name/bob-smith"),
        ] {
            assert!(pattern(text).matches(path), "{text} {path}");
        }
        assert!(!pattern("secret/Admin").matches("secret/admin"));
    }

    #[test]
    fn invalid_patterns_are_rejected() {
        assert_eq!(Pattern::new("foo/+*"), Err(PatternError::PlusGlob));
        assert_eq!(Pattern::new(&"x".repeat(PATH_BYTES_MAX + 1)), Err(PatternError::TooLong));
    }
}
