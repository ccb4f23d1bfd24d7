//! The patterns with which a plugin declares its unauthenticated and `sudo` paths.

/// Whether any pattern matches. A segment `+` matches one segment, and a final `*` any suffix.
pub(crate) fn contain(patterns: &[String], path: &str) -> bool {
    patterns.iter().any(|pattern| matches(pattern, path))
}

fn matches(pattern: &str, path: &str) -> bool {
    match (pattern.split_once('/'), path.split_once('/')) {
        (Some((part, pattern)), Some((segment, path))) => {
            (part == "+" || part == segment) && matches(pattern, path)
        }
        (Some(_), None) => false,
        (None, deeper) => match pattern.strip_suffix('*') {
            Some(prefix) => path.starts_with(prefix),
            None => pattern == path || (pattern == "+" && deeper.is_none()),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_declared_paths_match() {
        for (pattern, matching, other) in [
            ("login", "login", "login/a"),
            ("login", "login", "logins"),
            ("login/*", "login/a/b", "login"),
            ("log*", "login/a", "a/login"),
            ("a/+", "a/b", "a/b/c"),
            ("a/+/pem", "a/b/pem", "a/b/c/pem"),
            ("+/b/*", "a/b/c/d", "a/c/b/d"),
        ] {
            assert!(matches(pattern, matching) && !matches(pattern, other), "{pattern}");
        }
    }
}
