//! Tracks the age of this node's state, so that it can serve reads without a read barrier.
//!
//! A background task sends ReadIndex requests to the leader. Once this node has applied the index
//! of a response, it has every write that was acknowledged before the request was sent. The *age* is
//! the time since then, on this node's own clock.
//!
//! Heartbeats would not do: a link can deliver them late, and a deposed leader still sends them. A
//! ReadIndex response needs a quorum, and a delay only makes the age larger.

mod freshness;
mod own_writes;

use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use bytes::Bytes;
use conclave_barrier::ledger::ReadPoint;
use conclave_core::{Error, ErrorCode, Request};
use conclave_proto::v1;
use conclave_raft::PeerTransport;
use futures::future::select;
use tokio::sync::{Notify, watch};

use crate::base::Base;
use crate::data_dir::MemberStore;
use crate::peer::TonicTransport;
use crate::running::Running;
use freshness::{Confirmation, Demand, Freshness, Moment};
use own_writes::OwnWrites;

pub(crate) use freshness::Admission;

/// Exists only on a node with a `local_reads` block.
pub(crate) struct LocalReads {
    base: Arc<Base>,
    transport: Arc<TonicTransport>,
    /// The pause between ReadIndex requests while no client waits for one.
    interval: Duration,
    tracked: watch::Sender<Tracked>,
    confirmation_wanted: Notify,
    own_writes: Mutex<OwnWrites>,
}

struct Tracked {
    /// The Raft node that `freshness` describes.
    running: Weak<Running>,
    /// Its store, and the term of its last promotion. With either, its history may change.
    history: (Weak<MemberStore>, Option<u64>),
    freshness: Freshness,
}

impl LocalReads {
    pub(crate) fn new(base: &Arc<Base>, transport: &Arc<TonicTransport>) -> Option<Arc<Self>> {
        let limits = base.config.local_reads?;
        let freshness = Freshness::new(limits.max_staleness, limits.outage_allowance);
        let tracked = Tracked { running: Weak::new(), history: (Weak::new(), None), freshness };
        Some(Arc::new(Self {
            base: base.clone(),
            transport: transport.clone(),
            interval: (limits.max_staleness / 8).min(INTERVAL_MAX),
            tracked: watch::Sender::new(tracked),
            confirmation_wanted: Notify::new(),
            own_writes: Mutex::default(),
        }))
    }

    pub(crate) fn spawn(self: &Arc<Self>) {
        self.base.spawn_periodic("local reads", self, Duration::ZERO, (), |this, ()| {
            Box::pin(async move {
                let ports = &this.base.ports;
                if this.run_round().await {
                    let _ = ports.within(this.interval, this.confirmation_wanted.notified()).await;
                } else {
                    ports.clock.sleep(RETRY_PAUSE).await;
                }
            })
        });
    }

    /// Decides how to serve a request, and waits for the leader if this node's state will not do.
    /// `has_failed` is whether the request has already failed on stale state.
    pub(crate) async fn admit(
        &self,
        running: &Running,
        request: &Request,
        revision_min: u64,
        has_failed: bool,
    ) -> Admission {
        let written = request.token.as_ref().map(|token| self.own_writes().revision_of(token));
        let revision_min = revision_min.max(written.unwrap_or(0));
        let (arrived, mut changes) = (self.now().monotonic, self.tracked.subscribe());
        let decided = async {
            loop {
                let has_own_writes = revision_min == 0 || applied(running) >= revision_min;
                let demand = Demand { arrived, has_own_writes, has_failed };
                let Some(freshness) = self.freshness(running) else { return Admission::Linearize };
                if let Some(admission) = freshness.admit(demand, self.now()) {
                    return admission;
                }
                self.confirmation_wanted.notify_one();
                if has_own_writes {
                    // This cannot fail, because `self` owns the sender.
                    let _ = changes.changed().await;
                } else {
                    select(pin!(changes.changed()), running.raft.wait_applied(revision_min)).await;
                }
            }
        };
        self.base.ports.within(request.time_limit, decided).await.unwrap_or(Admission::Linearize)
    }

    /// Delays the response to a forwarded request until this node has applied its revision, so that
    /// every later read here sees it. If that takes long, only reads with the same token wait on.
    pub(crate) async fn await_own_write(
        &self,
        running: &Running,
        request: &Request,
        revision: u64,
    ) {
        let applied = running.raft.wait_applied(revision);
        if self.base.ports.within(APPLY_WAIT_MAX, applied).await.is_err()
            && let Some(token) = &request.token
        {
            self.own_writes().record(token, revision);
        }
    }

    /// Whether no leader with a quorum has responded for longer than an election takes.
    pub(crate) fn is_cut_off(&self, running: &Running) -> bool {
        self.freshness(running).is_some_and(|freshness| freshness.is_cut_off())
    }

    /// An upper bound of the state's age, if one is known.
    pub(crate) fn age(&self, running: &Running) -> Option<Duration> {
        self.freshness(running)?.age(self.now())
    }

    /// Whether this node is a read replica that serves through an outage, so that load balancers
    /// must keep it. A voter does not count: its readiness means that the quorum can rely on it.
    pub(crate) fn bridges_outage(&self, running: &Running) -> bool {
        let is_replica =
            |member: &v1::Member| member.node_id == running.node_id && !member.voter_wanted;
        self.freshness(running).is_some_and(|freshness| freshness.bridges_outage(self.now()))
            && running.applied_membership().members.iter().any(is_replica)
    }

