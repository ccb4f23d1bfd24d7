//! The node's status, as `sys/seal-status`, `sys/health` and `sys/leader` report it.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};

use conclave_barrier::SealRecord;
use conclave_gateway::{NodeStatus, Readiness};
use conclave_mount::format_time;
use conclave_raft::{RaftStatus, was_removed};
use conclave_seal::share_recipient;
use conclave_store::identity::QuarantineReason;
use conclave_topology::{Cause, HealthReport};

use crate::base::Base;
use crate::health::HealthCheck;
use crate::init::Initializer;
use crate::join::Joiner;
use crate::phase::Phase;
use crate::running::{Running, applied_seal_record};
use crate::seal_migration::SealMigrator;
use crate::topology::Topology;
use crate::unseal::Unsealer;

/// Collects the status from the phase and the services.
pub(crate) struct StatusReporter {
    base: Arc<Base>,
    topology: Arc<Topology>,
    health: Arc<HealthCheck>,
    unsealer: Arc<Unsealer>,
    joiner: Arc<Joiner>,
    migrator: Arc<SealMigrator>,
    initializer: Arc<Initializer>,
    /// While this node is the leader: the Raft term, and the Unix time in milliseconds at which its
    /// leadership was first observed.
    leadership: Mutex<Option<(u64, u64)>>,
    /// The last term in which it led.
    won_term: AtomicU64,
    /// The seal record in the snapshot and log of a starting node.
    pub(crate) stored_seal: OnceLock<SealRecord>,
}

impl StatusReporter {
    pub(crate) fn new(
        base: &Arc<Base>,
        topology: &Arc<Topology>,
        health: &Arc<HealthCheck>,
        unsealer: &Arc<Unsealer>,
        joiner: &Arc<Joiner>,
        migrator: &Arc<SealMigrator>,
        initializer: &Arc<Initializer>,
    ) -> Arc<Self> {
        Arc::new(Self {
            base: base.clone(),
            topology: topology.clone(),
            health: health.clone(),
            unsealer: unsealer.clone(),
            joiner: joiner.clone(),
            migrator: migrator.clone(),
            initializer: initializer.clone(),
            leadership: Mutex::default(),
            won_term: AtomicU64::default(),
            stored_seal: OnceLock::new(),
        })
    }

    pub(crate) fn report(&self) -> NodeStatus {
        self.report_readiness().0
    }

    pub(crate) fn report_readiness(&self) -> (NodeStatus, Readiness) {
        let (status, health) = (self.describe(), self.health.report());
        let mut readiness =
            Readiness::new(health.is_ready(), health.refuses_writes(), health.causes());
        let mut obstacles = health.problems.iter().filter(|problem| problem.unready);
        readiness.lacks_only_audit =
            !readiness.ready && obstacles.all(|problem| problem.is(Cause::READS_REFUSED));
        readiness.state_age_ms =
            self.base.phase().running().and_then(|it| self.health.state_age_ms(it));
        (NodeStatus { reason: self.reason(&health), ..status }, readiness)
    }

    /// Other fields show that the node is sealed or uninitialized, so only a failing seal is named.
    fn reason(&self, health: &HealthReport) -> String {
        let messages = health.problems.iter().map(|problem| {
            if problem.is(Cause::UNINITIALIZED)
                && let Some(refusal) = self.initializer.blocked_by.load_full()
            {
                String::clone(&refusal)
            } else if problem.is(Cause::SEALED) || problem.is(Cause::UNINITIALIZED) {
                let refusal = self.base.check_may_hold_keys().err();
                refusal.map_or_else(|| self.unsealer.auto_unseal_failure(), |error| error.message)
            } else if problem.is(Cause::STARTING)
                && self.base.phase().store().is_some_and(|it| self.unsealer.may_serve_cut_off(it))
            {
                format!("{}; {CUT_OFF_ADVICE}", problem.message)
            } else {
                problem.message.clone()
            }
        });
        Vec::from_iter(messages.filter(|message| !message.is_empty())).join("; ")
    }

