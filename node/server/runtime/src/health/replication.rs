//! Checks that this node shares the state of a quorum, and can call its leader.
//!
//! Load balancers send requests to a ready node, and a rolling restart proceeds to the next one.
//! **A node is ready only if the quorum can rely on it.** A leader needs a quorum. A follower needs
//! all of these:
//!
//! 1. A leader sends it entries or heartbeats.
//! 2. It has applied a read index that a quorum confirmed recently.
//! 3. It is a voter in every applied configuration, or a read replica.
//! 4. As a voter, it has connected to the other voters, without which it cannot replace the leader.
//!
//! The first two outlast an election, unless `links.rs` finds that none can help. The last must hold
//! only once, or the restart of one follower would take the others out of service. None depends on
//! another node being ready, so a whole cluster can start at once.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use conclave_proto::v1;
use conclave_proto::v1::read_index_reply::Outcome;
use conclave_raft::{PeerError, PeerTransport, RaftStatus, Target};
use conclave_topology::Cause;

use crate::base::Base;
use crate::contacts::Contacts;
use crate::peer::TonicTransport;
use crate::running::Running;

/// Follows this node's replication, also while it is sealed.
pub(crate) struct ReplicationCheck {
    base: Arc<Base>,
    transport: Arc<TonicTransport>,
    contacts: Arc<Contacts>,
    history: Mutex<History>,
}

/// Times are monotonic.
#[derive(Default)]
struct History {
    /// The last term in which this node led a quorum, and when it last did.
    led: Option<(u64, Duration)>,
    /// When this node last applied a confirmed read index.
    caught_up_at: Option<Duration>,
    /// When it requested that index.
    confirmed_at: Option<Duration>,
    has_connected: bool,
    /// Whether the latest call to a leader returned a read index.
    has_read_index: bool,
    outage: Option<Outage>,
    /// Since when this node has had a leader, but no cluster time.
    timeless_since: Option<Duration>,
}

/// A run of failed calls to the leader of one term.
#[derive(Clone, Copy)]
struct Outage {
    term: u64,
    first_at: Duration,
    last_at: Duration,
}

impl ReplicationCheck {
    pub(crate) fn new(
        base: &Arc<Base>,
        transport: &Arc<TonicTransport>,
        contacts: &Arc<Contacts>,
    ) -> Arc<Self> {
        Arc::new(Self {
            base: base.clone(),
            transport: transport.clone(),
            contacts: contacts.clone(),
            history: Mutex::default(),
        })
    }

    pub(crate) fn spawn(self: &Arc<Self>) {
        self.base.spawn_periodic("replication check", self, INTERVAL, (), |this, ()| {
            Box::pin(this.run_round())
        });
    }

    /// Why the quorum cannot rely on this node, if it cannot.
    pub(crate) fn unready_cause(&self, running: &Running) -> Option<Cause> {
        let status = running.raft.status();
        if let Some(cause) = self.problem(running, &status) {
            return Some(cause);
        }
        if status.is_leader {
            self.history().has_connected = true;
            return None;
        }
        let (own, membership) = (running.node_id, running.applied_membership());
        match membership.members.iter().find(|member| member.node_id == own) {
            None => return Some(Cause::CATCHING_UP),
            Some(member) if !member.voter_wanted => return None,
            Some(_) => {}
        }
        if !membership.configs.iter().all(|config| config.node_ids.contains(&own)) {
            return Some(Cause::LEARNER);
        }
        let voters = status.members.iter().filter(|view| view.voter);
        let voters: Vec<_> = voters.map(|view| view.member.node_id).collect();
        let is_connected = |leader| self.contacts.is_connected(own, leader, &voters);
        let is_connected = status.leader_id.is_some_and(is_connected);
        let mut history = self.history();
        history.has_connected |= is_connected;
        (!history.has_connected).then_some(Cause::CONNECTING)
    }

