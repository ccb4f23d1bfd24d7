//! Names of users.

use conclave_mount::EngineError;

use crate::name::{self, NAME_BYTES_MAX};

/// The one spelling of a user's name, or none.
pub(super) fn canonical(name: &str) -> Option<String> {
    name::is_name(name, b".-+@").then(|| name.to_ascii_lowercase())
}

/// The same with an error, for requests that manage users. The core has folded the name before the
/// policy check, so no other spelling is accepted here.
pub(super) fn check(name: &str) -> Result<String, EngineError> {
    canonical(name).filter(|canonical| canonical == name).ok_or_else(|| {
        EngineError::invalid(format!(
            "a user name has at most {NAME_BYTES_MAX} letters (a-z), digits, '_', and between \
             them '.', '-', '+', '@'; choose such a one"
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_has_one_spelling() {
        for (name, expected) in [("anna", "anna"), ("ANNA", "anna"), ("A.b-c+d@E_1", "a.b-c+d@e_1")]
        {
            assert_eq!(canonical(name).as_deref(), Some(expected));
            assert_eq!(check(name).is_ok(), name == expected, "row 2: {name}");
        }
        let long = "a".repeat(NAME_BYTES_MAX + 1);
        for name in ["", " anna", "anna ", "an na", "-a", "a.", "\u{e4}", "a\u{200b}", "a/b", &long]
        {
            assert_eq!(canonical(name), None, "{name:?}");
            assert!(check(name).is_err());
        }
    }
}
