//! One member's part in promotions. This file has a survivor's steps, `survey.rs` those of the node
//! that the operator contacts, and `decision.rs` those of the chosen node.

mod decision;
mod removal;
mod survey;

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use conclave_proto::v1;
use conclave_proto::v1::epoch_change::Cause;
use conclave_proto::v1::promotion_request::Step;
use conclave_raft::{PeerError, Quarantined, RaftConfig, RaftParts, StartupHandshake};
use conclave_store::identity::{IdentityError, IdentityStore};
use futures::future::{BoxFuture, try_join};
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use tokio::sync::{Mutex, watch};

use crate::entries::from_peer;
use crate::host::{Host, PromotionError, RESPONSE_WAIT_MAX, Transport, lists, members, target};
use crate::lineage::Lineage;
use crate::position::{first_id, index, read_position};
use crate::split::NodeView;

/// Runs the protocol on a member's open storage, whether or not Raft is running.
pub struct Participant {
    config: RaftConfig,
    parts: RaftParts,
    identities: IdentityStore,
    transport: Arc<dyn Transport>,
    /// The pending and decided promotions. A change is published only after it is on disk.
    history: watch::Sender<v1::PromotionHistory>,
    /// Held while `history` changes, and for the whole of a promotion that this node decides.
    lock: Mutex<()>,
    /// Whether a promotion stopped Raft in this process, and none has been decided since.
    was_running: AtomicBool,
}

impl Participant {
    /// Creates a participant, and loads its pending and decided promotions from disk.
    ///
    /// # Errors
    /// The promotions file cannot be read or is corrupt.
    pub fn open(
        config: RaftConfig,
        parts: RaftParts,
        identities: IdentityStore,
        transport: Arc<dyn Transport>,
    ) -> Result<Self, IdentityError> {
        let history = watch::Sender::new(identities.promotions()?);
        let (lock, was_running) = (Mutex::new(()), AtomicBool::new(false));
        Ok(Self { config, parts, identities, transport, history, lock, was_running })
    }

    /// Whether a promotion's outcome is unknown. **Raft must not start meanwhile.**
    #[must_use]
    pub fn is_pending(&self) -> bool {
        !self.history.borrow().pending.is_empty()
    }

    /// Returns the last decided promotion in which this node was a survivor.
    #[must_use]
    pub fn last_decided(&self) -> Option<v1::PromotionRecord> {
        self.history.borrow().decided.last().cloned()
    }

    /// Returns the configuration with which Raft must start. It names the last promotion, so that
    /// Raft rejects messages from the cluster that was replaced.
    #[must_use]
    pub fn raft_config(&self) -> RaftConfig {
        let promoted = self.last_decided().map(|record| first_id(&record));
        RaftConfig { recovery: promoted.or(self.config.recovery), ..self.config.clone() }
    }

    /// Waits until Raft may start: no promotion is pending, and the start-up handshake has passed.
    /// An aborted promotion does not repeat the handshake.
    ///
    /// # Errors
    /// [`StartupHandshake::run`], [`Self::check_not_replaced`] or [`Self::check_not_removed`] found
    /// that this node must be quarantined.
    pub async fn handshake(&self, handshake: &StartupHandshake) -> Result<(), Quarantined> {
        let mut changes = self.history.subscribe();
        loop {
            // This cannot fail, because `self` owns the sender.
            let _ = changes.wait_for(|history| history.pending.is_empty()).await;
            let position = self.stored_position().unwrap_or_default();
            if self.last_decided().is_some_and(|last| !decision::is_in(&last, &position)) {
                // The disk still names the lost voters. Peers also detect a rollback while Raft runs.
                return self.check_not_removed().await;
            }
            if self.was_running.load(Ordering::Acquire) {
                // The promotion was aborted. The disk was checked before, and the quorum is lost.
                return Ok(());
            }
            // The old voters would otherwise pass the handshake among themselves.
            let v1::Membership { configs, mut members } = position.membership.unwrap_or_default();
            members.retain(|it| !configs.iter().all(|set| set.node_ids.contains(&it.node_id)));
            tokio::select! {
                biased;
                _ = changes.changed() => {}
                passed = try_join(self.check_not_replaced(members), handshake.run()) => {
                    return passed.map(drop);
                }
            }
        }
    }

    /// Returns this node's [`Lineage`], which detects promotions that excluded it.
    #[must_use]
    pub fn lineage(&self) -> Lineage {
        let applied = self.last_recovery().and_then(|change| change.log_id);
        let recovery = applied.into_iter().chain(self.config.recovery).max_by_key(|id| id.term);
        let ids = [self.parts.log.state().last, recovery];
        Lineage::new(self.config.node_id, ids, self.history.borrow().clone())
    }

