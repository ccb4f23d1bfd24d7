//! Forced promotion on a node. [`conclave_promotion`] has the protocol.
//!
//! [`Promoter`] runs on the survivors, and `ceremony.rs` is its API. [`Rejoiner`] runs on the nodes
//! that return later, and `lost_writes.rs` reports what only they had.

mod ceremony;
mod client_epoch;
mod lost_writes;
mod preview;
mod rejoiner;
mod split;

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use conclave_core::{Error, ErrorCode};
use conclave_promotion::Host;
use conclave_proto::v1;
use conclave_proto::v1::promotion_request::Step;
use conclave_raft::{Raft, RaftConfig, RaftParts};
use conclave_topology::Switchover;
use futures::future::BoxFuture;
use tokio::sync::{Mutex, oneshot};
use tonic::Status;

use crate::auditor::Auditor;
use crate::base::Base;
use crate::failure_streak::FailureStreak;
use crate::health::HealthCheck;
use crate::housekeeping::Housekeeper;
use crate::phase::Phase;
use crate::recovery::rehearsal_mark;
use crate::replica::Replica;
use crate::topology::Topology;
use crate::unseal::Unsealer;
use ceremony::Attempt;
use client_epoch::ClientEpoch;

pub(crate) use ceremony::seal_record as stored_seal_record;
pub(crate) use rejoiner::Rejoiner;

/// Collects the operators' shares, and stops and restarts Raft for the protocol.
pub(crate) struct Promoter {
    pub(crate) epoch: ClientEpoch,
    base: Arc<Base>,
    replica: Arc<Replica>,
    topology: Arc<Topology>,
    unsealer: Arc<Unsealer>,
    housekeeper: Arc<Housekeeper>,
    auditor: Arc<Auditor>,
    health: Arc<HealthCheck>,
    /// Held for a whole request, so that unauthenticated clients cause one survey at a time.
    attempt: Mutex<Attempt>,
}

impl Promoter {
    pub(crate) fn new(
        base: &Arc<Base>,
        replica: &Arc<Replica>,
        topology: &Arc<Topology>,
        unsealer: &Arc<Unsealer>,
        housekeeper: &Arc<Housekeeper>,
        auditor: &Arc<Auditor>,
        health: &Arc<HealthCheck>,
    ) -> Arc<Self> {
        Arc::new(Self {
            epoch: ClientEpoch::default(),
            base: base.clone(),
            replica: replica.clone(),
            topology: topology.clone(),
            unsealer: unsealer.clone(),
            housekeeper: housekeeper.clone(),
            auditor: auditor.clone(),
            health: health.clone(),
            attempt: Mutex::new(Attempt::new(&base.ports)),
        })
    }

    pub(crate) fn spawn(self: &Arc<Self>) {
        self.spawn_split_monitor();
        self.base.spawn_periodic("voter region", self, INTERVAL, None, |this, recorded| {
            Box::pin(async move {
                // The next round retries a failure.
                drop(this.record_voter_region(recorded).await);
            })
        });
        let failures = FailureStreak::default();
        self.base.spawn_periodic("promotion", self, INTERVAL, failures, |this, failures| {
            Box::pin(async move {
                if let Ok(mut attempt) = this.attempt.try_lock() {
                    attempt.expire(this.base.ports.clock.monotonic());
                }
                let Some(store) = this.base.phase().store().cloned() else { return };
                let resolved = store.promotion.resolve().await;
                failures.report("the forced promotion", &resolved.map_err(retried));
            })
        });
    }

    /// Serves an authenticated peer. The step runs in its own task, so that it outlives the call.
    pub(crate) async fn serve_peer(
        self: &Arc<Self>,
        request: v1::PromotionRequest,
    ) -> Result<v1::PromotionReply, Status> {
        if let Some(Step::LostWrites(envelope)) = &request.step {
            let stored = lost_writes::receive(&self.base, request.from, envelope).await;
            stored.map_err(|error| Status::unavailable(error.message))?;
            return Ok(v1::PromotionReply::default());
        }
        let store = self.base.phase().store().cloned();
        let store = store.ok_or_else(|| Status::unavailable("it is not an active member"))?;
        let (this, (sender, reply)) = (self.clone(), oneshot::channel());
        let step = async move { drop(sender.send(store.promotion.serve(&*this, request).await)) };
        self.base.ports.spawn.spawn("promotion step", Box::pin(step));
        let reply = reply.await.map_err(|_| Status::aborted("this node is stopping"))?;
        reply.map_err(|error| Status::failed_precondition(error.to_string()))
    }