    /// Why this node does not share the state of a quorum, if it does not.
    pub(crate) fn problem(&self, running: &Running, status: &RaftStatus) -> Option<Cause> {
        let (last_append, now) = (running.raft.last_append(), self.now());
        self.history().check(status, last_append, now, self.election())
    }

    /// Whether a leader with a quorum responds to this node, even if it cannot call back.
    pub(super) fn can_forward(&self, running: &Running) -> bool {
        running.remote_leader().is_some() && self.history().has_read_index
    }

    /// Why requests fail although a majority of the voters is running, if this node can tell.
    pub(super) fn cause_of_failure(&self, running: &Running) -> Option<Cause> {
        let (status, reached) = (running.raft.status(), self.contacts.reached());
        if self.history().one_way_outage(status.term, running.raft.last_append()).is_some() {
            return Some(Cause::LEADER_UNREACHABLE);
        }
        let voters = status.members.iter().filter(|view| view.voter).map(|it| it.member.node_id);
        let live = voters.clone().filter(|id| *id == running.node_id || reached.contains(id));
        let has_majority = live.count() * 2 > voters.count();
        let cause = self.problem(running, &status).filter(|_| has_majority)?;
        [Cause::NO_LEADER, Cause::NO_CLUSTER_TIME].contains(&cause).then_some(cause)
    }

    /// An upper bound of the age of this node's state. A leader with a quorum has 0.
    pub(super) fn state_age(&self, status: &RaftStatus) -> Option<Duration> {
        if status.is_leader && status.has_quorum {
            return Some(Duration::ZERO);
        }
        let history = self.history();
        // A leader notices the loss of its quorum late.
        let led_at = history.led.map(|(_, at)| at.saturating_sub(self.election()));
        Some(self.now().saturating_sub(history.confirmed_at.max(led_at)?))
    }

    /// This node's leader, unless a heartbeat or the next confirmation of its state is overdue. When a
    /// leader dies, every follower stops naming it before any [misses](Self::misses_leader) it.
    pub(super) fn confirmed_leader(&self, running: &Running, status: &RaftStatus) -> Option<u64> {
        let is_recent = self.state_age(status)? <= CATCH_UP_INTERVAL + self.election();
        status.leader_id.filter(|_| is_recent && self.silence(running) <= self.election() / 2)
    }

    /// Whether no leader has contacted this node for an election timeout.
    pub(super) fn misses_leader(&self, running: &Running) -> bool {
        self.silence(running) > self.election()
    }

    /// The time since this node last heard from a leader, or was one.
    fn silence(&self, running: &Running) -> Duration {
        if running.raft.status().is_leader {
            return Duration::ZERO;
        }
        let led_at = self.history().led.map(|(_, at)| at);
        running
            .raft
            .last_append()
            .max(led_at)
            .map_or(Duration::MAX, |at| self.now().saturating_sub(at))
    }

    async fn run_round(&self) {
        // The phase holds the keys, so it is not kept while waiting.
        let Some(running) = self.base.phase().running().cloned() else { return };
        self.check_cluster_time(&running).await;
        let caught_up_at = self.history().caught_up_at;
        if caught_up_at.is_some_and(|at| self.now() < at + CATCH_UP_INTERVAL) {
            return;
        }
        let (Some(leader), raft) = (running.remote_leader(), running.raft.clone()) else { return };
        let request = v1::ReadIndexRequest { from: running.node_id, term: raft.status().term };
        drop(running);
        let sent_at = self.now();
        // Not Raft's read barrier, which gives up on a follower that lags under load.
        let reply = self.transport.read_index(&leader, request);
        let reply = self
            .base
            .ports
            .within(self.election() * CALL_ELECTIONS, reply)
            .await
            .ok()
            .and_then(Result::ok);
        let responds = reply.is_some() || self.responds(&leader, request.from).await;
        self.history().record_call(request.term, responds, self.now());
        let outcome = reply.and_then(|reply| reply.outcome);
        self.history().has_read_index = matches!(outcome, Some(Outcome::Point(_)));
        let Some(Outcome::Point(point)) = outcome else { return };
        let limit = self.election() * LAG_ELECTIONS;
        if self.base.ports.within(limit, raft.wait_applied(point.index)).await.is_ok() {
            let mut history = self.history();
            (history.caught_up_at, history.confirmed_at) = (Some(self.now()), Some(sent_at));
        }
    }

