//! Keys, certificates, CSRs, CRLs, OCSP and [`path`] validation, shared by PKI, certificate login and
//! outbound TLS.
//!
//! The `der` and `x509-cert` crates encode and parse; `aws-lc-rs` signs and verifies. This crate has
//! no clock, and its callers decide whom to trust. Times are Unix seconds.

pub mod path;
pub mod pem;

mod algorithm;
mod private_key;
mod public_key;
mod signed;

mod certificate;
mod crl;
mod csr;
pub mod ocsp;

mod alt_names;
mod any_oid;
mod canonical_name;
pub mod extension;
mod name;
mod name_constraints;
pub mod oid;
pub mod policies;
mod serial;

mod deprecated;

#[doc(hidden)]
pub mod internal;

pub use algorithm::{Algorithm, Hash};
pub use alt_names::{AltNames, OtherName};
pub use any_oid::{AnyExtension, AnyOid};
pub use canonical_name::CanonicalName;
pub use certificate::{Certificate, CertificateTemplate};
pub use crl::{Crl, CrlEntry, CrlTemplate};
pub use csr::CertificateRequest;
#[doc(hidden)]
#[expect(deprecated, reason = "a released path")]
pub use deprecated::{Csr, Template};
pub use der::asn1::ObjectIdentifier as Oid;
pub use name::Name;
pub use name_constraints::{ConstraintFault, ServerConstraints};
pub use private_key::PrivateKey;
pub use public_key::{KeyType, PublicKey};
pub use serial::{Serial, colon_hex};
pub use signed::Signer;
pub use x509_cert::ext::Extension;

/// Why an input is unusable. The message holds no key material.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{0}")]
pub struct Error(String);

/// The result of this crate's functions.
pub type Result<T> = std::result::Result<T, Error>;

impl Error {
    fn new(message: impl Into<String>) -> Self {
        Self(message.into())
    }
}

impl From<der::Error> for Error {
    fn from(error: der::Error) -> Self {
        Self(format!("invalid ASN.1: {error}"))
    }
}

impl From<aws_lc_rs::error::Unspecified> for Error {
    fn from(_: aws_lc_rs::error::Unspecified) -> Self {
        Self::new("a cryptographic operation failed")
    }
}

fn date_time(seconds: u64) -> der::Result<der::DateTime> {
    der::DateTime::from_unix_duration(std::time::Duration::from_secs(seconds))
}
