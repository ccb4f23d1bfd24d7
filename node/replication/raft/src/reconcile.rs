//! Reconciles the state machine, snapshots and log before openraft starts.
//!
//! - The state machine is derived data, and may be empty or behind. It is then rebuilt from the
//!   latest snapshot, and openraft replays the log on top.
//! - If the node crashed just after receiving a snapshot, the log may end before the state or
//!   contradict it. Such a log is discarded: a conflicting entry was never committed.
//! - If the state and all snapshots are lost and the log is purged, a peer's snapshot fills the gap
//!   (see [`crate::snapshot_fetch`]). The vote and the remaining log are kept, because other nodes
//!   rely on both.

use std::io;

use conclave_proto::v1::LogId;
use conclave_store::snapshot::{Newest, SnapshotReader};
use openraft::AsyncRuntime;
use openraft::storage::RaftLogStorage;

use crate::convert::decode;
use crate::log_storage::LogStorage;
use crate::types::Vote;
use crate::{RaftConfig, RaftParts, blocking, make_room, snapshot, snapshot_fetch};

/// Makes a node's state, snapshots, log and vote consistent with each other.
pub(crate) async fn run<R: AsyncRuntime>(config: &RaftConfig, parts: &RaftParts) -> io::Result<()> {
    use_newest_snapshot::<R>(parts).await?;
    let purged = parts.log.state().purged;
    let is_behind =
        |purged: LogId| applied(parts).is_none_or(|applied| applied.index < purged.index);
    if let Some(purged) = purged.filter(|purged| is_behind(*purged)) {
        fetch_and_import::<R>(config, parts, purged.index).await?;
    }
    if applied(parts).is_none() {
        return Ok(());
    }
    reconcile_log::<R>(config, parts).await?;
    let Some(applied) = applied(parts) else { return Ok(()) };
    reconcile_vote::<R>(config, parts, &applied).await?;
    make_room::run::<R>(config, parts).await?;
    ensure_snapshot::<R>(config, parts).await
}

/// Imports the latest snapshot if it is newer than the state.
async fn use_newest_snapshot<R: AsyncRuntime>(parts: &RaftParts) -> io::Result<()> {
    if parts.snapshots.unverified_behind(&parts.state).is_none()
        && let Newest::Snapshot(reader) = newest::<R>(parts).await?
        && is_newer(&reader, applied(parts).as_ref())
    {
        import::<R>(parts, reader).await?;
    }
    Ok(())
}

/// Finds the latest snapshot. This blocks, because it verifies entire files.
async fn newest<R: AsyncRuntime>(parts: &RaftParts) -> io::Result<Newest> {
    let snapshots = parts.snapshots.clone();
    let newest = blocking::run::<R, _>(move || snapshots.newest()).await?;
    newest.map_err(io::Error::other)
}

async fn import<R: AsyncRuntime>(parts: &RaftParts, reader: SnapshotReader) -> io::Result<()> {
    let state = parts.state.clone();
    blocking::run::<R, _>(move || snapshot::import(&state, reader)).await?
}

async fn fetch_and_import<R: AsyncRuntime>(
    config: &RaftConfig,
    parts: &RaftParts,
    min_index: u64,
) -> io::Result<()> {
    let reader = snapshot_fetch::snapshot::<R>(config, parts, min_index).await?;
    import::<R>(parts, reader).await
}

/// Raises the vote to the term of the last applied entry. The vote can be lower if a snapshot was
/// the first message of its term. The node votes for itself, which is harmless in a term that
/// already has a leader, whose next message overrides it.
async fn reconcile_vote<R: AsyncRuntime>(
    config: &RaftConfig,
    parts: &RaftParts,
    applied: &LogId,
) -> io::Result<()> {
    if parts.log.vote().is_some_and(|vote| vote.term >= applied.term) {
        return Ok(());
    }
    let vote = Vote::new(applied.term, config.node_id);
    LogStorage::<R>::new(parts.log.clone()).save_vote(&vote).await
}

fn applied(parts: &RaftParts) -> Option<LogId> {
    parts.state.applied_id()
}

fn is_newer(reader: &SnapshotReader, applied: Option<&LogId>) -> bool {
    let stored = decode::log_id_option(reader.header().last_log_id.as_ref());
    stored > decode::log_id_option(applied)
}

