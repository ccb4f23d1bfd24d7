//! Small durable files: the node's identity, its boot counter (the number of starts), and its
//! quarantine and seal flags. A *quarantined* node is excluded from its cluster.
//!
//! ```text
//! node/identity            frame "CONCIDT1": Identity
//! node/boot                frame "CONCBOT1": the boot counter
//! node/out                 frame "CONCOUT1": why the node is quarantined
//! node/promotions          frame "CONCPRO1": the forced promotions that the node knows
//! node/split               frame "CONCSPL1": the members that those promotions lost
//! node/sealed-on-purpose   exists if an operator sealed the node
//! ```
//!
//! Each frame ([`frame`]) has a protobuf body, and each file is replaced atomically. The boot
//! counter has its own file because it starts before the node has an identity, and so that saving
//! an identity cannot roll it back.
//!
//! The flags fail safe: if the file exists, the node stays sealed or quarantined, even if the
//! contents are corrupt.

pub(crate) mod frame;

use std::io;
use std::sync::{Arc, Mutex, MutexGuard};

use prost::Message;

use crate::disk::{Disk, read_all, write_atomically};
use frame::FramedFile;

#[doc(hidden)]
pub use crate::deprecated::Out;

/// The subdirectory that holds these files.
pub(crate) const DIRECTORY: &str = "node";
const IDENTITY: FramedFile = FramedFile { path: "node/identity", magic: *b"CONCIDT" };
const BOOT: FramedFile = FramedFile { path: "node/boot", magic: *b"CONCBOT" };
const QUARANTINE: FramedFile = FramedFile { path: "node/out", magic: *b"CONCOUT" };
const PROMOTIONS: FramedFile = FramedFile { path: "node/promotions", magic: *b"CONCPRO" };
const SPLIT: FramedFile = FramedFile { path: "node/split", magic: *b"CONCSPL" };
const SEALED_PATH: &str = "node/sealed-on-purpose";
/// A longer quarantine message is truncated.
const QUARANTINE_MESSAGE_BYTES_MAX: usize = 4 << 10;
/// The data directory format that this version reads and writes.
pub const FORMAT_VERSION: u32 = 1;

/// Identifies a node and its cluster. Only the name may change once it is stored.
#[derive(Clone, PartialEq, Message)]
pub struct Identity {
    /// The ID of the node's cluster.
    #[prost(bytes = "bytes", tag = "1")]
    pub cluster_id: bytes::Bytes,
    /// The node's Raft ID. It is allocated through the log and never reused.
    #[prost(uint64, tag = "2")]
    pub node_id: u64,
    /// The node's human-readable name.
    #[prost(string, tag = "3")]
    pub node_name: String,
    /// The format of the data directory. [`IdentityStore::save`] sets it.
    #[prost(uint32, tag = "4")]
    pub format_version: u32,
    /// The membership when the node joined. A starting node contacts these members if the rest of
    /// the node's data is lost.
    #[prost(message, optional, tag = "5")]
    pub joined: Option<crate::v1::Membership>,
    /// The log entry of the cluster's latest quorum recovery (`conclaved recover`) before the node
    /// joined, if any.
    #[prost(message, optional, tag = "6")]
    pub recovery: Option<crate::v1::LogId>,
}

#[derive(Clone, PartialEq, Message)]
struct Boot {
    #[prost(uint64, tag = "1")]
    counter: u64,
}

#[derive(Clone, PartialEq, Message)]
struct QuarantineRecord {
    /// The code from [`QuarantineReason::code`].
    #[prost(uint32, tag = "1")]
    reason: u32,
    #[prost(string, tag = "2")]
    message: String,
}

/// Why a node is excluded from its cluster. It can return only with an empty disk and a new ID.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum QuarantineReason {
    /// Its state diverged from that of a majority.
    Quarantined,
    /// Its disk was rolled back: peers have observed more progress than it has.
    RolledBack,
    /// It is no longer a member: it was removed, or the cluster was recovered without it.
    Fenced,
}

