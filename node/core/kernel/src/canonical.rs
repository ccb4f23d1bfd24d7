//! Canonical paths. Routing, policy, audit and storage see no other form.

use conclave_policy::fold::fold_path;

use crate::{Error, Operation};

/// A normalized path: no leading slash, and no empty, `.` or `..` segments. It has a trailing slash
/// if and only if the operation is LIST or SCAN.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CanonicalPath(String);

impl CanonicalPath {
    /// Normalizes a path that was percent-decoded once. A LIST gains a trailing slash, and a mount or
    /// namespace loses it. Case-insensitive names become lowercase so that they cannot bypass a policy.
    ///
    /// # Errors
    /// `InvalidRequest`, naming the violated rule.
    pub fn new(path: &str, operation: Operation) -> Result<Self, Error> {
        let list = operation.lists();
        let inner = if list || names_a_mount_or_namespace(path) {
            path.strip_suffix('/').unwrap_or(path)
        } else {
            path
        };
        let inner = &*fold_path(inner);
        conclave_mount::path::check(inner)
            .map_err(|rule| Error::invalid(format!("the path is not canonical: {rule}")))?;
        let slash = if list { "/" } else { "" };
        Ok(Self([inner, slash].concat()))
    }

    /// The normalized path.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// Their lists return them with a trailing slash.
fn names_a_mount_or_namespace(path: &str) -> bool {
    ["sys/mounts/", "sys/auth/", "sys/internal/ui/mounts/", "sys/namespaces/"]
        .iter()
        .any(|prefix| path.starts_with(prefix))
}

#[cfg(test)]
mod tests {
    use conclave_mount::path::{SEGMENT_BYTES_MAX, SEGMENTS_MAX};
    use proptest::prelude::*;

    use super::*;

    fn accepted(path: &str, operation: Operation) -> Option<String> {
        CanonicalPath::new(path, operation).ok().map(|path| path.0)
    }

    /// CVE-2026-3605: dot segments were resolved after the policy check.
    #[test]
    fn dot_segments_are_refused_in_every_encoding() {
        let paths = [
            "kv/metadata/a/../b",
            "kv/metadata/a/%2e%2e/b",
            "kv/metadata/a/..%2fb",
            "kv/metadata/a/%252e%252e/b",
            "kv/metadata/a\\..\\b",
            "kv/metadata/a/..",
            "kv/metadata/./b",
            "..",
            ".",
        ];
        for path in paths {
            for operation in [Operation::Delete, Operation::Read, Operation::List] {
                assert_eq!(accepted(path, operation), None, "{path}");
            }
        }
    }

    /// Decoders disagree about these characters.
    #[test]
    fn control_and_invisible_characters_are_refused() {
        for path in [
            "a\0b",
            "a\r\nb",
            "a\u{7f}",
            "a\u{200b}b",
            "a\u{202e}b",
            "\u{feff}a",
            "a\tb",
            "a\u{e0041}",
        ] {
            assert_eq!(accepted(path, Operation::Read), None, "{path:?}");
        }
    }

    /// CVE-2026-89322: the policy check must see the name that the handler uses.
    #[test]
    fn case_insensitive_names_are_lowercased() {
        for (path, expected) in [
            ("sys/policy/ADMIN", "sys/policy/admin"),
            ("sys/policies/acl/Team/Admin", "sys/policies/acl/team/admin"),
            (
                "sys/config/auditing/request-headers/X-Id",
                "sys/config/auditing/request-headers/x-id",
            ),
            ("identity/entity/name/Anna", "identity/entity/name/anna"),
            ("identity/group/name/Team/Ops", "identity/group/name/team/ops"),
            ("secret/data/ADMIN", "secret/data/ADMIN"),
        ] {
            for operation in [Operation::Read, Operation::Write, Operation::Delete] {
                assert_eq!(accepted(path, operation).as_deref(), Some(expected));
            }
        }
    }

    /// Only the path of a LIST ends in a slash.
    #[test]
    fn repeated_leading_and_trailing_slashes_are_refused() {
        for path in ["/sys/x", "kv//data/x", "kv/data/x/", "/", "//", "kv/data//"] {
            assert_eq!(accepted(path, Operation::Read), None, "{path}");
        }
        assert_eq!(accepted("sys/auth/a/", Operation::Delete).as_deref(), Some("sys/auth/a"));
        assert_eq!(accepted("sys/auth/a//", Operation::Delete), None);
        for path in ["kv//", "//", "/", "/kv/", ""] {
            assert_eq!(accepted(path, Operation::List), None, "{path}");
        }
        assert_eq!(accepted("kv/metadata", Operation::List).as_deref(), Some("kv/metadata/"));
        assert_eq!(accepted("kv/metadata/", Operation::List).as_deref(), Some("kv/metadata/"));
    }

    /// CVE-2021-45042: an over-long key must not reach storage.
    #[test]
    fn long_paths_are_refused() {
        assert_eq!(accepted(&"k".repeat(64 * 1024), Operation::Write), None);
        assert_eq!(accepted(&"k".repeat(SEGMENT_BYTES_MAX + 1), Operation::Write), None);
        assert_eq!(accepted(&vec!["k"; 10_000].join("/"), Operation::Write), None);
        assert_eq!(accepted(&vec!["k"; SEGMENTS_MAX + 1].join("/"), Operation::Write), None);
        assert!(accepted(&"k".repeat(SEGMENT_BYTES_MAX), Operation::Write).is_some());
        assert!(accepted(&vec!["k"; SEGMENTS_MAX].join("/"), Operation::Write).is_some());
    }

    #[test]
    fn ordinary_names_pass_unchanged() {
        for path in ["secret/data/app", "kv/data/100%", "kv/data/a b", "kv/data/é/ü", "kv/data/..."]
        {
            assert_eq!(accepted(path, Operation::Read).as_deref(), Some(path));
        }
    }

    proptest! {
        #[test]
        fn canonicalization_is_idempotent(path in "[a./%\\\\2eé\\x00-\\x20]{0,24}") {
            for operation in [Operation::Read, Operation::List] {
                let Some(once) = accepted(&path, operation) else { continue };
                prop_assert_eq!(accepted(&once, operation), Some(once.clone()));
                prop_assert!(!once.starts_with('/') && !once.contains("//"));
                prop_assert_eq!(once.ends_with('/'), operation == Operation::List);
                prop_assert!(once.split('/').all(|segment| segment != "." && segment != ".."));
                if operation == Operation::Read {
                    prop_assert_eq!(&once, &path);
                }
            }
        }

        #[test]
        fn no_path_panics(path in "\\PC{0,64}") {
            let _ = accepted(&path, Operation::Write);
        }
    }
}