    /// Starts the outage allowance of a restarted node, with the key holders' consent. The age of
    /// its state counts from the last entry that it applied.
    pub(crate) fn restart_allowance(&self, running: &Arc<Running>) {
        self.track(running);
        let point =
            ReadPoint { revision: applied(running), leader_ms: running.state.applied().stamped_ms };
        self.tracked.send_modify(|tracked| tracked.freshness.restart_allowance(point, self.now()));
    }

    /// Requests one confirmation, and returns whether the leader responded.
    async fn run_round(&self) -> bool {
        // The phase holds the keys, so it is not kept while waiting.
        let Some(running) = self.base.phase().running().cloned() else { return false };
        if self.freshness(&running).is_none() {
            self.track(&running);
        }
        let (ports, sent) = (&self.base.ports, self.now());
        let timeout = self.base.config.raft.election_timeout_max.max(TIMEOUT_MIN);
        let confirming = async {
            let point = ports.within(timeout, self.read_index(&running)).await.ok().flatten()?;
            let _ = ports.within(timeout, running.raft.wait_applied(point.index)).await;
            Some(ReadPoint { revision: point.index, leader_ms: point.leader_ms })
        };
        // A store cannot be reopened while this task holds it.
        let closed = self.base.wait_for_phase(|phase| phase.running().is_none());
        let point = tokio::select! {
            point = confirming => point,
            () = closed => return false,
        };
        let (revision, now, was_cut_off) =
            (applied(&running), self.now(), self.is_cut_off(&running));
        self.own_writes().forget_up_to(revision);
        let awaits_relay = point.is_none() && self.awaits_relay(&running);
        let patience = if awaits_relay { Duration::MAX } else { timeout * PATIENCE_TIMEOUTS };
        self.tracked.send_modify(|Tracked { freshness, .. }| match point {
            Some(point) => freshness.confirm(Confirmation { sent, point }, revision),
            None => freshness.fail(sent.monotonic, now, patience),
        });
        self.report(was_cut_off);
        point.is_some()
    }

    /// Whether another member reaches the leader, so that the outage allowance must not apply.
    fn awaits_relay(&self, running: &Running) -> bool {
        let Some(leader) = running.remote_leader() else { return false };
        if self.freshness(running).is_some_and(|freshness| freshness.is_connected()) {
            self.transport.check_path(&leader);
        }
        self.transport.is_rerouting(leader.node_id)
    }

    /// Follows a Raft node that has just started. The age stays known only after an aborted
    /// promotion, which restarts Raft on the same history.
    fn track(&self, running: &Arc<Running>) {
        let store = Arc::downgrade(&running.store);
        let promotion = running.store.promotion.last_decided().map(|last| last.term);
        self.tracked.send_modify(|tracked| {
            tracked.running = Arc::downgrade(running);
            if !tracked.history.0.ptr_eq(&store) || tracked.history.1 != promotion {
                tracked.history = (store, promotion);
                tracked.freshness.reset();
                *self.own_writes() = OwnWrites::default();
            }
        });
    }

    async fn read_index(&self, running: &Running) -> Option<v1::ReadPoint> {
        if running.raft.leads() {
            return running.raft.read_barrier().await.ok();
        }
        // Not Raft's read barrier, whose rounds time out on a slow link. Term 0 never counts
        // towards the leader's quorum, so the leader confirms itself with the voters.
        let request = v1::ReadIndexRequest { from: running.node_id, term: 0 };
        let reply = self.transport.read_index(&running.remote_leader()?, request);
        match reply.await.ok()?.outcome? {
            v1::read_index_reply::Outcome::Point(point) => Some(point),
            v1::read_index_reply::Outcome::NotLeader(_) => None,
        }
    }

    fn report(&self, was_cut_off: bool) {
        let freshness = self.tracked.borrow().freshness;
        let age_s = freshness.age(self.now()).map_or(-1.0, |age| age.as_secs_f64());
        metrics::gauge!("conclave_local_state_age_seconds").set(age_s);
        metrics::gauge!("conclave_local_reads_cut_off").set(u8::from(freshness.is_cut_off()));
        match (was_cut_off, freshness.is_cut_off()) {
            (false, true) => tracing::warn!("cut off from the leader; `outage_allowance` applies"),
            (true, false) => tracing::info!("the leader responds again; `max_staleness` applies"),
            _ => {}
        }
    }

    fn freshness(&self, running: &Running) -> Option<Freshness> {
        let tracked = self.tracked.borrow();
        std::ptr::eq(tracked.running.as_ptr(), running).then_some(tracked.freshness)
    }

    fn now(&self) -> Moment {
        let clock = &self.base.ports.clock;
        Moment { monotonic: clock.monotonic(), wall_ms: clock.wall_ms() }
    }

    fn own_writes(&self) -> MutexGuard<'_, OwnWrites> {
        self.own_writes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The error of a node that is cut off. Clients recognize its data.
pub(crate) fn refusal(reason: &str) -> Error {
    let message = format!(
        "this node is cut off from the leader, and {reason}; nothing was executed: use another node"
    );
    let data = Some(Bytes::from_static(br#"{"cut_off":true}"#));
    Error { data, ..Error::new(ErrorCode::Unavailable, message) }
}

fn applied(running: &Running) -> u64 {
    running.state.applied_id().map_or(0, |id| id.index)
}

const INTERVAL_MAX: Duration = Duration::from_millis(100);
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// The default of `election_timeout_ms_max`. Shorter Raft timeouts do not make a link any faster.
const TIMEOUT_MIN: Duration = Duration::from_millis(800);
/// Election timeouts for which requests must fail before the node counts as cut off.
const PATIENCE_TIMEOUTS: u32 = 2;
const APPLY_WAIT_MAX: Duration = Duration::from_millis(250);