    /// Returns the latest promotion or quorum recovery that this node has applied.
    #[must_use]
    pub fn last_recovery(&self) -> Option<v1::EpochChange> {
        let state = Some(&self.parts.state).filter(|state| state.time_and_epoch().1 > 1)?;
        state.epochs().ok()?.into_iter().rfind(|change| change.cause() == Cause::Recovered)
    }

    /// Describes this node to its [`SplitMonitor`](crate::SplitMonitor), except for its labels.
    #[must_use]
    pub fn view(&self) -> NodeView {
        let applied = self.parts.state.applied().membership.unwrap_or_default();
        let lineage = self.lineage();
        let is_current = applied.log_id.map(|id| id.term) >= lineage.origin.map(|id| id.term);
        let members = applied.membership.filter(|_| is_current).unwrap_or_default().members;
        NodeView { lineage, members, ..NodeView::default() }
    }

    /// Implements [`SplitHost::high_water_mark`](crate::SplitHost::high_water_mark).
    #[must_use]
    pub fn high_water_mark(&self, node_id: u64) -> Option<v1::LogId> {
        self.parts.seen.get(node_id)?.durable
    }

    /// Polls `peers` for a promotion that excluded this node. The future keeps no file open.
    ///
    /// A peer that this node's own promotion has lost cannot fence it, even if that promotion
    /// happens during the poll. The peer's cluster is a rival, and an operator decides between them.
    ///
    /// # Errors
    /// A peer reports that the cluster was promoted without this node. The caller must stop Raft
    /// and record the quarantine.
    pub fn check_not_replaced(
        &self,
        mut peers: Vec<v1::Member>,
    ) -> BoxFuture<'static, Result<(), Quarantined>> {
        let (lineage, transport) = (self.lineage(), self.transport.clone());
        let history = self.history.subscribe();
        let is_lost = move |peer: &v1::Member| {
            history.borrow().decided.last().is_some_and(|own| own.lost.contains(&peer.node_id))
        };
        peers.retain(|peer| !is_lost(peer));
        Box::pin(async move {
            let successor = lineage.find_successor(&*transport, &peers).await;
            let successor = successor.filter(|_| !peers.iter().any(is_lost));
            successor.map_or(Ok(()), |successor| Err(successor.quarantine()))
        })
    }

    /// Serves a peer's request. **The transport must have authenticated the peer as
    /// `request.from`, and the future must not be cancelled.**
    ///
    /// # Errors
    /// The request is malformed, another promotion has overtaken it, or its step failed.
    pub async fn serve(
        &self,
        host: &dyn Host,
        request: v1::PromotionRequest,
    ) -> Result<v1::PromotionReply, PromotionError> {
        let position = match request.step {
            Some(Step::Poll(_)) => None,
            Some(Step::Survey(_)) => Some(self.position(host)?),
            Some(Step::Lead(proposal)) => {
                self.lead(host, from_peer(proposal, self.config.node_id)).await.map(|()| None)?
            }
            Some(Step::Prepare(record)) => {
                let record = from_peer(record, request.from);
                if record.chosen != request.from {
                    return Err(PromotionError::Malformed);
                }
                // Two chosen nodes that prepare each other must not wait for each other.
                let lock = self.parts.ports.within(RESPONSE_WAIT_MAX, self.lock.lock()).await;
                let _lock = lock.map_err(|_| PromotionError::Overtaken)?;
                Some(self.prepare(host, record).await?)
            }
            _ => return Err(PromotionError::Malformed),
        };
        let history = self.history.borrow().clone();
        let applied_term = self.parts.state.applied_id().map_or(0, |id| id.term);
        let established = history.decided.last().is_some_and(|last| last.term <= applied_term);
        Ok(v1::PromotionReply { position, history: Some(history), established })
    }

    /// Tries to learn the outcome of the newest pending promotion. Call it periodically.
    ///
    /// # Errors
    /// The disk failed. The promotion stays pending.
    pub async fn resolve(&self) -> io::Result<()> {
        let Some(record) = self.history.borrow().pending.last().cloned() else { return Ok(()) };
        let is_own = record.chosen == self.config.node_id;
        let outcome = if is_own { None } else { self.poll_outcome(&record).await };
        let _lock = self.lock.lock().await;
        if !self.history.borrow().pending.contains(&record) {
            return Ok(());
        }
        match outcome {
            Some(Outcome::Decided) => self.adopt(record).await,
            Some(Outcome::Aborted) => self.abort(record.term),
            None if is_own => self.finish_interrupted(record).await,
            None => Ok(()),
        }
    }

    /// Reads this node's position from storage. The leader and the time of the last contact are
    /// left unset, because only a running Raft knows them.
    ///
    /// # Errors
    /// The log cannot be read or has a gap; see [`read_position`].
    pub fn stored_position(&self) -> io::Result<v1::ReplicaPosition> {
        let snapshot = self.parts.snapshots.unverified_behind(&self.parts.state);
        let snapshot = snapshot.or_else(|| self.parts.snapshots.latest().ok().flatten());
        let header = snapshot.map(|reader| reader.header().clone());
        let mut position = read_position(&self.parts.log, &self.parts.state, header)?;
        position.term = position.term.max(self.highest_term());
        Ok(position)
    }

    fn position(&self, host: &dyn Host) -> io::Result<v1::ReplicaPosition> {
        let mut position = self.stored_position()?;
        let Some(raft) = host.raft() else { return Ok(position) };
        let (status, now) = (raft.status(), self.parts.ports.clock.monotonic());
        let silence = raft.last_append().map(|at| now.saturating_sub(at));
        let silence = silence.filter(|_| !status.is_leader);
        let is_led = silence.is_some_and(|time| time < self.config.election_timeout_max);
        if is_led || (status.is_leader && status.has_quorum) {
            position.leader = status.leader_id.unwrap_or(0);
        }
        position.last_contact_ms = silence.and_then(|time| time.as_millis().try_into().ok());
        Ok(position)
    }

    /// Stores a promotion as pending, stops Raft, and returns the final position.
    async fn prepare(
        &self,
        host: &dyn Host,
        record: v1::PromotionRecord,
    ) -> Result<v1::ReplicaPosition, PromotionError> {
        let before = self.position(host)?;
        let is_valid = lists(&record.membership, self.config.node_id)
            && lists(&record.membership, record.chosen)
            && record.term.max(index(record.fork).unwrap_or(0)) < NUMBER_MAX;
        if !is_valid {
            return Err(PromotionError::Malformed);
        }
        if record.term <= before.term {
            return Err(PromotionError::Overtaken);
        }
        let mut lost = members(&before.membership).to_vec();
        lost.retain(|member| record.lost.contains(&member.node_id));
        host.remember_lost(record.term, lost)?;
        tracing::warn!(term = record.term, "Raft stops for a forced promotion");
        self.store(|history| history.pending.push(record))?;
        self.was_running.fetch_or(host.raft().is_some(), Ordering::AcqRel);
        host.suspend().await;
        Ok(v1::ReplicaPosition { leader: before.leader, ..self.stored_position()? })
    }

    /// Polls the other survivors for a promotion's outcome, and returns `None` while it is unknown.
    /// Any survivor can report a decision, but only the chosen node can report an abort.
    async fn poll_outcome(&self, record: &v1::PromotionRecord) -> Option<Outcome> {
        let mut polls = FuturesUnordered::new();
        for member in self.others(&record.membership) {
            let is_chosen = member.node_id == record.chosen;
            let poll = self.send(&member, Step::Poll(v1::Blank {}), RESPONSE_WAIT_MAX);
            polls.push(poll.map(move |reply| (is_chosen, reply)));
        }
        while let Some((is_chosen, reply)) = polls.next().await {
            let Some(history) = reply.ok().and_then(|reply| reply.history) else { continue };
            if history.decided.contains(record) {
                return Some(Outcome::Decided);
            }
            if is_chosen {
                return (!history.pending.contains(record)).then_some(Outcome::Aborted);
            }
        }
        None
    }

    fn abort(&self, term: u64) -> io::Result<()> {
        tracing::warn!(term, "the forced promotion was aborted");
        self.store(|history| history.pending.retain(|pending| pending.term != term))
    }

    /// Durably changes the history. The caller holds `lock`.
    fn store(&self, change: impl FnOnce(&mut v1::PromotionHistory)) -> io::Result<()> {
        let mut history = self.history.borrow().clone();
        change(&mut history);
        history.decided.drain(..history.decided.len().saturating_sub(DECIDED_MAX));
        self.identities.save_promotions(&history)?;
        self.history.send_replace(history);
        Ok(())
    }

    fn highest_term(&self) -> u64 {
        let history = self.history.borrow();
        history.pending.iter().chain(&history.decided).map(|it| it.term).max().unwrap_or(0)
    }

    fn others(&self, membership: &Option<v1::Membership>) -> Vec<v1::Member> {
        let all = members(membership).iter();
        all.filter(|member| member.node_id != self.config.node_id).cloned().collect()
    }

    fn send(
        &self,
        member: &v1::Member,
        step: Step,
        limit: Duration,
    ) -> BoxFuture<'static, Result<v1::PromotionReply, PeerError>> {
        let request = v1::PromotionRequest { from: self.config.node_id, step: Some(step) };
        self.transport.send(&target(member), request, limit)
    }
}

enum Outcome {
    Decided,
    Aborted,
}

/// The maximum number of decided promotions that a node stores. Excluded nodes poll for them to
/// learn that they were replaced.
const DECIDED_MAX: usize = 8;
/// A peer's term or index at or above this is invalid.
const NUMBER_MAX: u64 = 1 << 53;
