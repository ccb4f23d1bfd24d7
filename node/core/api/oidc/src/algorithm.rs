//! The algorithms that tokens are signed with (RFC 7518 §3.1, RFC 8037).

use aws_lc_rs::digest::{self, digest};
use conclave_kernel::rows;

/// A JWS `alg`. The numbers are stored and never reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub(crate) enum Algorithm {
    Rs256 = 0,
    Rs384 = 1,
    Rs512 = 2,
    Es256 = 3,
    Es384 = 4,
    Es512 = 5,
    EdDsa = 6,
}

impl Algorithm {
    pub(crate) const ALL: [Self; 7] =
        [Self::Rs256, Self::Rs384, Self::Rs512, Self::Es256, Self::Es384, Self::Es512, Self::EdDsa];

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Rs256 => "RS256",
            Self::Rs384 => "RS384",
            Self::Rs512 => "RS512",
            Self::Es256 => "ES256",
            Self::Es384 => "ES384",
            Self::Es512 => "ES512",
            Self::EdDsa => "EdDSA",
        }
    }

    pub(crate) fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|algorithm| algorithm.name() == name)
    }

    /// `base64url(left half of H(text))`, as `at_hash` and `c_hash` bind a token to what it was
    /// issued with (OpenID Connect Core §3.3.2.11). `H` is the hash of the signature; for Ed25519
    /// that is SHA-512.
    pub(crate) fn half_hash(self, text: &str) -> String {
        let hash = match self {
            Self::Rs256 | Self::Es256 => &digest::SHA256,
            Self::Rs384 | Self::Es384 => &digest::SHA384,
            Self::Rs512 | Self::Es512 | Self::EdDsa => &digest::SHA512,
        };
        let whole = digest(hash, text.as_bytes());
        rows::encode(&whole.as_ref()[..whole.as_ref().len() / 2])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// OpenID Connect Core, appendix A.3: `at_hash` of the access token there.
    #[test]
    fn hashes_are_those_of_the_specification() {
        let hash = Algorithm::Rs256.half_hash("jHkWEdUXMU1BwAsC4vtUsZwnNvTIxEl0z9K3vx5KF0Y");
        assert_eq!(hash, "77QmUPtjPfzWtF2AnpK9RQ");
    }

    #[test]
    fn names_come_back() {
        for algorithm in Algorithm::ALL {
            assert_eq!(Algorithm::named(algorithm.name()), Some(algorithm));
        }
        assert_eq!(Algorithm::named("none"), None);
        assert_eq!(Algorithm::named("HS256"), None);
    }
}