/// Why the identity files cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// An I/O error.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// A file is corrupt.
    #[error(
        "{file} is damaged: {what}: rejoin the node with `conclaved rejoin` or, if the quorum is lost, see `conclaved recover`"
    )]
    Damaged {
        /// The file's path in the data directory.
        file: &'static str,
        /// What is wrong.
        what: &'static str,
    },
    /// A newer version wrote a file.
    #[error(
        "{file} has format {found:?}, which this version does not support: run a newer version"
    )]
    NewerFile {
        /// The file's path in the data directory.
        file: &'static str,
        /// The file's format version.
        found: char,
    },
    /// A newer version wrote the data directory.
    #[error(
        "the data directory has format {found} and this version supports {FORMAT_VERSION}: run a newer version"
    )]
    Newer {
        /// The directory's format version.
        found: u32,
    },
}

/// The identity files of a data directory. Clones share the same store.
#[derive(Clone)]
pub struct IdentityStore {
    disk: Arc<dyn Disk>,
    cached: Arc<Mutex<Cached>>,
}

/// The cached contents of the files.
struct Cached {
    identity: Option<Identity>,
    boot_counter: u64,
    sealed_on_purpose: bool,
    quarantine: Option<(QuarantineReason, String)>,
    /// Whether the quarantine flag is on disk.
    quarantine_saved: bool,
}

impl IdentityStore {
    /// Reads the identity files of a data directory.
    ///
    /// # Errors
    /// [`IdentityError::Damaged`], [`IdentityError::Newer`], [`IdentityError::NewerFile`], or any
    /// I/O error.
    pub fn open(disk: Arc<dyn Disk>) -> Result<Self, IdentityError> {
        disk.create_dir(DIRECTORY)?;
        disk.sync_dir("")?;
        let identity: Option<Identity> = IDENTITY.read(disk.as_ref())?;
        if let Some(found) = identity.as_ref().map(|identity| identity.format_version)
            && found > FORMAT_VERSION
        {
            return Err(IdentityError::Newer { found });
        }
        let boot: Option<Boot> = BOOT.read(disk.as_ref())?;
        let quarantine = read_quarantine(disk.as_ref())?;
        let cached = Cached {
            identity,
            boot_counter: boot.map_or(0, |boot| boot.counter),
            // Fail safe: the file's existence keeps the node sealed, whatever it contains.
            sealed_on_purpose: read_all(disk.as_ref(), SEALED_PATH)?.is_some(),
            quarantine_saved: quarantine.is_some(),
            quarantine,
        };
        Ok(Self { disk, cached: Arc::new(Mutex::new(cached)) })
    }

    /// Reads the files again, after they were moved away so that the node can rejoin.
    ///
    /// # Errors
    /// As [`Self::open`].
    pub fn reload(&self) -> Result<(), IdentityError> {
        let fresh = Self::open(self.disk.clone())?;
        std::mem::swap(&mut *self.cached(), &mut *fresh.cached());
        Ok(())
    }

    /// Reads the forced promotions that this node knows.
    ///
    /// # Errors
    /// As [`Self::open`].
    pub fn promotions(&self) -> Result<crate::v1::PromotionHistory, IdentityError> {
        Ok(PROMOTIONS.read(self.disk.as_ref())?.unwrap_or_default())
    }

    /// Durably replaces [`Self::promotions`].
    ///
    /// # Errors
    /// Any I/O error.
    pub fn save_promotions(&self, history: &crate::v1::PromotionHistory) -> io::Result<()> {
        PROMOTIONS.write(self.disk.as_ref(), history)
    }

    /// Reads what this node knows of the members that promotions lost.
    ///
    /// # Errors
    /// As [`Self::open`].
    pub fn split(&self) -> Result<crate::v1::SplitRecord, IdentityError> {
        Ok(SPLIT.read(self.disk.as_ref())?.unwrap_or_default())
    }

    /// Durably replaces [`Self::split`].
    ///
    /// # Errors
    /// Any I/O error.
    pub fn save_split(&self, record: &crate::v1::SplitRecord) -> io::Result<()> {
        SPLIT.write(self.disk.as_ref(), record)
    }

    /// The node's identity. `None` until one is saved.
    #[must_use]
    pub fn load(&self) -> Option<Identity> {
        self.cached().identity.clone()
    }

    /// Stores the node's identity durably.
    ///
    /// # Errors
    /// Any I/O error. [`Self::load`] then still returns the old identity.
    pub fn save(&self, identity: &Identity) -> Result<(), IdentityError> {
        let identity = Identity { format_version: FORMAT_VERSION, ..identity.clone() };
        let mut cached = self.cached();
        IDENTITY.write(self.disk.as_ref(), &identity)?;
        cached.identity = Some(identity);
        Ok(())
    }

