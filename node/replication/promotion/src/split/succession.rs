//! Decides which of the other branches replaces this node's own.

use std::collections::BTreeMap;

use conclave_proto::v1::lost_member::Stage;
use conclave_proto::v1::{Member, PromotionRecord, ProvenPromotion, SplitNotice};
use conclave_raft::Quarantined;

use super::branch::{self, continues, has_absorbed, has_key, is_active, promotions};
use super::{NodeView, SplitError, SplitHost, SplitMonitor, State, log_failure, record};
use crate::plan::is_in_branch;
use crate::{Lineage, Successor};

impl SplitMonitor {
    /// Checks the recent notices for a branch that has replaced this node's. Call it periodically.
    ///
    /// # Errors
    /// There is one. The caller must stop Raft and record the quarantine.
    pub async fn check_not_replaced(&self, host: &dyn SplitHost) -> Result<(), Quarantined> {
        let mut is_in_doubt = false;
        for (notice, successor) in self.successors(host) {
            let may_be_copy = self.may_be_copy(host, &notice).await;
            is_in_doubt |= may_be_copy;
            // The members' replies may have shown that it is a copy.
            let is_same = |(it, _): &(SplitNotice, _)| branch::id(it) == branch::id(&notice);
            if !may_be_copy && self.successors(host).iter().any(is_same) {
                // A fenced node has no key with which to check the proof again.
                let trust = |record: &mut _| record::add_successors(record, &notice.members);
                log_failure(self.update(&mut self.state(), trust));
                return Err(successor.quarantine());
            }
        }
        self.state().is_in_doubt = is_in_doubt;
        Ok(())
    }

    /// Returns the cluster that a fenced node joins, or `None` unless it reaches exactly one.
    /// `polled` is the result of [`Lineage::find_successor`](crate::Lineage::find_successor), which
    /// also finds members whose version sends no notices.
    pub async fn choose_successor(
        &self,
        host: &dyn SplitHost,
        polled: Option<Successor>,
    ) -> Option<Successor> {
        let seen = self.successors(host);
        let peers = {
            let (state, view) = self.current(host)?;
            let mut known = seen.iter().map(|(_, successor)| successor).chain(&polled);
            if !known.any(|it| it.was_member) && state.record.successors.is_empty() {
                return None;
            }
            let mut peers = view.members;
            let named = seen.iter().flat_map(|(notice, _)| &notice.members);
            named
                .chain(&state.record.successors)
                .for_each(|it| record::add(&mut peers, it.clone()));
            peers
        };
        self.call(host, &peers).await;
        match &self.successors(host)[..] {
            [] => polled.filter(|_| self.state().record.yields_to == 0),
            [(notice, successor)] if !notice.yielding => Some(successor.clone()),
            _ => None,
        }
    }

    /// Finds the promotion of this branch that excluded the data which an operator has set aside on
    /// this node. If there is one, the lost member with that data, named `name`, is no longer called.
    ///
    /// # Errors
    /// The disk failed.
    pub fn settle_rejoined(&self, old: &Lineage, name: &str) -> std::io::Result<Option<Successor>> {
        let mut state = self.state();
        let promotions = state.record.promotions.iter().filter_map(|it| it.record.clone());
        let successor = old.successor_after(&Vec::from_iter(promotions));
        if successor.is_some() {
            let is_old = |member: &Member| member.node_id == old.node_id && member.name == name;
            self.update(&mut state, |record| record::advance(record, Stage::Settled, is_old))?;
        }
        Ok(successor.filter(|successor| successor.was_member))
    }

    /// Updates the addresses of the cluster that this node has left its own for. Its members may move
    /// while the node waits to join.
    #[must_use]
    pub fn locate(&self, mut successor: Successor) -> Successor {
        let state = self.state();
        let sightings = successor.pins.iter().filter_map(|pin| state.sightings.get(pin));
        if let Some((_, notice)) = sightings.max_by_key(|(at, _)| *at) {
            successor.addresses = notice.members.iter().map(|it| it.cluster_addr.clone()).collect();
        }
        successor
    }

    /// Returns the members of each cluster that runs beside this node's. For a fenced node, these are
    /// the successors between which it cannot choose.
    pub fn rivals(&self, host: &dyn SplitHost) -> Vec<Vec<Member>> {
        self.rival_notices(host).into_iter().map(|notice| notice.members).collect()
    }

