//! Usernames.

use conclave_mount::{EngineError, names};

use crate::name::NAME_BYTES_MAX;

/// The punctuation inside a name. Spaces, slashes and look-alike letters would let one user pass for
/// another.
const PUNCTUATION: &[u8] = b".-+@";

/// The canonical form of a username, or `None` if it is invalid.
pub(super) fn canonical(name: &str) -> Option<String> {
    (name.len() <= NAME_BYTES_MAX && names::is_joined_by(name, PUNCTUATION))
        .then(|| name.to_ascii_lowercase())
}

/// Requires a canonical name, for requests that manage users. The core has lower-cased the name
/// before the policy check, so any other form would bypass that check.
pub(super) fn check(name: &str) -> Result<String, EngineError> {
    if !names::is_joined_by(name, PUNCTUATION) {
        return Err(names::malformed());
    }
    canonical(name).filter(|canonical| canonical == name).ok_or_else(|| {
        EngineError::invalid(format!(
            "a user name has at most {NAME_BYTES_MAX} bytes, in lower case"
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_has_one_canonical_form() {
        for (name, expected) in [("anna", "anna"), ("ANNA", "anna"), ("A.b-c+d@E_1", "a.b-c+d@e_1")]
        {
            assert_eq!(canonical(name).as_deref(), Some(expected));
            assert_eq!(check(name).is_ok(), name == expected, "{name}");
        }
        let long = "a".repeat(NAME_BYTES_MAX + 1);
        for name in ["", " anna", "anna ", "an na", "-a", "a.", "\u{e4}", "a\u{200b}", "a/b", &long]
        {
            assert_eq!(canonical(name), None, "{name:?}");
            assert!(check(name).is_err());
        }
    }
}