    /// Makes a call that needs no quorum, so its failure is the fault of the link.
    async fn responds(&self, leader: &Target, from: u64) -> bool {
        let reply = self.transport.status(leader, v1::StatusRequest { from, ..Default::default() });
        let reply = self.base.ports.within(self.election() * CALL_ELECTIONS, reply).await;
        matches!(reply, Ok(Ok(_) | Err(PeerError::Refused { .. })))
    }

    async fn check_cluster_time(&self, running: &Running) {
        let request = v1::StatusRequest { from: running.node_id, ..Default::default() };
        let is_unknown = running.raft.on_status(request).await.is_ok_and(|own| own.cluster_ms == 0);
        let is_due = is_unknown && running.raft.status().has_quorum;
        let mut history = self.history();
        history.timeless_since = is_due.then(|| history.timeless_since.unwrap_or(self.now()));
    }

    /// The unit of the time limits. Short Raft timeouts do not shorten them.
    pub(super) fn election(&self) -> Duration {
        self.base.config.raft.election_timeout_max.max(ELECTION_MIN)
    }

    fn now(&self) -> Duration {
        self.base.ports.clock.monotonic()
    }

    fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().expect("no code panics while it holds this")
    }
}

impl History {
    fn check(
        &mut self,
        status: &RaftStatus,
        last_append: Option<Duration>,
        now: Duration,
        election: Duration,
    ) -> Option<Cause> {
        let is_overdue = |since| now.saturating_sub(since) > election * CLUSTER_TIME_ELECTIONS;
        let timeless =
            self.timeless_since.is_some_and(is_overdue).then_some(Cause::NO_CLUSTER_TIME);
        if status.is_leader && status.has_quorum {
            self.led = Some((status.term, now));
            return timeless;
        }
        // A leader that was just elected has not heard from a quorum yet, and counts as a follower.
        if status.is_leader && self.led.is_some_and(|(term, _)| term == status.term) {
            return Some(Cause::NO_QUORUM);
        }
        let led_at = self.led.map(|(_, at)| at);
        let is_recent = |at: Option<Duration>, elections| {
            at.max(led_at).is_some_and(|at| now.saturating_sub(at) <= election * elections)
        };
        if !is_recent(last_append, SILENCE_ELECTIONS) {
            return Some(Cause::NO_LEADER);
        }
        let is_behind = !is_recent(self.caught_up_at, 2 * LAG_ELECTIONS);
        match self.one_way_outage(status.term, last_append) {
            Some(lasted) if is_behind || lasted >= election * SILENCE_ELECTIONS => {
                Some(Cause::LEADER_UNREACHABLE)
            }
            _ => timeless.or(is_behind.then_some(Cause::CATCHING_UP)),
        }
    }

    fn record_call(&mut self, term: u64, responds: bool, now: Duration) {
        let first_at = self.outage.filter(|it| it.term == term).map_or(now, |it| it.first_at);
        self.outage = (!responds).then_some(Outage { term, first_at, last_at: now });
    }

    /// For how long calls have failed to a leader that still sends, unlike one that has died.
    fn one_way_outage(&self, term: u64, last_append: Option<Duration>) -> Option<Duration> {
        let Outage { first_at, last_at, .. } = self.outage.filter(|outage| outage.term == term)?;
        let sends = last_append? > first_at.max(last_at.saturating_sub(ELECTION_MIN));
        sends.then(|| last_at - first_at)
    }
}