    /// Ends this branch in favor of the rival that has a member of this name. Each member is then
    /// fenced, and returns as if the rival's promotion had lost it.
    ///
    /// # Errors
    /// There is no such rival, it is a copy, it cannot take over, or the disk failed.
    pub async fn yield_to(&self, host: &dyn SplitHost, name: &str) -> Result<(), SplitError> {
        let mut rivals = self.rival_notices(host);
        rivals.retain(|rival| rival.members.iter().any(|member| member.name == name));
        rivals.retain(|rival| promotions(rival).next().is_some());
        let [rival] = &rivals[..] else { return Err(SplitError::NoRival) };
        if self.has_original_of(host, rival).await {
            return Err(SplitError::RivalIsCopy);
        }
        // Each side shows its intent before it checks the other's, so they cannot both yield.
        let _intent = self.yielding.lock().await;
        let replies = self.call(host, &rival.members).await.into_iter().flatten();
        let replies = Vec::from_iter(replies.filter(|it| branch::id(it) == branch::id(rival)));
        if !replies.iter().any(is_active) || replies.iter().any(|reply| reply.yielding) {
            return Err(SplitError::RivalUnavailable);
        }
        self.update(&mut self.state(), |record| {
            record.yields_to = branch::id(rival);
            record::add_successors(record, &rival.members);
        })?;
        tracing::warn!(rival = name, "an operator has ended this cluster in favor of its rival");
        Ok(())
    }

    fn rival_notices(&self, host: &dyn SplitHost) -> Vec<SplitNotice> {
        let successors = Vec::from_iter(self.successors(host).into_iter().map(|(it, _)| it));
        let Some((state, view)) = self.current(host) else { return Vec::new() };
        if view.fenced || view.members.is_empty() {
            return if successors.len() > 1 { successors } else { Vec::new() };
        }
        let notices = state.sightings.values().map(|(_, notice)| (branch::id(notice), notice));
        let mut rivals = BTreeMap::from_iter(notices);
        if !state.is_in_doubt {
            rivals.retain(|id, _| !successors.iter().any(|successor| continues(successor, *id)));
        }
        rivals.into_values().cloned().collect()
    }

    /// Returns the branches that replace this one, and that no other among them has replaced.
    fn successors(&self, host: &dyn SplitHost) -> Vec<(SplitNotice, Successor)> {
        let Some((state, view)) = self.current(host) else { return Vec::new() };
        if view.members.is_empty() {
            return Vec::new();
        }
        let found = state.sightings.iter().filter_map(|(sender, (_, notice))| {
            let successor = state.successor_in(host, &view, sender, notice)?;
            Some((branch::id(notice), (notice.clone(), successor)))
        });
        let found = BTreeMap::from_iter(found);
        let is_replaced = |id: u64| {
            let mut others = found.iter().filter(|(other, _)| **other != id);
            others.any(|(_, (other, _))| continues(other, id) || has_absorbed(other, id))
        };
        found.iter().filter(|(id, _)| !is_replaced(**id)).map(|(_, it)| it.clone()).collect()
    }
}

impl State {
    fn successor_in(
        &self,
        host: &dyn SplitHost,
        view: &NodeView,
        sender: &[u8],
        notice: &SplitNotice,
    ) -> Option<Successor> {
        let (own, record) = (view.lineage.origin.map_or(0, |id| id.term), &self.record);
        let theirs = Vec::from_iter(promotions(notice).cloned());
        let is_known = has_key(&view.members, sender) || has_key(&record.successors, sender);
        let has_yielded = has_absorbed(notice, own)
            || (record.yields_to != 0 && continues(notice, record.yields_to));
        let mut successor = if continues(notice, own) {
            let last = view.lineage.term;
            let is_valid = |ProvenPromotion { record, proof }: &ProvenPromotion| {
                // A rival's proof is valid too, so the promotion must have left this very branch.
                let leaves =
                    |it: &&PromotionRecord| it.fork.is_some_and(|id| is_in_branch(id, own, last));
                record.as_ref().filter(leaves).is_some_and(|it| host.verify(it, proof))
            };
            let is_proven = || notice.record.iter().flat_map(|it| &it.promotions).any(is_valid);
            let is_copy = !has_yielded && theirs.iter().any(|it| record.copies.contains(&it.term));
            view.lineage.successor_after(&theirs).filter(|_| !is_copy && (is_known || is_proven()))
        } else {
            let ours = Vec::from_iter(record.promotions.iter().filter_map(|it| it.record.clone()));
            view.lineage.rival_as_successor(&ours, &theirs).filter(|_| is_known && has_yielded)
        }?;
        successor.addresses = notice.members.iter().map(|it| it.cluster_addr.clone()).collect();
        successor.pins = notice.members.iter().map(|it| it.spki_pin.to_vec()).collect();
        Some(successor)
    }
}
