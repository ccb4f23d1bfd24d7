//! The phases of a node's lifecycle. [`crate::node`] has the state diagram.

use std::sync::Arc;

use conclave_barrier::SealRecord;
use conclave_core::{Core, Error, ErrorCode};
use conclave_store::identity::QuarantineReason;

use crate::data_dir::MemberStore;
use crate::errors::{halted, not_initialized, sealed, starting};
use crate::running::Running;

/// A node's phase, which owns what that phase needs. A request keeps a clone of the phase in which
/// it started.
#[derive(Clone)]
pub(crate) enum Phase {
    /// Belongs to no cluster, and has no log.
    Uninitialized,
    /// Runs the start-up handshake, which checks that no peer has seen more progress than this
    /// node's disk has. It responds to other nodes' handshakes, but accepts no entry and never votes.
    Starting(Arc<MemberStore>),
    /// Excluded from its cluster, because it has diverged, lost data or been removed.
    Quarantined(Arc<Quarantine>),
    /// Has closed its store after a failed write, and waits for disk space.
    Halted(Halted),
    /// Replicates and votes, but has no keys and cannot serve secrets.
    Sealed(Arc<Running>),
    /// Serves requests.
    Unsealed(Arc<Running>, Arc<Core>),
}

/// The former identity of a quarantined node, and the reason for its exclusion.
#[derive(Clone)]
pub(crate) struct Quarantine {
    pub(crate) cluster_id: [u8; 16],
    pub(crate) node_id: u64,
    pub(crate) reason: QuarantineReason,
    pub(crate) message: String,
    /// For the status; `None` if the node was already quarantined when it started.
    pub(crate) seal: Option<SealRecord>,
}

/// The identity of a halted node.
#[derive(Clone, Copy)]
pub(crate) struct Halted {
    pub(crate) cluster_id: [u8; 16],
    pub(crate) node_id: u64,
}

impl Phase {
    pub(crate) fn store(&self) -> Option<&Arc<MemberStore>> {
        match self {
            Self::Uninitialized | Self::Quarantined(_) | Self::Halted(_) => None,
            Self::Starting(store) => Some(store),
            Self::Sealed(running) | Self::Unsealed(running, _) => Some(&running.store),
        }
    }

    pub(crate) fn running(&self) -> Option<&Arc<Running>> {
        match self {
            Self::Uninitialized | Self::Starting(_) | Self::Quarantined(_) | Self::Halted(_) => {
                None
            }
            Self::Sealed(running) | Self::Unsealed(running, _) => Some(running),
        }
    }

    /// The Raft node and core of an unsealed node. In any other phase, the error to return to a
    /// client.
    pub(crate) fn serving(&self) -> Result<(&Arc<Running>, &Arc<Core>), Error> {
        match self {
            Self::Uninitialized => Err(not_initialized()),
            Self::Starting(store) => Err(starting(&store.promotion)),
            Self::Quarantined(quarantine) => Err(quarantine.error()),
            Self::Halted(_) => Err(halted()),
            Self::Sealed(_) => Err(sealed()),
            Self::Unsealed(running, core) => Ok((running, core)),
        }
    }

    pub(crate) fn is_unsealed(&self) -> bool {
        matches!(self, Self::Unsealed(..))
    }

    /// Whether `core` is the current core. Each unseal creates a new one.
    pub(crate) fn has_core(&self, core: &Arc<Core>) -> bool {
        matches!(self, Self::Unsealed(_, current) if Arc::ptr_eq(current, core))
    }
}

impl Quarantine {
    /// The error that a quarantined node returns for every request.
    pub(crate) fn error(&self) -> Error {
        Error::new(ErrorCode::Quarantined, self.message.clone())
    }
}
