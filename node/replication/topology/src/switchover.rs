//! A planned move of the voters to another region.

use std::collections::BTreeSet;

use crate::{Cluster, Health, Member, Record, Switchover};

/// Why a switchover cannot start.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SwitchError {
    /// The region has no member that could lead.
    #[error("'region' has no healthy, unsealed member; see `conclave operator region status`")]
    NoMember,
    /// The cluster would have fewer voters.
    #[error(
        "'region' has healthy members for only {healthy} of the {voters} voters; add or repair \
         members, or set 'force' to accept fewer voters"
    )]
    TooFew {
        /// The members that could vote.
        healthy: usize,
        /// The voters to replace.
        voters: usize,
    },
    /// The cluster would come to depend on one region.
    #[error(
        "the cluster survives the loss of any region, and would no longer; move only the leader \
         with `conclave operator region prefer`, or set 'force'"
    )]
    LosesRedundancy,
}

impl Cluster {
    /// Chooses the voters in `region`: as many as there are now, spread over its zones. Replaces
    /// any switchover in progress.
    ///
    /// # Errors
    /// The region cannot take over or, without `force`, the cluster would tolerate fewer failures.
    pub fn start_switchover(
        &self,
        record: &mut Record,
        region: &str,
        force: bool,
    ) -> Result<(), SwitchError> {
        let is_ready = |one: &&Member| one.serves_in(region) && one.health >= Health::Stable;
        let ready = Vec::from_iter(self.members.iter().filter(is_ready));
        let current = self.members.iter().filter(|one| one.can_lead()).count();
        let tiebreakers = self.voters().len() - current;
        // An unfinished switchover may have added a voter.
        let voters =
            record.switchover.as_ref().map_or(current, |one| one.voters.len().min(current));
        let is_spare =
            |lost: &Member| self.survives_loss(|one| one.labels.region == lost.labels.region);
        if ready.is_empty() {
            return Err(SwitchError::NoMember);
        }
        if !force && self.members.iter().all(is_spare) {
            return Err(SwitchError::LosesRedundancy);
        }
        if !force && ready.len() < voters {
            return Err(SwitchError::TooFew { healthy: ready.len(), voters });
        }
        let count = voters.max(self.voters_min.saturating_sub(tiebreakers));
        let mut chosen = self.spread(ready, count);
        // A voter that has just recovered is worth the wait if nobody can take its place.
        let recovering = self
            .members
            .iter()
            .filter(|one| one.voter && one.serves_in(region) && one.health == Health::Healthy);
        chosen.extend(recovering.take(count - chosen.len()));
        let voters = chosen.iter().map(|one| one.id).collect();
        record.switchover = Some(Switchover { region: region.to_owned(), voters });
        Ok(())
    }

    /// The future voters that hold up a switchover, because they are unhealthy or were removed.
    pub fn waiting_for(&self, switchover: &Switchover) -> Vec<u64> {
        let is_ready = |id: &u64| self.member(*id).is_some_and(|one| one.health >= Health::Stable);
        switchover.voters.iter().copied().filter(|id| !is_ready(id)).collect()
    }

    /// Tiebreakers keep their votes.
    pub(crate) fn voters_after(&self, switchover: &Switchover) -> BTreeSet<u64> {
        let tiebreakers = self.members.iter().filter(|one| one.voter && one.labels.tiebreaker);
        tiebreakers.map(|one| one.id).chain(switchover.voters.iter().copied()).collect()
    }

    /// Ends a switchover whose voters are in place. The region's other members become standbys, if
    /// they have a zone.
    pub(crate) fn finish_switchover(&self, record: &mut Record) {
        let finished = record.switchover.take_if(|one| self.voters_after(one) == self.voters());
        let Some(Switchover { region, .. }) = finished else { return };
        record.set_voter_region(&region);
        let spare = self.members.iter().filter(|one| !one.voter && one.labels.is_zoned());
        spare.filter(|one| one.serves_in(&region)).for_each(|one| record.add_standby(one.id));
    }
}
