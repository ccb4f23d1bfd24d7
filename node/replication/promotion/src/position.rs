//! A replica's position: the extent of its log and state, read from storage rather than from Raft.

use std::io;

use conclave_proto::v1::cluster_change::Kind;
use conclave_proto::v1::entry::Payload;
use conclave_proto::v1::{Command, Entry, LogId, PromotionRecord, ReplicaPosition, SnapshotHeader};
use conclave_store::internal::{newest_stamp, time_of};
use conclave_store::log::Log;
use conclave_store::state::State;
use prost::Message as _;

/// Summarizes a node's state, its newest snapshot and the log entries after them.
///
/// # Errors
/// The log cannot be read, or begins after the state and the snapshot.
pub fn read_position(
    log: &Log,
    state: &State,
    snapshot: Option<SnapshotHeader>,
) -> io::Result<ReplicaPosition> {
    let applied = state.applied();
    let mut position = ReplicaPosition {
        committed: applied.log_id,
        membership: applied.membership.and_then(|stored| stored.membership),
        epoch: applied.epoch.max(1),
        stamped_ms: newest_stamp(state),
        ..ReplicaPosition::default()
    };
    if let Some(header) = snapshot
        && index(header.last_log_id) > index(position.committed)
    {
        position.committed = header.last_log_id;
        position.epoch = position.epoch.max(header.epoch);
        position.stamped_ms = header.stamped_ms;
        let membership = header.membership.and_then(|stored| stored.membership);
        position.membership = membership.or(position.membership);
    }
    if index(log.state().purged) > index(position.committed) {
        return Err(io::Error::other("the log begins after what state and snapshots hold"));
    }
    // If the log conflicts with the applied state, its later entries were never committed.
    if log_has(log, position.committed)? {
        let from = position.committed.map_or(0, |id| id.index + 1);
        log.for_each_from(from, |entry| advance(&mut position, entry))?;
    }
    position.stamped_ms = time_of(position.stamped_ms);
    position.term = log.vote().map_or(0, |vote| vote.term).max(order(&position).0);
    Ok(position)
}

/// Returns the ID of a replica's last log entry, committed or not.
#[must_use]
pub fn last_id(position: &ReplicaPosition) -> Option<LogId> {
    position.tail.last().copied().or(position.committed)
}

/// Returns the ID of the log entry that starts a promotion's epoch.
pub(crate) fn first_id(record: &PromotionRecord) -> LogId {
    let index = index(record.fork).map_or(0, |index| index + 1);
    LogId { term: record.term, leader_id: 0, index }
}

/// Returns the last entry's term and index, a sort key that orders logs as Raft's elections do.
pub(crate) fn order(position: &ReplicaPosition) -> (u64, u64) {
    last_id(position).map_or((0, 0), |id| (id.term, id.index))
}

/// Whether `position` has every entry that `other` knows to be committed. A later last term does not
/// imply it (Raft §5.4.2).
pub(crate) fn covers(position: &ReplicaPosition, other: &ReplicaPosition) -> bool {
    let Some(needed) = other.committed else { return true };
    let run = position.tail.iter().find(|end| end.index >= needed.index);
    index(position.committed) >= Some(needed.index)
        || run.is_some_and(|end| end.term == needed.term)
}

/// Whether the log has this entry, or was compacted past it. After a power cut, the log can end
/// earlier or conflict: a node may apply a committed entry before it has synced that entry itself,
/// or install a peer's snapshot.
pub(crate) fn log_has(log: &Log, id: Option<LogId>) -> io::Result<bool> {
    let Some(id) = id.filter(|id| index(log.state().purged) < Some(id.index)) else {
        return Ok(true);
    };
    let stored = log.read(id.index..id.index.saturating_add(1), 1)?;
    Ok(stored.iter().any(|entry| entry.id.is_some_and(|stored| stored.term == id.term)))
}

fn advance(position: &mut ReplicaPosition, entry: Entry) {
    let id = entry.id.unwrap_or_default();
    position.tail.pop_if(|end| end.term == id.term);
    position.tail.push(id);
    match entry.payload {
        Some(Payload::Membership(membership)) => position.membership = Some(membership),
        Some(Payload::Command(bytes)) => {
            let command = Command::decode(bytes).unwrap_or_default();
            position.stamped_ms = position.stamped_ms.max(command.stamped_ms);
            match command.cluster.and_then(|change| change.kind) {
                Some(Kind::Recovered(new)) => position.epoch = position.epoch.max(new.epoch),
                // This restore may fail when it is applied. Skipping an epoch number is harmless.
                Some(Kind::RestoreCommit(_)) => position.epoch += 1,
                _ => {}
            }
        }
        Some(Payload::Blank(_)) | None => {}
    }
}

pub(crate) fn index(id: Option<LogId>) -> Option<u64> {
    id.map(|id| id.index)
}