    /// Durably increments the boot counter and returns it. The first start is number 1.
    ///
    /// # Errors
    /// [`IdentityError::Damaged`] if the counter overflows, or any I/O error.
    pub fn begin_boot(&self) -> Result<u64, IdentityError> {
        let mut cached = self.cached();
        let counter = cached.boot_counter.checked_add(1).ok_or(IdentityError::Damaged {
            file: BOOT.path,
            what: "the boot counter is out of range",
        })?;
        BOOT.write(self.disk.as_ref(), &Boot { counter })?;
        cached.boot_counter = counter;
        Ok(counter)
    }

    /// How often this node was started.
    #[must_use]
    pub fn boot_counter(&self) -> u64 {
        self.cached().boot_counter
    }

    /// Whether an operator sealed this node, so that it must not unseal automatically.
    #[must_use]
    pub fn sealed_on_purpose(&self) -> bool {
        self.cached().sealed_on_purpose
    }

    /// Why this node is quarantined, with a message for operators. It is never cleared.
    #[must_use]
    pub fn quarantine(&self) -> Option<(QuarantineReason, String)> {
        self.cached().quarantine.clone()
    }

    /// Durably quarantines the node. If it already is quarantined, the first reason is kept.
    ///
    /// # Errors
    /// Any I/O error. The node still stays quarantined until the process exits, and another call
    /// retries writing the first reason.
    pub fn set_quarantine(
        &self,
        reason: QuarantineReason,
        message: &str,
    ) -> Result<(), IdentityError> {
        let mut cached = self.cached();
        let message = &message[..message.floor_char_boundary(QUARANTINE_MESSAGE_BYTES_MAX)];
        let (reason, message) =
            cached.quarantine.get_or_insert_with(|| (reason, message.to_owned())).clone();
        if !cached.quarantine_saved {
            QUARANTINE
                .write(self.disk.as_ref(), &QuarantineRecord { reason: reason.code(), message })?;
            cached.quarantine_saved = true;
        }
        Ok(())
    }

    /// Durably sets or clears [`Self::sealed_on_purpose`].
    ///
    /// # Errors
    /// Any I/O error.
    pub fn set_sealed_on_purpose(&self, sealed: bool) -> Result<(), IdentityError> {
        let mut cached = self.cached();
        if sealed {
            write_atomically(self.disk.as_ref(), SEALED_PATH, b"sealed\n")?;
        } else if cached.sealed_on_purpose {
            match self.disk.remove(SEALED_PATH) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error.into()),
                _ => self.disk.sync_dir(DIRECTORY)?,
            }
        }
        cached.sealed_on_purpose = sealed;
        Ok(())
    }

    fn cached(&self) -> MutexGuard<'_, Cached> {
        self.cached.lock().expect("the lock is not poisoned")
    }
}

impl QuarantineReason {
    const ALL: [Self; 3] = [Self::Quarantined, Self::RolledBack, Self::Fenced];

    /// The reason's code on disk. These values must never change.
    fn code(self) -> u32 {
        match self {
            Self::Quarantined => 1,
            Self::RolledBack => 2,
            Self::Fenced => 3,
        }
    }
}

/// Reads the quarantine flag. A corrupt or unsupported file also quarantines the node, because the
/// file is written for no other purpose.
fn read_quarantine(disk: &dyn Disk) -> io::Result<Option<(QuarantineReason, String)>> {
    let unreadable = |what: &str| {
        let message = format!(
            "{} exists but cannot be read ({what}); this node was excluded from the cluster for an unknown reason",
            QUARANTINE.path
        );
        Some((QuarantineReason::Quarantined, message))
    };
    let record: QuarantineRecord = match QUARANTINE.read(disk) {
        Ok(None) => return Ok(None),
        Ok(Some(record)) => record,
        Err(IdentityError::Io(error)) => return Err(error),
        Err(IdentityError::Damaged { what, .. }) => return Ok(unreadable(what)),
        Err(_) => return Ok(unreadable("a newer version wrote it")),
    };
    let reason = QuarantineReason::ALL.into_iter().find(|reason| reason.code() == record.reason);
    Ok(match reason {
        Some(reason) => Some((reason, record.message)),
        None => unreadable("a newer version wrote it"),
    })
}

#[cfg(test)]
mod tests;
