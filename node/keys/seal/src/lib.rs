//! How a node obtains the root key: from Shamir shares ([`Ceremony`]), a static key, a key service,
//! or a combination ([`Seals`]). Share holders also authorize rekeying and root token generation
//! ([`Attempts`]).
//!
//! ```text
//! shares ──combine──→ seal key ─┐
//! key services ─────→ seal key ─┼─ unwraps one recipient of the seal record ──→ root key
//! file or variable ─→ seal key ─┘
//! ```
//!
//! The only check of a key or a set of shares is whether it decrypts the wrapped root key. A
//! failure therefore reveals nothing else, in particular not which share was wrong. The crate never
//! knows what the root key protects or who the caller is.

mod error;

pub mod shamir;

mod share_set;

mod ceremony;
mod static_key;

mod auto_seal;
mod envelope;
mod key_service;
mod seals;

mod attempts;
mod key_check;
mod rekey_attempt;

mod deprecated;
#[doc(hidden)]
pub mod internal;
#[cfg(test)]
mod testing;

pub use attempts::{Attempts, Leadership, RootStep};
pub use auto_seal::{AutoSeal, Backend};
pub use ceremony::{Ceremony, Progress, make_shamir};
pub use envelope::{SealKeys, is_automatic, share_recipient, unmasked};
pub use error::SealError;
pub use key_service::{Ciphertext, KeyService, KeyServiceConfig, Plaintext};
pub use rekey_attempt::{RekeyPlan, RekeyStatus, RekeyStep};
pub use seals::{SealMode, Seals};
pub use shamir::Share;
pub use static_key::{
    KeySource, SealConfig, StaticKeyMatch, auto_unseal, match_static_key, static_recipient,
    static_recipient_of,
};

#[doc(hidden)]
pub use deprecated::*;
