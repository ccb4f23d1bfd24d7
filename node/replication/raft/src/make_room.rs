//! Compacts a data directory that has no room for a snapshot, before Raft starts.
//!
//! The log is normally purged only behind a snapshot, because a power cut can tear the state. As a
//! last resort, the state is verified and made durable, and replaces the snapshot until the
//! space of the log and the old snapshots has been used to write a new one. A start after a crash
//! finds a purged log without a snapshot, and continues here.

use std::io;
use std::time::Duration;

use conclave_store::space::SpaceBudget;
use conclave_store::state::{State, StateError};
use openraft::AsyncRuntime;
use openraft::storage::RaftLogStorage;

use crate::convert::decode;
use crate::log_storage::LogStorage;
use crate::{RaftConfig, RaftParts, blocking, reconcile};

/// Replaces the log and the snapshots with one snapshot, if no other way to compact is left. **The
/// log must contain the last applied entry, or start right after it.**
pub(crate) async fn run<R: AsyncRuntime>(config: &RaftConfig, parts: &RaftParts) -> io::Result<()> {
    let measure = || SpaceBudget::measure(&parts.log, &parts.state, &parts.snapshots);
    let (Some(applied), Ok(budget)) = (parts.state.applied_id(), measure()) else { return Ok(()) };
    let was_interrupted = budget.snapshot_bytes() == 0 && parts.log.state().purged.is_some();
    if parts.state.is_restoring() || !(budget.is_deadlocked() || was_interrupted) {
        return Ok(());
    }
    let state = parts.state.clone();
    if !blocking::run::<R, _>(move || make_durable(&state)).await?.map_err(io::Error::other)? {
        return Ok(());
    }
    if !budget.snapshot_fits() {
        tracing::warn!(
            index = applied.index,
            "no snapshot fits on the disk; purging the log first"
        );
        let snapshots = parts.snapshots.clone();
        blocking::run::<R, _>(move || snapshots.danger_remove_all()).await??;
        if parts.log.state().purged.is_none_or(|purged| purged.index < applied.index) {
            LogStorage::<R>::new(parts.log.clone()).purge(decode::log_id(&applied)).await?;
        }
    }
    // Segments are deleted in the background.
    for _ in 0..POLLS_MAX {
        if measure()?.snapshot_fits() {
            break;
        }
        parts.ports.clock.sleep(POLL_INTERVAL).await;
    }
    reconcile::save::<R>(config, parts).await?;
    parts.state.set_durable(false).map(drop).map_err(io::Error::other)
}

/// Syncs the state and verifies the checksum of every record. Returns false if its engine cannot
/// be made durable.
fn make_durable(state: &State) -> Result<bool, StateError> {
    if !state.set_durable(true)? {
        return Ok(false);
    }
    let mut export = state.export()?;
    while export.next_chunk()?.is_some() {}
    Ok(true)
}

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const POLLS_MAX: u32 = 600;
