//! The role of a joining node, from its request, its labels and the cluster's topology.

use conclave_core::Error;

use super::Membership;
use crate::peer::{JoinRefusal, SEAL_ANSWER_ID, VerifiedJoin};
use crate::running::Running;
use crate::topology::{FEATURE_LEVEL, NAMES_LEVEL};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Voter,
    Standby,
    Replica,
}

impl Membership {
    /// `replaced` is the dead member whose name the node has.
    pub(super) fn role_of(
        &self,
        running: &Running,
        join: &VerifiedJoin,
        replaced: Option<u64>,
    ) -> Result<Role, Error> {
        let (request, labels, record) = (join.request(), join.labels(), self.topology.record()?);
        if labels.tiebreaker {
            self.check_tiebreaker(join)?;
        }
        let members = running.raft.status().members.into_iter().map(|view| view.member);
        let voters = Vec::from_iter(members.filter(|one| one.voter_wanted).map(|one| one.node_id));
        // After a switchover, the configuration of the new voters still describes replicas.
        let inherits_vote = !record.voter_region.is_empty()
            && replaced.is_some_and(|id| voters.contains(&id) || record.standbys.contains(&id));
        if request.non_voter && !inherits_vote {
            return Ok(Role::Replica);
        }
        if !record.admits_voter(labels) {
            tracing::warn!(
                name = request.name,
                "a node outside the voters' region joins as a replica"
            );
            return Ok(Role::Replica);
        }
        let has_zone =
            |id: &u64| Some(*id) != replaced && self.topology.labels(*id).shares_zone(labels);
        let is_spare = self.feature_level() >= FEATURE_LEVEL && voters.iter().any(has_zone);
        Ok(if is_spare { Role::Standby } else { Role::Voter })
    }

    /// Refuses a node whose configuration disagrees with the cluster on whether it is a tiebreaker.
    /// The join token decides if it specifies that, and otherwise the node's name.
    pub(super) fn check_expected_role(
        &self,
        join: &VerifiedJoin,
        bound_role: Option<bool>,
    ) -> Result<(), Error> {
        let by_name = self.topology.expects_tiebreaker(&join.request().name).then_some(true);
        match (bound_role.or(by_name), join.labels().tiebreaker) {
            (Some(true), false) => Err(Error::invalid(JoinRefusal::EXPECTS_TIEBREAKER)),
            (Some(false), true) => Err(Error::invalid(JoinRefusal::EXPECTS_KEY_HOLDER)),
            _ => Ok(()),
        }
    }

    /// Stores a new member's labels and role. During an upgrade, autopilot stores the labels later.
    ///
    /// A misconfigured third site looks like any new node. So once a token has bound a tiebreaker,
    /// new names need consent to hold keys. Other clusters keep their automatic joins.
    pub(super) async fn store_role(
        &self,
        running: &Running,
        node_id: u64,
        join: &VerifiedJoin,
        role: Role,
        bound_role: Option<bool>,
    ) -> Result<(), Error> {
        let (labels, level) = (join.labels(), self.feature_level());
        if level < FEATURE_LEVEL {
            return Ok(());
        }
        let mut others = running.raft.status().members;
        others.retain(|view| !self.topology.labels(view.member.node_id).tiebreaker);
        let stored = self.topology.update(|record| {
            record.set_labels(node_id, labels);
            if level >= NAMES_LEVEL {
                record.set_tiebreaker(&join.request().name, labels.tiebreaker);
            }
            if bound_role == Some(true) {
                record.restrict_key_holders(others.iter().map(|view| view.member.name.as_str()));
            }
            if role == Role::Standby {
                record.add_standby(node_id);
            }
        });
        stored.await
    }

    /// Refuses a tiebreaker whose credential would get its site the root key.
    fn check_tiebreaker(&self, join: &VerifiedJoin) -> Result<(), Error> {
        self.base.core()?.require_feature_level(FEATURE_LEVEL, "a tiebreaker")?;
        let request = join.request();
        if request.non_voter {
            return Err(Error::invalid("a tiebreaker cannot join as a non-voter"));
        }
        let secret_unseals = self.topology.join_secret_unseals();
        if request.token_id == SEAL_ANSWER_ID || (request.token_id.is_empty() && secret_unseals) {
            return Err(Error::invalid(
                "this credential gives access to the root key; join a tiebreaker with a join token",
            ));
        }
        Ok(())
    }
}
