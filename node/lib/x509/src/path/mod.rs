//! Certification path validation (RFC 5280, section 6.1), for outbound TLS and certificate login.
//!
//! A [`Validator`] finds the ways in which a peer's certificates sign each other, and checks each
//! path that ends at a trusted certificate, the *anchor*. The anchor's dates, key usages, path length
//! and name constraints apply too (RFC 5937). [`Options`] holds every difference between callers.
//! The PKI engine applies the [`rules`] one by one, to certificates that it has not signed yet.
//!
//! webpki is not used, because it refuses what is common on private networks: version 1, a server
//! certificate that is marked as a CA, `anyExtendedKeyUsage`, critical policies, and URI and
//! directory name constraints.

mod options;
mod validator;

mod chain;
mod link;
pub mod rules;
mod signature;

mod budget;
mod refusal;

pub use budget::{Budget, Limit};
pub use link::Link;
pub use options::Options;
pub use refusal::{Fault, Refusal, describe};
pub use validator::Validator;