    fn describe(&self) -> NodeStatus {
        let mut status = NodeStatus {
            sealed: true,
            seal_type: self.base.config.seal.name().to_owned(),
            cluster_name: self.base.config.cluster_name.clone(),
            node_name: self.base.node_name().to_owned(),
            ..NodeStatus::default()
        };
        let phase = self.base.phase();
        if self.base.check_not_initializing().is_err() {
            return status;
        }
        match &phase {
            Phase::Uninitialized => self.describe_pending_join(&mut status),
            Phase::Starting(store) => {
                describe_identity(store.cluster_id, store.node_id, &mut status);
                status.applied_index = store.state.applied_id().map_or(0, |id| id.index);
                if let Some(record) =
                    applied_seal_record(store).or_else(|| self.stored_seal.get().cloned())
                {
                    describe_seal(record, &mut status);
                }
                self.describe_unseal_attempt(&mut status);
            }
            Phase::Quarantined(quarantine) => {
                describe_identity(quarantine.cluster_id, quarantine.node_id, &mut status);
                if let Some(record) = quarantine.seal.as_ref().or(self.stored_seal.get()) {
                    describe_seal(record.clone(), &mut status);
                }
                status.quarantined = true;
                status.removed = quarantine.reason == QuarantineReason::Fenced;
            }
            Phase::Halted(halted) => {
                describe_identity(halted.cluster_id, halted.node_id, &mut status);
            }
            Phase::Sealed(running) | Phase::Unsealed(running, _) => {
                self.describe_running(running, &mut status);
            }
        }
        status.sealed = !phase.is_unsealed();
        status
    }

    /// Returns the Unix time in milliseconds at which this node became leader; `None` on a
    /// follower or without a quorum. A periodic task calls this every second too.
    pub(crate) fn observe_leadership(&self, raft: &RaftStatus) -> Option<u64> {
        let mut known = self.leadership.lock().expect("no code panics while it holds this");
        let before = known.filter(|(term, _)| *term == raft.term);
        let clock = &self.base.ports.clock;
        let leads = raft.is_leader && raft.has_quorum;
        let current = leads.then(|| before.unwrap_or((raft.term, clock.wall_ms())));
        if current != *known {
            if let Some((_, since_ms)) = *known {
                let seconds = clock.wall_ms().saturating_sub(since_ms) as f64 / 1000.0;
                metrics::histogram!("conclave_raft_leadership_seconds").record(seconds);
            }
            let has_won = leads && self.won_term.swap(raft.term, Ordering::Relaxed) != raft.term;
            metrics::counter!("conclave_raft_elections_won_total").increment(has_won.into());
        }
        *known = current;
        known.map(|(_, since_ms)| since_ms)
    }

    /// Reports a node that waits for key shares to join a cluster as a sealed member of that
    /// cluster.
    fn describe_pending_join(&self, status: &mut NodeStatus) {
        let Some(record) = self.joiner.pending_record() else { return };
        describe_identity(record.cluster_id, 0, status);
        describe_seal(record, status);
        self.describe_unseal_attempt(status);
    }

    fn describe_running(&self, running: &Running, status: &mut NodeStatus) {
        let raft = running.raft.status();
        describe_identity(running.cluster_id, running.node_id, status);
        status.initialized = !running.is_half_initialized();
        status.term = raft.term;
        status.committed_index = raft.committed_index;
        status.applied_index = raft.applied_index;
        status.quarantined = raft.quarantined;
        status.removed = was_removed(running.state.applied().membership.as_ref(), running.node_id);
        status.has_quorum = raft.has_quorum;
        status.leads_since = self.observe_leadership(&raft).map(format_time).unwrap_or_default();
        let members = raft.members.iter().map(|view| &view.member);
        let serving = members.filter(|member| !self.topology.labels(member.node_id).tiebreaker);
        status.member_api_addrs = serving.map(|member| member.api_addr.clone()).collect();
        let leader = raft.members.iter().find(|view| Some(view.member.node_id) == raft.leader_id);
        if let Some(leader) = leader {
            status.leader_id = leader.member.node_id;
            status.leader_api_addr = leader.member.api_addr.clone();
            status.leader_cluster_addr = leader.member.cluster_addr.clone();
        }
        if let Ok(record) = running.seal_record() {
            status.seal_migration =
                !self.base.is_tiebreaker() && self.migrator.reports_migration(&record);
            describe_seal(record, status);
        }
        self.describe_unseal_attempt(status);
    }

    fn describe_unseal_attempt(&self, status: &mut NodeStatus) {
        let progress = self.unsealer.progress();
        (status.progress, status.nonce) = (progress.given, progress.nonce);
    }
}

fn describe_identity(cluster_id: [u8; 16], node_id: u64, status: &mut NodeStatus) {
    status.initialized = true;
    status.cluster_id = uuid::Uuid::from_bytes(cluster_id).hyphenated().to_string();
    status.node_id = node_id;
}

fn describe_seal(record: SealRecord, status: &mut NodeStatus) {
    if let Some(recipient) = share_recipient(&record) {
        (status.shares, status.threshold) = (recipient.shares, recipient.threshold);
    }
    status.cluster_name = record.cluster_name;
}

const CUT_OFF_ADVICE: &str =
    "if it is cut off, `conclave operator unseal` lets it serve local reads from its old state";
