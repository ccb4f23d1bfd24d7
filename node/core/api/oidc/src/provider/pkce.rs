//! PKCE (RFC 7636).

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::digest::{SHA256, digest};
use conclave_kernel::rows;

/// The code challenge method. The numbers are encoded in authorization codes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub(super) enum Method {
    /// `challenge = verifier`
    Plain = 0,
    /// `challenge = base64url(SHA-256(verifier))`
    S256 = 1,
}

impl Method {
    pub(super) fn named(name: &str) -> Option<Self> {
        match name {
            "" | "plain" => Some(Self::Plain),
            "S256" => Some(Self::S256),
            _ => None,
        }
    }

    pub(super) fn verifies(self, verifier: &str, challenge: &str) -> bool {
        let expected = match self {
            Self::Plain => verifier.to_owned(),
            Self::S256 => rows::encode(digest(&SHA256, verifier.as_bytes()).as_ref()),
        };
        verify_slices_are_equal(expected.as_bytes(), challenge.as_bytes()).is_ok()
    }
}

pub(super) fn has_valid_length(text: &str) -> bool {
    (43..=128).contains(&text.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// RFC 7636, appendix B.
    #[test]
    fn s256_is_as_the_rfc_has_it() {
        let verifier = "dBjftJeZ4CVP-mB92K27uhbUJU1p1r_wW1gFWFOEjXk";
        let challenge = "E9Melhoa2OwvFrEMTJguCHaoeK1t8URWbuGJSstw-cM";
        assert!(Method::S256.verifies(verifier, challenge));
        assert!(!Method::S256.verifies(challenge, challenge));
        assert!(!Method::Plain.verifies(verifier, challenge));
        assert!(Method::Plain.verifies(verifier, verifier));
        assert!(
            has_valid_length(verifier)
                && !has_valid_length("")
                && !has_valid_length(&"x".repeat(129))
        );
    }
}
