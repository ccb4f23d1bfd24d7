//! Decides whether this node serves, and why not.
//!
//! [`HealthCheck::report`] is the only such decision. `sys/health`, the status, the metrics and the
//! autopilot of every member show its result. [`Cause`] lists the effects of each finding.

mod links;
mod replication;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use conclave_core::{Core, Error, ErrorCode};
use conclave_raft::{RaftStatus, was_removed};
use conclave_store::identity::QuarantineReason;
use conclave_topology::{Cause, HealthReport, Observation, Problem};

use crate::base::Base;
use crate::contacts::Contacts;
use crate::data_dir::Space;
use crate::errors;
use crate::local_reads::LocalReads;
use crate::peer::TonicTransport;
use crate::phase::Phase;
use crate::readiness::is_audit_failing;
use crate::running::Running;
use crate::topology::Topology;
use replication::ReplicationCheck;

/// Combines the phase, the replication and the node's resources into one report.
pub(crate) struct HealthCheck {
    pub(crate) replication: Arc<ReplicationCheck>,
    pub(crate) transport: Arc<TonicTransport>,
    /// The latest poll of the members, while this node is out of sync or misses its leader.
    observation: Mutex<Option<Observation>>,
    base: Arc<Base>,
    topology: Arc<Topology>,
    space: Arc<Space>,
    contacts: Arc<Contacts>,
    local_reads: Option<Arc<LocalReads>>,
}

impl HealthCheck {
    pub(crate) fn new(
        base: &Arc<Base>,
        topology: &Arc<Topology>,
        space: &Arc<Space>,
        transport: &Arc<TonicTransport>,
        contacts: &Arc<Contacts>,
        local_reads: Option<Arc<LocalReads>>,
    ) -> Arc<Self> {
        Arc::new(Self {
            replication: ReplicationCheck::new(base, transport, contacts),
            transport: transport.clone(),
            observation: Mutex::default(),
            base: base.clone(),
            topology: topology.clone(),
            space: space.clone(),
            contacts: contacts.clone(),
            local_reads,
        })
    }

    pub(crate) fn spawn(self: &Arc<Self>) {
        self.replication.spawn();
        self.base
            .spawn_periodic("diagnosis", self, INTERVAL, (), |this, ()| Box::pin(this.observe()));
        self.base.spawn_periodic("health", self, INTERVAL, Vec::new(), |this, logged| {
            Box::pin(async move { this.publish(logged) })
        });
    }

    /// This node's problems at this moment. It does not block.
    pub(crate) fn report(&self) -> HealthReport {
        let mut problems = match self.base.check_not_initializing() {
            Ok(()) => self.problems_in(&self.base.phase()),
            Err(error) => vec![Cause::STARTING.with_message(error.message)],
        };
        problems.extend(self.topology.split_causes().into_iter().map(Problem::from));
        let failure = self.base.process_check.failure();
        problems.extend(failure.map(|why| Cause::NO_CHILD_PROCESSES.with_message(why)));
        self.with_links(HealthReport::new(problems, self.contacts.reached()))
    }

    /// Names the cause in the error of a request that got no response from a leader.
    pub(crate) fn explain(&self, running: &Running, mut error: Error) -> Error {
        if matches!(
            error.code,
            ErrorCode::NoLeader | ErrorCode::Unavailable | ErrorCode::OutcomeUnknown
        ) && let Some(cause) = self.replication.cause_of_failure(running)
        {
            let message = self.describe_replication(cause, running);
            error.message = match error.code {
                ErrorCode::OutcomeUnknown => format!("{}; {message}", error.message),
                _ => format!("nothing was executed: {message}"),
            };
        }
        error
    }

    fn problems_in(&self, phase: &Phase) -> Vec<Problem> {
        vec![match phase {
            Phase::Sealed(running) => return self.problems_of_member(running, None),
            Phase::Unsealed(running, core) => return self.problems_of_member(running, Some(core)),
            Phase::Uninitialized => Cause::UNINITIALIZED.into(),
            Phase::Starting(store) => {
                Cause::STARTING.with_message(errors::starting(&store.promotion).message)
            }
            Phase::Quarantined(quarantine) => {
                let is_fenced = quarantine.reason == QuarantineReason::Fenced;
                let cause = if is_fenced { Cause::REMOVED } else { Cause::QUARANTINED };
                cause.with_message(quarantine.message.clone())
            }
            Phase::Halted(_) => Cause::HALTED.with_message(errors::halted().message),
        }]
    }

    fn problems_of_member(&self, running: &Running, core: Option<&Core>) -> Vec<Problem> {
        let status = running.raft.status();
        if running.is_half_initialized() {
            return vec![Cause::UNINITIALIZED.into()];
        } else if was_removed(running.state.applied().membership.as_ref(), running.node_id) {
            return vec![Cause::REMOVED.into()];
        } else if status.quarantined {
            return vec![Cause::QUARANTINED.into()];
        }
        let mut problems = Vec::from_iter(self.replication_problem(running));
        if self.base.is_tiebreaker() {
            problems.push(Cause::TIEBREAKER.with_message(errors::tiebreaker().message));
        } else if core.is_none() {
            problems.push(Cause::SEALED.into());
        }
        let mut faults = Vec::from_iter(self.space.is_full().then_some(Cause::DISK_FULL));
        faults.extend(core.is_some_and(is_audit_failing).then_some(Cause::AUDIT_FAILING));
        faults.extend(running.raft.has_slow_disk().then_some(Cause::DISK_SLOW));
        if let Some(core) = core {
            problems.extend(self.refusals(core, &status, &faults));
            let has_lost_writes = conclave_lost_writes::is_unacknowledged(core.kernel());
            problems.extend(has_lost_writes.unwrap_or(false).then(|| Cause::LOST_WRITES.into()));
            if self.topology.join_secret_unseals()
                && self.topology.tiebreaker_has_join_secret(&status)
            {
                problems.push(Cause::TIEBREAKER_EXPOSED.into());
            }
        }
        problems.extend(faults.into_iter().map(|cause| self.describe_fault(cause)));
        let missing = self.topology.missing_plugins(running.node_id).count();
        if core.is_some() && missing > 0 {
            problems.push(Cause::MISSING_PLUGINS.with_message(format!(
                "this node cannot run {missing} of the registered plugins; see its log"
            )));
        }
        problems
    }

