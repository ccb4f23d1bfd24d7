//! Time-based one-time passwords, shared by the TOTP engine and login MFA.
//!
//! This crate computes codes and encodes keys for authenticator apps. Its callers store the keys and
//! refuse a code's second use.

mod barcode;
mod enrollment;
mod totp;

pub use barcode::barcode;
pub use enrollment::decode_key;
pub use totp::{Algorithm, Totp};
