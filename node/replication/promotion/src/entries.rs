//! The log entries with which a promotion starts the new cluster: an epoch, and then a membership.
//!
//! A rehearsal begins with one more, which marks the cluster as a copy. Every node applies the mark
//! before it is a member of the new cluster. That entry counts as the record's `fork`, so only a
//! rehearsal has a fork in its own term.

use conclave_proto::v1;
use conclave_proto::v1::cluster_change::Kind;
use conclave_proto::v1::entry::Payload;
use prost::Message as _;

use crate::position::first_id;

/// Returns a promotion's entries. `mark` is the command that marks a rehearsal, unless the log has it
/// already. The membership comes last, so that any node that has it can be elected.
#[must_use]
pub fn entries(record: &v1::PromotionRecord, mark: Option<v1::Command>) -> Vec<v1::Entry> {
    let recovered = v1::Recovered { epoch: record.epoch, survivor: record.chosen };
    let cluster = Some(v1::ClusterChange { kind: Some(Kind::Recovered(recovered)) });
    // The commands have no timestamp, so the state machine keeps the latest cluster time.
    let command = |it: v1::Command| Payload::Command(it.encode_to_vec().into());
    let entry = |id, payload| v1::Entry { id, payload: Some(payload) };
    let membership = Payload::Membership(record.membership.clone().unwrap_or_default());
    let mut entries = Vec::from_iter(mark.map(|mark| entry(record.fork, command(mark))));
    let epoch = command(v1::Command { cluster, ..v1::Command::default() });
    entries.push(entry(Some(first_id(record)), epoch));
    entries.push(entry(Some(membership_id(record)), membership));
    entries
}

/// Turns a promotion into a rehearsal. It loses no member, so it calls none.
#[must_use]
pub fn as_rehearsal(record: v1::PromotionRecord) -> v1::PromotionRecord {
    v1::PromotionRecord { fork: Some(first_id(&record)), lost: Vec::new(), ..record }
}

pub(crate) fn is_rehearsal(record: &v1::PromotionRecord) -> bool {
    record.fork.is_some_and(|fork| fork.term == record.term)
}

/// Prepares a record for a peer. A rehearsal omits the chosen node, which the peer knows. A version
/// without rehearsals then refuses it, instead of running a real promotion.
pub(crate) fn to_peer(record: v1::PromotionRecord) -> v1::PromotionRecord {
    v1::PromotionRecord { chosen: if is_rehearsal(&record) { 0 } else { record.chosen }, ..record }
}

/// Reverses [`to_peer`].
pub(crate) fn from_peer(record: v1::PromotionRecord, chosen: u64) -> v1::PromotionRecord {
    let chosen = if is_rehearsal(&record) { chosen } else { record.chosen };
    v1::PromotionRecord { chosen, ..record }
}

/// Returns the ID of the log entry that makes the survivors the members.
pub(crate) fn membership_id(record: &v1::PromotionRecord) -> v1::LogId {
    let first = first_id(record);
    v1::LogId { index: first.index + 1, ..first }
}
