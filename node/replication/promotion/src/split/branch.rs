//! Compares two branches of a cluster's history.

use conclave_proto::v1::{Member, PromotionRecord, SplitNotice};

/// How another node's branch relates to this node's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Relation {
    Same,
    /// It was promoted from this branch.
    Newer,
    /// This branch was promoted from it.
    Older,
    /// Neither continues the other.
    Rival,
}

pub(super) fn relation(own: &SplitNotice, other: &SplitNotice) -> Relation {
    if id(own) == id(other) {
        Relation::Same
    } else if continues(other, id(own)) {
        Relation::Newer
    } else if continues(own, id(other)) {
        Relation::Older
    } else {
        Relation::Rival
    }
}

/// Returns the term in which the sender's branch began; 0 for the original one.
pub(super) fn id(notice: &SplitNotice) -> u64 {
    notice.origin.map_or(0, |id| id.term)
}

/// Whether the sender's branch is `branch`, or was promoted from it. Each branch has a range of
/// terms of its own, so the term at a fork identifies the branch that was left.
pub(super) fn continues(notice: &SplitNotice, branch: u64) -> bool {
    let next = promotions(notice).find(|record| record.term > branch);
    [0, id(notice)].contains(&branch)
        || next.and_then(|record| record.fork).is_some_and(|fork| fork.term >= branch)
}

/// Whether `branch` has yielded to the sender's.
pub(super) fn has_absorbed(notice: &SplitNotice, branch: u64) -> bool {
    notice.record.as_ref().is_some_and(|record| record.absorbed.contains(&branch))
}

pub(super) fn promotions(notice: &SplitNotice) -> impl Iterator<Item = &PromotionRecord> {
    let proven = notice.record.iter().flat_map(|record| &record.promotions);
    proven.filter_map(|proven| proven.record.as_ref())
}

/// Whether the sender is a working member of its branch.
pub(super) fn is_active(notice: &SplitNotice) -> bool {
    !notice.fenced && !notice.members.is_empty()
}

/// Branches allocate the same IDs, so only a key identifies a node among them.
pub(super) fn has_key(members: &[Member], pin: &[u8]) -> bool {
    members.iter().any(|member| member.spki_pin == pin)
}