const INTERVAL: Duration = Duration::from_millis(200);
const CATCH_UP_INTERVAL: Duration = Duration::from_secs(1);
/// The default of `election_timeout_ms_max`.
const ELECTION_MIN: Duration = Duration::from_millis(800);
/// Election timeouts without a message from a leader. An election with a split vote takes three.
const SILENCE_ELECTIONS: u32 = 5;
/// Election timeouts that applying a read index may take. The lag is measured in time, because a
/// busy follower is always some entries behind.
const LAG_ELECTIONS: u32 = 5;
/// Election timeouts that a call to the leader may take. A read waits as long for its read index.
const CALL_ELECTIONS: u32 = 2;
/// Election timeouts that a new leader may take to establish the cluster time.
const CLUSTER_TIME_ELECTIONS: u32 = 2;

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks with an election timeout of one second. All times are in seconds.
    fn check(
        history: &mut History,
        status: &RaftStatus,
        last_append: Option<u64>,
        now: u64,
    ) -> Option<Cause> {
        let seconds = Duration::from_secs;
        history.check(status, last_append.map(seconds), seconds(now), seconds(1))
    }

    fn status(term: u64, is_leader: bool, has_quorum: bool) -> RaftStatus {
        RaftStatus { term, is_leader, has_quorum, ..RaftStatus::default() }
    }

    #[test]
    fn a_follower_must_be_replicated_to_and_caught_up_but_outlasts_an_election() {
        let (follower, mut history) = (status(1, false, true), History::default());
        assert_eq!(check(&mut history, &follower, Some(100), 100), Some(Cause::CATCHING_UP));
        history.caught_up_at = Some(Duration::from_secs(100));
        assert_eq!(check(&mut history, &follower, None, 100), Some(Cause::NO_LEADER));
        for electing in [follower.clone(), status(2, false, false), status(2, true, false)] {
            assert_eq!(check(&mut history, &electing, Some(100), 105), None);
            assert_eq!(check(&mut history, &electing, Some(100), 106), Some(Cause::NO_LEADER));
        }
        assert_eq!(check(&mut history, &follower, Some(110), 110), None);
        assert_eq!(check(&mut history, &follower, Some(111), 111), Some(Cause::CATCHING_UP));
    }

    #[test]
    fn only_a_leader_that_still_sends_is_unreachable() {
        let (follower, seconds) = (status(1, false, true), Duration::from_secs);
        let mut history = History { caught_up_at: Some(seconds(100)), ..History::default() };
        history.record_call(1, false, seconds(101));
        assert_eq!(check(&mut history, &follower, Some(106), 106), None, "one failure");
        history.record_call(1, false, seconds(106));
        assert_eq!(check(&mut history, &follower, Some(106), 106), Some(Cause::LEADER_UNREACHABLE));
        assert_eq!(check(&mut history, &follower, Some(100), 106), Some(Cause::NO_LEADER));
        assert_eq!(check(&mut history, &status(2, false, true), Some(106), 106), None);
    }

    #[test]
    fn no_role_is_ready_without_the_cluster_time() {
        for status in [status(1, true, true), status(1, false, true)] {
            let mut history =
                History { timeless_since: Some(Duration::ZERO), ..History::default() };
            assert_eq!(check(&mut history, &status, Some(3), 3), Some(Cause::NO_CLUSTER_TIME));
        }
    }

    #[test]
    fn a_leader_outlasts_a_transfer_but_not_its_quorum() {
        let mut history = History::default();
        assert_eq!(check(&mut history, &status(1, true, true), None, 100), None);
        assert_eq!(check(&mut history, &status(1, true, false), None, 101), Some(Cause::NO_QUORUM));
        assert_eq!(check(&mut history, &status(2, false, false), None, 101), None);
        assert_eq!(
            check(&mut history, &status(2, false, false), None, 106),
            Some(Cause::NO_LEADER)
        );
    }
}
