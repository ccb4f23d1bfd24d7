//! The ciphertext line: everything below it is opaque, everything above it is in clear.
//!
//! This crate owns the keys, and with them the only way across. The invariant: what it hands to the
//! [`ledger`] is a sealed name or a sealed record that opens in its own place only, and no data key
//! seals more messages than were reserved through the log. It must never know how the ledger
//! replicates or stores, nor what a value means.
//!
//! ```text
//!  Shamir shares      static key           (recipients: each opens the root key alone)
//!        │ combine         │
//!     seal key          seal key
//!        │ HKDF            │ HKDF
//!     AES-256-GCM       AES-256-GCM
//!        └───────┬─────────┘
//!             root key 256 bit                               row "seal": wrapped copies, readable
//!                │ HKDF
//!             AES-256-GCM                                    rows "count": reserved messages
//!                │                                           row "keyring"
//!     ┌──────────┴────┬─────────────────────────────┐
//!  data key        name secret                    hash secret
//!  of each term    of each scope                    │ HKDF with each purpose
//!     │               │ HKDF with namespace, mount  ├─────────────────┐
//!  AES-256-GCM     AES-256-SIV                    HMAC-SHA-256      envelope secret
//!  values,         each segment, bound to         tokens, accessors,  │ HKDF with purpose, salt
//!  replies         its parent directory           audit, sessions,  AES-256-GCM
//!                                                 fingerprints      requests between members
//! ```
//!
//! Two sealings never share a key: each purpose has a type of its own, each derivation a label.
//! A transaction collects reads and writes over one view ([`Transaction`]); all it read becomes a
//! condition of the one batch it commits.
//!
//! Suggested reading order: [`Path`], `aead` (frame and associated data), `names`, `keyring`,
//! [`Barrier`], [`Transaction`], `commit`, `count`, [`NewBarrier`], `respelling`; [`PeerSealer`] stands
//! apart.
//!
//! A namespace below the root has keys of its own, derived of these and of a secret that the layer
//! above keeps ([`NamespaceKeys`]).

pub mod ledger;

mod error;
mod path;

mod aead;
mod derive;
mod names;
mod nonce;
mod spellings;

mod places;
mod records;

mod keyring;
mod name_secrets;
mod namespace;
mod seal_record;

mod barrier;
mod core_rows;
mod root;
mod transaction;

mod commit;
mod count;
mod event;
mod listing;
mod survey;

mod hand_over;
mod new_barrier;
mod rekey;
mod respelling;
mod rewrap;

mod envelope;

#[cfg(test)]
mod testing;

pub use barrier::Barrier;
pub use commit::{CommitOutcome, RequestTag};
pub use count::{KeyStatus, MessageLimits};
pub use envelope::{EnvelopeError, EnvelopeId, PeerSealer, Route};
pub use error::BarrierError;
pub use event::event_namespace;
pub use keyring::HashPurpose;
pub use listing::Names;
pub use name_secrets::NameScope;
pub use namespace::NamespaceKeys;
pub use new_barrier::NewBarrier;
pub use path::{MountId, NamespaceId, Owner, Path};
pub use rekey::{NewRoot, Rekeyed};
pub use respelling::{Beginning, Respelling};
pub use rewrap::BackupSeal;
pub use seal_record::{
    NewRecipient, Recipient, RootKey, SealKey, SealRecord, make_recipient, seal_record,
    unwrap_root_key,
};
pub use survey::SurveyMark;
pub use transaction::{Plain, Transaction, VALUE_BYTES_MAX};
