//! The names of objects, such as roles and keys. Vault has no route for a malformed name, so its
//! clients expect 404 `unsupported path`.

use crate::{EngineError, ErrorCode, Route, Storage, pattern};

/// The path parameters that are names.
const PARAMETERS: [&str; 9] = [
    "account_id",
    "cert_name",
    "destination",
    "exported",
    "issuer_ref",
    "key_ref",
    "name",
    "plugin_name",
    "role",
];

/// The most top-level directories that are searched for an object with a malformed name.
const DIRECTORIES_MAX: usize = 64;

/// Whether `name` consists of ASCII letters, digits and `_`, with `-` and `.` between them.
pub fn is_generic(name: &str) -> bool {
    is_joined_by(name, b"-.")
}

/// As [`is_generic`], but `@` is also allowed between the letters.
pub fn is_generic_or_address(name: &str) -> bool {
    is_joined_by(name, b"-.@")
}

/// Whether `name` consists of ASCII letters, digits and `_`, with the bytes of `inner` between them.
pub fn is_joined_by(name: &str, inner: &[u8]) -> bool {
    let is_word = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'_';
    let bytes = name.as_bytes();
    bytes.first().is_some_and(is_word)
        && bytes.last().is_some_and(is_word)
        && bytes.iter().all(|byte| is_word(byte) || inner.contains(byte))
}

/// Requires a [generic](is_generic) name, unless an object with this name is already stored.
///
/// # Errors
/// [`malformed`].
pub fn check(name: &str, is_stored: bool) -> Result<(), EngineError> {
    if is_stored || is_generic(name) { Ok(()) } else { Err(malformed()) }
}

/// The error for a malformed name.
pub fn malformed() -> EngineError {
    EngineError::new(
        ErrorCode::NotFound,
        "unsupported path; use a name of letters, digits and '_', with '-' or '.' between them",
    )
}

/// Checks the names in a path that matches `matched`, one of `routes`.
pub(crate) fn check_path(
    (matched, path): (&str, &str),
    is_valid: fn(&str) -> bool,
    routes: &[Route],
    storage: &mut dyn Storage,
) -> Result<(), EngineError> {
    for parameter in pattern::parameters(matched).filter(|known| PARAMETERS.contains(known)) {
        let name = pattern::parameter(matched, path, parameter).unwrap_or_default();
        let name = name.trim_end_matches('/');
        // PKI's references are not rows, and a stored one may end in punctuation.
        let stem =
            if parameter.ends_with("_ref") { name.trim_end_matches(['-', '.']) } else { name };
        if !stem.split_terminator('/').all(is_valid) && !is_stored(name, routes, storage)? {
            return Err(malformed());
        }
    }
    Ok(())
}

/// Whether a row or directory has this name, below a top-level directory or below a route's prefix.
fn is_stored(name: &str, routes: &[Route], storage: &mut dyn Storage) -> Result<bool, EngineError> {
    let mut directories = storage.list("", None, DIRECTORIES_MAX)?.names;
    let prefixes = routes.iter().filter_map(|route| route.pattern.split_once([':', '*']));
    directories.extend(prefixes.map(|(prefix, _)| prefix.to_owned()));
    directories.sort();
    directories.dedup();
    for directory in directories.iter().filter(|directory| directory.ends_with('/')) {
        let path = [directory, name].concat();
        if storage.contains(&path)? || !storage.list(&path, None, 1)?.names.is_empty() {
            return Ok(true);
        }
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn punctuation_is_allowed_only_inside_a_name() {
        for name in ["a", "_", "A.b-c_1"] {
            assert!(is_generic(name), "{name}");
        }
        for name in ["", "a b", "-a", "a.", "\u{e4}", "a/b", "@a"] {
            assert!(!is_generic(name) && !is_generic_or_address(name), "{name}");
        }
        assert!(!is_generic("a@b") && is_generic_or_address("a@b"));
    }
}
