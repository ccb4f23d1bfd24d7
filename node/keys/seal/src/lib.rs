//! How a node obtains the root key: from Shamir shares, a static key, a key service, or several of
//! them ([`Seals`]). Also the other operations that share holders authorize.
//!
//! It owns secret sharing, the ceremonies and the reading of configured keys. The invariant: a
//! set of shares or a key either opens the wrapped root key of the seal record, whose AEAD is the
//! check, or nothing is learned, least of all which share was wrong. It must never know what the
//! root key protects, nor who asks.
//!
//! ```text
//! shares ──combine──→ seal key ─┐
//! key services ─────→ seal key ─┼─ opens one recipient of the seal record ──→ root key
//! file or variable ─→ seal key ─┘
//! ```

mod error;

/// Shamir's secret sharing over GF(256), constant-time.
pub mod shamir;

mod given;

mod ceremony;
mod config;

mod auto_seal;
mod envelope;
mod key_service;
mod seals;

mod attempts;
mod rekey_attempt;

#[cfg(test)]
mod testing;

pub use attempts::{Attempts, RootStep, Seat};
pub use auto_seal::{AutoSeal, Backend};
pub use ceremony::{Ceremony, Progress, make_shamir};
pub use config::{
    KeySource, SealConfig, StaticKeyMatch, auto_unseal, match_static_key, static_recipient,
    static_recipient_of,
};
pub use envelope::{SealKeys, is_automatic, share_recipient, unmasked};
pub use error::SealError;
pub use key_service::{Ciphertext, KeyService, KeyServiceConfig, Plaintext};
pub use rekey_attempt::{RekeyPlan, RekeyStatus, RekeyStep};
pub use seals::{SealMode, Seals};
pub use shamir::Share;
