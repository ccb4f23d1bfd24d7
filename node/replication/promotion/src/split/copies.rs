//! Recognizes a promotion that ran on copies of the members' data, as in a rehearsal.
//!
//! A copy has its original's key and the root key, so only the original tells them apart: **a real
//! survivor stops Raft for its promotion, and never works in the old branch again.** One that has
//! stored an entry after the fork, or is running in the old branch, was therefore copied. The finding
//! is stored and shared with the members.

use std::time::Duration;

use conclave_proto::v1::{LogId, Member, PromotionRecord, SplitNotice, SplitRecord};

use super::branch::{self, continues, has_key, is_active, promotions};
use super::{SplitHost, SplitMonitor, log_failure, record};
use crate::host::members;

impl SplitMonitor {
    /// Calls the members to find out whether the sender's promotion ran on a copy. Returns true if it
    /// did, or if a survivor is silent only since recently. In an idle cluster, that may be an
    /// original that restarts.
    pub(super) async fn may_be_copy(&self, host: &dyn SplitHost, notice: &SplitNotice) -> bool {
        let current = self.current(host).and_then(|(state, view)| {
            (state.record.yields_to == 0).then_some((state.record.branch, view))
        });
        let Some((own, view)) = current else { return false };
        let Some(promotion) = promotion_from(own, notice) else { return false };
        let has_survived = |it: &Member| has_key(members(&promotion.membership), &it.spki_pin);
        let replies = view.members.iter().zip(self.call(host, &view.members).await);
        let replies =
            Vec::from_iter(replies.filter(|(it, _)| has_survived(it)).filter_map(|it| it.1));
        // A real survivor stays in the old branch until it learns the outcome. It has stored the lost
        // members by then, and shows them to its own.
        let took_no_part = |reply: &SplitNotice| {
            let mut lost = reply.record.iter().flat_map(|record| &record.lost);
            reply.members.iter().any(|member| member.node_id == view.lineage.node_id)
                && lost.all(|lost| lost.term != promotion.term)
        };
        if replies.iter().any(|it| is_active(it) && branch::id(it) == own && took_no_part(it)) {
            let mut state = self.state();
            log_failure(self.update(&mut state, |it| record::add(&mut it.copies, promotion.term)));
            return true;
        }
        let survivors = view.members.iter().filter(|member| has_survived(member));
        let contact = survivors.filter_map(|member| host.last_contact(member.node_id)).max();
        replies.iter().all(|reply| branch::id(reply) == own)
            && contact.is_some_and(|at| host.now() < at + ABSENCE_MAX)
    }

    /// Whether one of the rival's survivors is a copy of a member that still runs in this branch.
    pub(super) async fn has_original_of(&self, host: &dyn SplitHost, rival: &SplitNotice) -> bool {
        let current = self.current(host).map(|(state, view)| (state.record.branch, view));
        let Some((own, mut view)) = current else { return false };
        let Some(promotion) = promotion_from(own, rival) else { return false };
        view.members.retain(|it| has_key(members(&promotion.membership), &it.spki_pin));
        let replies = self.call(host, &view.members).await;
        view.members.iter().any(|it| it.node_id == view.lineage.node_id)
            || replies.iter().flatten().any(|it| is_active(it) && branch::id(it) == own)
    }
}

/// Records the sender's promotion as a copy if one of its survivors has stored a later entry of this
/// branch. A real promotion continues every entry that a survivor had stored and that was committed.
pub(super) fn check_marks(own: &mut SplitRecord, host: &dyn SplitHost, notice: &SplitNotice) {
    let Some(promotion) = promotion_from(own.branch, notice) else { return };
    let order = |id: LogId| (id.term, id.index);
    let survivors = members(&promotion.membership).iter();
    let mut marks = survivors.filter_map(|member| host.high_water_mark(member.node_id));
    // A real survivor may have reported an entry of the new branch.
    if marks.any(|id| id.term < promotion.term && Some(order(id)) > promotion.fork.map(order)) {
        record::add(&mut own.copies, promotion.term);
    }
}

/// Returns the promotion with which the sender's history left `branch`.
fn promotion_from(branch: u64, notice: &SplitNotice) -> Option<&PromotionRecord> {
    promotions(notice).find(|it| it.term > branch).filter(|_| continues(notice, branch))
}

/// Allows for a restart of the original's machine. It also delays fencing by real survivors that have
/// all moved, but only that soon after they were lost.
const ABSENCE_MAX: Duration = Duration::from_secs(120);
