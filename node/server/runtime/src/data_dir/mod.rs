//! A node's data directory: its lock, identity, free space and replicated data.

mod allowance;
pub(crate) mod layout;
mod member_store;
mod returning;
mod space;
mod threads;

use std::sync::Arc;

use anyhow::Context;
use conclave_store::disk::{Disk, RealDisk};
use conclave_store::identity::IdentityStore;

use crate::config::Storage;
use crate::tls::NodeIdentity;
use layout::REJOIN_ADVICE;

pub(crate) use member_store::{
    MemberStore, StoreParts, damage_marker, open_log, open_state, open_state_in,
};
pub(crate) use returning::Returning;
pub(crate) use space::Space;
pub(crate) use threads::OnDamage;

/// The parts of the directory that are open in every phase. A member also has a [`MemberStore`].
#[derive(Clone)]
pub(crate) struct DataDir {
    /// Holds the lock that keeps other processes out.
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) space: Arc<Space>,
    pub(crate) identities: IdentityStore,
    pub(crate) tls: Arc<NodeIdentity>,
    /// Identifies this boot of the machine, so that the store can detect a power cut.
    boot_id: [u8; 16],
}

impl DataDir {
    /// Locks the directory, checks that it is complete, and starts to monitor its free space.
    pub(crate) fn open(storage: &Storage, boot_id: [u8; 16]) -> anyhow::Result<Self> {
        let disk = Arc::new(RealDisk::open(&storage.path).context("this node cannot start")?);
        layout::discard_unfinished_first_start(&storage.path)?;
        if let Some(returning) = Returning::load(&storage.path)? {
            returning.move_data(&storage.path)?;
        }
        let space = Space::new(disk.clone(), storage.space);
        space.start_monitor().context("starting the disk monitor thread")?;
        let identities =
            IdentityStore::open(disk.clone()).context("reading the node's identity")?;
        layout::check_complete(disk.as_ref(), &identities)?;
        let tls = NodeIdentity::load_or_make(&storage.path, storage.node_name.as_str())
            .with_context(|| format!("the node's key and certificates in tls/ (if they cannot be restored, {REJOIN_ADVICE})"))?;
        Ok(Self { disk, space, identities, tls, boot_id })
    }
}
