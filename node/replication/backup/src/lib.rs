//! The backup format of `snapshot save` and `snapshot restore`, and scheduled backup storage.
//!
//! ```text
//! gzip( ustar(
//!   meta.json           cluster, epoch, log id, membership, keyring term, hash
//!   state.bin           the snapshot file, as the store writes it; in format 2, cut into frames
//!   SHA256SUMS          of the two above, as `sha256sum --check` reads them
//!   SHA256SUMS.sealed   the signature over SHA256SUMS by the cluster's backup key
//! ) )
//! ```
//!
//! The layout is **unambiguous**: exactly these members, in this order, with fixed headers, so the
//! verified data is the restored data. The crate handles ciphertext and one signing key, and
//! depends on neither the barrier nor Raft.

mod archive;
mod frames;
mod gzip;
mod manifest;
mod sign;
mod verify;
mod write;

mod checks;
mod order;
mod schedule;
mod spool;
mod store;
mod volume;

mod deprecated;

#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;

pub use gzip::{GZIP_EMPTY_BLOCK, GZIP_HEADER};
pub use manifest::{Manifest, Peer};
pub use schedule::{ScheduleStatus, Series};
pub use sign::{BackupKey, PublicKey};
pub use spool::{Spool, SpoolDir};
pub use store::{BackupStore, DirectoryStore};
pub use verify::{Verified, inspect, verify};
pub use write::{BackupInfo, BackupWriter};

#[doc(hidden)]
pub use deprecated::*;

/// Items for the other crates of this workspace. They are outside the compatibility promise.
#[doc(hidden)]
pub mod internal {
    pub use crate::checks::{Checks, OpenedBackup};
    pub use crate::order::{Newest, advance_retention, expendable, plan_thinning};
    pub use crate::schedule::{checks, checks_mut, failure};
    pub use crate::store::checksum;
    pub use crate::volume::Volume;
}

/// A backup cannot be written or trusted.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// An I/O error.
    #[error("{0}; free space or check the disk, and try again")]
    Io(#[from] std::io::Error),
    /// The archive is malformed.
    #[error("it is not a complete backup: {0}; use another copy of the file")]
    Layout(String),
    /// The contents do not match the signature.
    #[error("it was changed: {0}; use another copy of the file")]
    Changed(String),
    /// Another key signed it.
    #[error(
        "it was signed by the key {found}, not by {wanted}: it is from another cluster, or a forgery"
    )]
    OtherKey {
        /// The signing key.
        found: PublicKey,
        /// The expected key.
        wanted: PublicKey,
    },
    /// The state inside is damaged.
    #[error("its state is damaged: {0}")]
    State(#[from] conclave_store::snapshot::SnapshotError),
}

pub(crate) fn layout(what: impl Into<String>) -> BackupError {
    BackupError::Layout(what.into())
}

pub(crate) fn changed(what: impl Into<String>) -> BackupError {
    BackupError::Changed(what.into())
}
