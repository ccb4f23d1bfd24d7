//! Items for the other crates of this workspace. They are outside the compatibility promise.

use conclave_proto::v1;

pub use crate::entries::{as_rehearsal, entries};
use crate::host::members;
use crate::plan::next_term;
use crate::position::last_id;

/// Describes an offline quorum recovery as the promotion of its one survivor, so that the lost members
/// are fenced and return in the same way. `position.term` must count the survivor's promotions too.
#[must_use]
pub fn recovery(position: &v1::ReplicaPosition, survivor: v1::Member) -> v1::PromotionRecord {
    let (old, chosen) = (members(&position.membership), survivor.node_id);
    v1::PromotionRecord {
        term: next_term(position.term, old, chosen),
        chosen,
        membership: Some(v1::Membership {
            configs: vec![v1::VoterSet { node_ids: vec![chosen] }],
            members: vec![survivor],
        }),
        epoch: position.epoch + 1,
        fork: last_id(position),
        committed: position.committed,
        lost: old.iter().map(|member| member.node_id).filter(|id| *id != chosen).collect(),
    }
}

/// Returns the ID of the log entry that starts a promotion's epoch.
#[must_use]
pub fn first_id(record: &v1::PromotionRecord) -> v1::LogId {
    crate::position::first_id(record)
}