/// Ensures that the log contains the last applied entry, or starts right after it.
async fn reconcile_log<R: AsyncRuntime>(config: &RaftConfig, parts: &RaftParts) -> io::Result<()> {
    if log_contains_applied(parts)? {
        return Ok(());
    }
    if parts.state.is_restoring() {
        // A snapshot built now would omit the records of the unfinished restore of a backup. Revert
        // the state to an existing snapshot instead, and let the leader resend the later entries.
        revert_to_snapshot::<R>(config, parts).await?;
        if log_contains_applied(parts)? {
            return Ok(());
        }
    }
    let Some(applied) = applied(parts) else { return Ok(()) };
    tracing::warn!(
        index = applied.index,
        "the log lacks applied entries; resetting it to the applied index"
    );
    // The log may be discarded only once a local snapshot covers it.
    save_at_least::<R>(config, parts, &applied).await?;
    let log = parts.log.state();
    let mut storage = LogStorage::<R>::new(parts.log.clone());
    if log.last.is_some_and(|last| last.index >= applied.index) {
        storage.truncate_after(decode::log_id_option(log.purged.as_ref())).await?;
    }
    storage.purge(decode::log_id(&applied)).await
}

fn log_contains_applied(parts: &RaftParts) -> io::Result<bool> {
    let Some(applied) = applied(parts) else { return Ok(true) };
    let log = parts.log.state();
    if log.purged.is_some_and(|purged| purged.index >= applied.index) {
        return Ok(true);
    }
    let stored = match log.last {
        Some(last) if last.index >= applied.index => {
            parts.log.read(applied.index..applied.index + 1, 1)?.first().and_then(|entry| entry.id)
        }
        Some(_) | None => None,
    };
    Ok(stored.as_ref().map(decode::log_id) == Some(decode::log_id(&applied)))
}

/// Replaces the state with a snapshot that covers the purged entries, fetching one if necessary.
async fn revert_to_snapshot<R: AsyncRuntime>(
    config: &RaftConfig,
    parts: &RaftParts,
) -> io::Result<()> {
    let purged = parts.log.state().purged.map_or(0, |purged| purged.index);
    match newest::<R>(parts).await? {
        Newest::Snapshot(reader)
            if reader.header().last_log_id.is_some_and(|id| id.index >= purged) =>
        {
            import::<R>(parts, reader).await
        }
        _ => fetch_and_import::<R>(config, parts, purged).await,
    }
}

/// Ensures that a snapshot covers the purged entries, even if the latest ones were corrupt. Lagging
/// peers and a rebuild of the state both need it.
async fn ensure_snapshot<R: AsyncRuntime>(
    config: &RaftConfig,
    parts: &RaftParts,
) -> io::Result<()> {
    let Some(purged) = parts.log.state().purged else { return Ok(()) };
    if let Newest::Snapshot(reader) = snapshot::current::<R>(&parts.snapshots, &parts.state).await?
        && reader.header().last_log_id.is_some_and(|id| id.index >= purged.index)
    {
        return Ok(());
    }
    if parts.state.is_restoring() {
        return fetch_and_import::<R>(config, parts, purged.index).await;
    }
    save::<R>(config, parts).await
}

async fn save_at_least<R: AsyncRuntime>(
    config: &RaftConfig,
    parts: &RaftParts,
    applied: &LogId,
) -> io::Result<()> {
    match newest::<R>(parts).await? {
        Newest::Snapshot(reader)
            if reader.header().last_log_id.as_ref().map(decode::log_id)
                >= Some(decode::log_id(applied)) =>
        {
            Ok(())
        }
        _ => save::<R>(config, parts).await,
    }
}

/// Stores a snapshot of the state.
pub(crate) async fn save<R: AsyncRuntime>(
    config: &RaftConfig,
    parts: &RaftParts,
) -> io::Result<()> {
    let export = parts.state.export().map_err(io::Error::other)?;
    let (snapshots, cluster_id) = (parts.snapshots.clone(), config.cluster_id.clone());
    blocking::run::<R, _>(move || snapshot::save(&snapshots, export, &cluster_id)).await??;
    Ok(())
}
