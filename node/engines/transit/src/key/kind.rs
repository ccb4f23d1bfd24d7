//! Key types and what each supports.

use aws_lc_rs::aead;
use aws_lc_rs::rsa::KeySize;
use aws_lc_rs::signature::{self, PqdsaSigningAlgorithm, VerificationAlgorithm};
use conclave_mount::EngineError;

use crate::crypto::ecdsa::Curve;

/// A key type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Aead(&'static aead::Algorithm),
    Hmac,
    Ed25519,
    Ecdsa(Curve),
    Rsa(KeySize),
    MlDsa(ParameterSet),
    /// A key whose versions are on devices. A version has this kind only if it is symmetric.
    Managed,
}

/// A parameter set of ML-DSA (FIPS 204).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ParameterSet {
    Dsa44,
    Dsa65,
    Dsa87,
}

impl Kind {
    /// Parses the request fields `type` and `parameter_set`.
    pub(crate) fn parse(name: Option<&str>, parameter_set: &str) -> Result<Self, EngineError> {
        match name.unwrap_or(KINDS[0].0) {
            ML_DSA => Self::from_id(&format!("{ML_DSA}-{parameter_set}")).ok_or_else(|| {
                EngineError::invalid("invalid parameter set for key type ml-dsa; use 44, 65 or 87")
            }),
            name => Self::from_id(name).ok_or_else(|| {
                let known: Vec<_> = KINDS.iter().map(|(id, ..)| *id).collect();
                EngineError::invalid(format!("unknown key type; use one of {}", known.join(", ")))
            }),
        }
    }

    pub(crate) fn from_id(id: &str) -> Option<Self> {
        KINDS.iter().find(|row| row.0 == id).map(|row| row.2)
    }

    /// The type with this number in a backup.
    pub(crate) fn from_number(number: u32, parameter_set: &str) -> Option<Self> {
        let mut kinds = KINDS.iter().filter(|row| row.1 == number).map(|row| row.2);
        kinds.find(|kind| kind.parameter_set().is_none_or(|set| set == parameter_set))
    }

    /// The stored name, which includes the parameter set.
    pub(crate) fn id(self) -> &'static str {
        self.row().0
    }

    pub(crate) fn number(self) -> u32 {
        self.row().1
    }

    /// The `type` in responses.
    pub(crate) fn name(self) -> &'static str {
        if matches!(self, Self::MlDsa(_)) { ML_DSA } else { self.id() }
    }

    pub(crate) fn parameter_set(self) -> Option<&'static str> {
        self.id().strip_prefix("ml-dsa-")
    }

    pub(crate) fn encrypts(self) -> bool {
        matches!(self, Self::Aead(_) | Self::Rsa(_) | Self::Managed)
    }

    pub(crate) fn signs(self) -> bool {
        !matches!(self, Self::Aead(_) | Self::Hmac | Self::Managed)
    }

    pub(crate) fn derives(self) -> bool {
        matches!(self, Self::Aead(_) | Self::Ed25519)
    }

    /// An algorithm that parses this type's public keys. For RSA it verifies nothing.
    pub(crate) fn verification(self) -> Option<&'static dyn VerificationAlgorithm> {
        Some(match self {
            Self::Aead(_) | Self::Hmac | Self::Managed => return None,
            Self::Ed25519 => &signature::ED25519,
            Self::Ecdsa(curve) => curve.verification(),
            Self::Rsa(_) => &signature::RSA_PKCS1_2048_8192_SHA256,
            Self::MlDsa(ParameterSet::Dsa44) => &signature::ML_DSA_44,
            Self::MlDsa(ParameterSet::Dsa65) => &signature::ML_DSA_65,
            Self::MlDsa(ParameterSet::Dsa87) => &signature::ML_DSA_87,
        })
    }

    /// The error for an operation that this type lacks.
    pub(crate) fn lacks(self, operation: &str) -> EngineError {
        EngineError::invalid(format!("{operation} not supported for key type {}", self.name()))
    }

    fn row(self) -> &'static (&'static str, u32, Self) {
        KINDS.iter().find(|row| row.2 == self).expect("every kind comes from the table")
    }
}

impl ParameterSet {
    pub(crate) fn signing(self) -> &'static PqdsaSigningAlgorithm {
        match self {
            Self::Dsa44 => &signature::ML_DSA_44_SIGNING,
            Self::Dsa65 => &signature::ML_DSA_65_SIGNING,
            Self::Dsa87 => &signature::ML_DSA_87_SIGNING,
        }
    }
}

const ML_DSA: &str = "ml-dsa";

/// Stored name, number in backups, and type. The first is the default.
static KINDS: [(&str, u32, Kind); 15] = [
    ("aes256-gcm96", 0, Kind::Aead(&aead::AES_256_GCM)),
    ("aes128-gcm96", 8, Kind::Aead(&aead::AES_128_GCM)),
    ("chacha20-poly1305", 5, Kind::Aead(&aead::CHACHA20_POLY1305)),
    ("hmac", 11, Kind::Hmac),
    ("ed25519", 2, Kind::Ed25519),
    ("ecdsa-p256", 1, Kind::Ecdsa(Curve::P256)),
    ("ecdsa-p384", 6, Kind::Ecdsa(Curve::P384)),
    ("ecdsa-p521", 7, Kind::Ecdsa(Curve::P521)),
    ("rsa-2048", 3, Kind::Rsa(KeySize::Rsa2048)),
    ("rsa-3072", 9, Kind::Rsa(KeySize::Rsa3072)),
    ("rsa-4096", 4, Kind::Rsa(KeySize::Rsa4096)),
    ("ml-dsa-44", 14, Kind::MlDsa(ParameterSet::Dsa44)),
    ("ml-dsa-65", 14, Kind::MlDsa(ParameterSet::Dsa65)),
    ("ml-dsa-87", 14, Kind::MlDsa(ParameterSet::Dsa87)),
    ("managed_key", 10, Kind::Managed),
];