    /// As the first leader after a promotion, records where the voters are, as a switchover does.
    /// If the chosen survivor is in another region, a switchover takes its vote.
    /// `recorded` is the term of the last promotion for which that is done.
    async fn record_voter_region(&self, recorded: &mut Option<u64>) -> Result<(), Error> {
        let Phase::Unsealed(running, _) = self.base.phase() else { return Ok(()) };
        let promotion = running.store.promotion.last_decided();
        let Some(promotion) = promotion.filter(|last| Some(last.term) != *recorded) else {
            return Ok(());
        };
        let membership = running.applied_membership();
        let first_voters = promotion.membership.unwrap_or_default().configs;
        if !running.raft.leads() || first_voters != membership.configs {
            return Ok(());
        }
        let record = self.topology.record()?;
        let votes = |id: u64| first_voters.iter().any(|set| set.node_ids.contains(&id));
        let voters = membership.members.iter().filter(|member| {
            votes(member.node_id) && !self.topology.labels(member.node_id).tiebreaker
        });
        let wanted = voters.clone().filter(|member| member.voter_wanted);
        let mut goal = Switchover::default();
        goal.voters = wanted.map(|member| member.node_id).collect();
        let regions = goal.voters.iter().map(|id| self.topology.labels(*id).region);
        let mut regions = BTreeSet::from_iter(regions);
        if let Some(region) = regions.pop_first().filter(|_| regions.is_empty()) {
            if goal.voters.len() < voters.count() && record.switchover.is_none() {
                goal.region = region;
                self.topology.update(|record| record.switchover = Some(goal.clone())).await?;
            } else if record.voter_region != region && record.switchover.is_none() {
                self.topology.update(|record| record.set_voter_region(&region)).await?;
            }
        }
        *recorded = Some(promotion.term);
        Ok(())
    }
}

impl Host for Promoter {
    fn raft(&self) -> Option<Raft> {
        self.base.phase().running().map(|running| running.raft.clone())
    }

    /// An unsealed node keeps its root key, and unseals itself when Raft starts again.
    fn suspend(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            let transition = self.base.lock_transition().await;
            let Some(running) = self.base.phase().running().cloned() else { return };
            if let Ok(core) = self.base.core() {
                self.unsealer.retain_root_key(Some(core.barrier().root_key()));
                self.unsealer.seal(&transition, running.clone(), "a forced promotion has begun");
            }
            self.base.set_phase(Phase::Starting(running.store.clone()));
            running.raft.shutdown().await;
            while running.raft.is_applying() {
                self.base.ports.clock.sleep(STOP_POLL).await;
            }
            self.housekeeper.spawn_handshake();
        })
    }

    fn remember_lost(&self, term: u64, lost: Vec<v1::Member>) -> io::Result<()> {
        self.replica.split.prepare(term, lost)
    }

    fn rehearsal_mark(&self) -> io::Result<v1::Command> {
        let phase = self.base.phase();
        let store = phase.store().ok_or_else(|| io::Error::other("it is not an active member"))?;
        rehearsal_mark(&store.state, self.base.ports.clock.wall_ms())
    }

    fn reconcile(&self, config: RaftConfig, parts: RaftParts) -> BoxFuture<'_, io::Result<()>> {
        conclave_raft::reconcile_storage(config, parts)
    }
}

/// A failure of background work, whose cause the log shows.
fn retried(error: impl std::fmt::Display) -> Error {
    Error::new(ErrorCode::Unavailable, format!("{error:#}"))
}

const INTERVAL: Duration = Duration::from_millis(100);
const STOP_POLL: Duration = Duration::from_millis(5);