    fn describe_replication(&self, cause: Cause, running: &Running) -> &'static str {
        if cause == Cause::NO_LEADER
            && self.observation().is_some_and(|it| it.diagnose().has_leader())
        {
            return "no leader replicates to this node, although the cluster has one; check that it \
                    can connect to this node's cluster port";
        }
        describe(cause, is_only_voter(running))
    }

    fn describe_fault(&self, cause: Cause) -> Problem {
        if cause != Cause::DISK_FULL {
            return cause.into();
        }
        let missing_mib = self.space.missing_bytes().div_ceil(1 << 20).max(1);
        cause.with_message(format!("{} (it needs {missing_mib} MiB more)", cause.message))
    }

    fn replication_problem(&self, running: &Running) -> Option<Problem> {
        let cause = self.replication.unready_cause(running);
        if let Some(local) = self.local_reads.as_ref().filter(|it| it.bridges_outage(running)) {
            return (cause.is_some() || local.is_cut_off(running)).then(|| Cause::CUT_OFF.into());
        }
        let is_isolated = self.is_isolated(running);
        let cause = cause.or(is_isolated.then_some(Cause::NO_LEADER));
        // A transfer that is left over does not count once the node has caught up.
        let mut problem: Problem = cause.map(|cause| match running.raft.snapshot_progress() {
            Some(progress) => Cause::RECEIVING_SNAPSHOT.with_message(progress.to_string()),
            None => cause.with_message(self.describe_replication(cause, running).to_owned()),
        })?;
        problem.refuses_writes &= is_isolated || !self.replication.can_forward(running);
        Some(problem)
    }

    /// The requests that fail because of this node's `faults` and the leader's. A follower forwards
    /// all writes, and the linearizable reads that it cannot audit.
    fn refusals(&self, core: &Core, status: &RaftStatus, faults: &[Cause]) -> Vec<Problem> {
        let leader = status.leader_id.and_then(|id| self.topology.health(id)).unwrap_or_default();
        let leader_has =
            |cause| if status.is_leader { faults.contains(&cause) } else { leader.has(cause) };
        let mut problems = Vec::new();
        let is_on_its_own = self.local_reads.is_some()
            || [Cause::AUDIT_FAILING, Cause::SEALED].into_iter().any(leader_has);
        if faults.contains(&Cause::AUDIT_FAILING) && is_on_its_own && !has_audit_filter(core) {
            problems.push(Cause::READS_REFUSED.into());
        }
        if let Some((_, why)) = WRITE_BLOCKERS.iter().find(|(cause, _)| leader_has(*cause)) {
            problems.push(Cause::WRITES_REFUSED.with_message(format!("writes are refused: {why}")));
        }
        problems
    }

    /// Sets the gauges, and logs the report if its causes differ from those last `logged`.
    fn publish(&self, logged: &mut Vec<String>) {
        let (report, number) = (self.report(), |flag| f64::from(u8::from(flag)));
        metrics::gauge!("conclave_node_ready").set(number(report.is_ready()));
        metrics::gauge!("conclave_node_writes_refused").set(number(report.refuses_writes()));
        metrics::gauge!("conclave_peer_relayed_links").set(report.relayed.len() as f64);
        for cause in Cause::ALL {
            metrics::gauge!("conclave_node_problem", "cause" => cause.name)
                .set(number(report.has(*cause)));
        }
        let causes = report.causes();
        if causes != *logged {
            tracing::info!(ready = report.is_ready(), ?causes, "this node's health changed");
            *logged = causes;
        }
    }
}

/// The message of a replication problem. A single voter has no peers for an operator to check.
fn describe(cause: Cause, is_only_voter: bool) -> &'static str {
    match is_only_voter && [Cause::NO_LEADER, Cause::NO_QUORUM].contains(&cause) {
        true => "this node is the only voter, and has not established its leadership yet",
        false => cause.message,
    }
}

fn is_only_voter(running: &Running) -> bool {
    let voters = running.raft.status().members.into_iter().filter(|view| view.voter);
    voters.map(|view| view.member.node_id).eq([running.node_id])
}

/// With filters, a failing device may block only some requests, so clients must keep the node.
fn has_audit_filter(core: &Core) -> bool {
    let enabled = core.kernel().audit_devices.newest();
    enabled.is_some_and(|it| it.audit.devices().any(|device| device.options().filter.is_some()))
}

/// The problems of a leader that stop the writes of the whole cluster.
const WRITE_BLOCKERS: [(Cause, &str); 3] = [
    (Cause::SEALED, "the leader is sealed"),
    (Cause::AUDIT_FAILING, "the leader cannot audit them"),
    (Cause::DISK_FULL, "the leader is out of disk space for new data"),
];
const INTERVAL: Duration = Duration::from_millis(200);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_node_with_other_voters_advises_checking_a_majority() {
        assert!(describe(Cause::NO_LEADER, false).contains("majority"));
        assert!(!describe(Cause::NO_LEADER, true).contains("majority"));
    }
}
