//! Why a certificate has no valid path.

use crate::{Name, Oid};

/// A fault, and the certificate that has it.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{} {fault}", describe(.subject))]
pub struct Refusal {
    pub(super) subject: Name,
    /// The rule that the certificate breaks.
    pub fault: Fault,
}

/// A broken rule. Its message completes a sentence whose subject is the certificate.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Fault {
    /// It cannot be parsed, repeats an extension, or names two different signature algorithms.
    #[error("is malformed")]
    Malformed,
    /// An extension cannot be parsed. Treating it as absent would lift a restriction.
    #[error("has a malformed extension {0}")]
    MalformedExtension(Oid),
    /// It has a critical extension with this identifier, which cannot be processed.
    #[error("has the unknown critical extension {0}")]
    UnknownExtension(String),
    /// It is valid from this second on.
    #[error("is not yet valid")]
    NotYetValid(u64),
    /// It was valid until this second.
    #[error("has expired")]
    Expired(u64),
    /// Its extended key usage or its application policies rule out the purpose.
    #[error("is not valid for this purpose, according to its {0}")]
    Purpose(&'static str),
    /// It signed a certificate, but is not marked as a CA.
    #[error("is not a CA")]
    NotCa,
    /// Its key usage lacks `keyCertSign`.
    #[error("is not a CA whose key usage allows signing certificates")]
    KeyUsage,
    /// More than this many CAs follow it.
    #[error("has a path length constraint of {0}")]
    PathLength(u64),
    /// One of its names violates a CA's name constraints.
    #[error("has a forbidden name: {0}")]
    NameConstraint(String),
    /// Policy processing failed.
    #[error("{0}")]
    Policy(String),
    /// No trusted or presented certificate has this name.
    #[error("has the issuer {}, which is not trusted or was not sent", describe(.0))]
    UnknownIssuer(Name),
    /// A certificate with its issuer's name did not sign it.
    #[error("has an invalid signature, or an issuer with an unsupported key")]
    BadSignature,
    /// Its signature algorithm is weak or unknown.
    #[error("is signed with an unsupported algorithm, such as SHA-1")]
    UnsupportedAlgorithm,
    /// Its issuer's key is too short.
    #[error("is signed with an RSA key that is shorter than 2048 bits")]
    ShortKey,
    /// The caller declined a valid path.
    #[error("or one of its issuers is revoked")]
    Revoked,
    /// A limit was reached before a valid path was found.
    #[error("has a chain that takes too much work to verify")]
    TooComplex,
}

/// Shortens and quotes a name, which an anonymous peer may have chosen.
pub fn describe(name: &Name) -> String {
    format!("{:?}", format!("{:.200}", name.to_string()))
}
