//! The read barrier: batches linearizable reads into ReadIndex rounds.
//!
//! A read is linearizable once this node has applied a *read index*, a committed log index that the
//! leader confirmed in a round that *started after the read arrived*. Confirmation is the expensive
//! step, so all reads that are waiting when a round starts share it. A read that arrives during a
//! round waits for the next one.
//!
//! A *read point* is the read index together with the *cluster time*, the leader's clock against
//! which reads check expiry.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use conclave_ports::{Clock, Elapsed, Ports};
use conclave_proto::v1;
use futures::future::{BoxFuture, Either, FutureExt, select};
use openraft::AsyncRuntime;
use openraft::LinearizerOption;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{LinearizableReadError, RaftError};
use tokio::sync::{mpsc, oneshot};

use crate::leadership::Leadership;
use crate::raft_metrics::{Leader, current_leader_id, leader};
use crate::types::{RaftOf, TypeConfig};
use crate::{ReadError, Target};

/// The maximum number of reads waiting for a round. More fail as unavailable.
const READS_WAITING_MAX: usize = 65_536;

/// A round waits for at most this many reads before it starts, because more would save little.
const READS_EXPECTED_MAX: usize = 8;

/// A round stops yielding to other tasks once it has this many reads.
const READS_COLLECTED_MAX: usize = 16;

/// The result of a ReadIndex round.
pub(crate) type Round = Result<v1::ReadPoint, RoundError>;

/// Why a ReadIndex round failed. All errors except `Stopped` can be temporary.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum RoundError {
    /// No leader is known, or the contacted node is no longer the leader.
    NotLeader,
    /// No quorum confirmed in time, or the leader was unreachable.
    Unavailable,
    /// Raft has stopped, for the given reason.
    Stopped(String),
}

/// The receiving side of a [`RoundQueue`]: reads that have not joined a round yet.
pub(crate) type QueuedReads = mpsc::Receiver<oneshot::Sender<Round>>;

/// A queue of reads, served by a task that runs one round at a time.
#[derive(Clone)]
pub(crate) struct RoundQueue {
    queue: mpsc::Sender<oneshot::Sender<Round>>,
}

impl RoundQueue {
    pub(crate) fn new() -> (Self, QueuedReads) {
        let (queue, waiting) = mpsc::channel(READS_WAITING_MAX);
        (Self { queue }, waiting)
    }

    /// Waits for the result of the next round to start.
    pub(crate) async fn join(&self) -> Round {
        let (sender, receiver) = oneshot::channel();
        self.queue.try_send(sender).map_err(|_| RoundError::Unavailable)?;
        receiver.await.unwrap_or(Err(RoundError::Unavailable))
    }
}

/// Runs one round at a time for the queued reads, until the queue is closed.
///
/// A round waits up to `linger` for as many reads as were pending when the previous round ended,
/// because those clients are likely to read again. A single remaining client is therefore delayed
/// only once.
pub(crate) async fn run_rounds(
    mut waiting: QueuedReads,
    round: impl Fn() -> BoxFuture<'static, Round> + Send,
    clock: Arc<dyn Clock>,
    linger: Duration,
) {
    let rounds = metrics::counter!("conclave_raft_read_barrier_rounds_total");
    let mut expected = 0;
    while let Some(first) = waiting.recv().await {
        let mut joined = collect(first, &mut waiting).await;
        if joined.len() < expected && !linger.is_zero() {
            let gathering = async {
                while joined.len() < expected
                    && waiting.recv_many(&mut joined, READS_WAITING_MAX).await > 0
                {}
            };
            select(pin!(gathering), clock.sleep(linger)).await;
        }
        rounds.increment(1);
        let outcome = round().await;
        expected = (joined.len() + waiting.len()).min(READS_EXPECTED_MAX);
        for reader in joined {
            // Sending fails only if the reader has stopped waiting.
            drop(reader.send(outcome.clone()));
        }
    }
}

/// Yields for as long as that brings more reads, so that requests that have already reached the node
/// share a round. tokio runs the ready tasks and polls the sockets meanwhile, but never sleeps.
async fn collect(
    first: oneshot::Sender<Round>,
    waiting: &mut QueuedReads,
) -> Vec<oneshot::Sender<Round>> {
    let mut joined = vec![first];
    loop {
        tokio::task::yield_now().await;
        let before = joined.len();
        joined.extend(std::iter::from_fn(|| waiting.try_recv().ok()));
        if joined.len() == before || joined.len() >= READS_COLLECTED_MAX {
            return joined;
        }
    }
}

/// Runs a round on the leader, in which a quorum confirms its leadership.
///
/// It first contacts the fewest voters possible. If they do not confirm, it falls back to
/// openraft's ReadIndex, which sends heartbeats to all voters and reports the cause of a failure.
pub(crate) async fn leader_round<R: AsyncRuntime>(
    raft: RaftOf<R>,
    leadership: Arc<Leadership<R>>,
    round_timeout: Duration,
) -> Round {
    if let Some(point) = leadership.confirm().await {
        return Ok(point);
    }
    let Leadership { time, ports, .. } = &*leadership;
    let option = LinearizerOption::new(Some(Duration::ZERO), true).with_wait_timeout(round_timeout);
    // openraft enforces `round_timeout` itself. The outer timeout covers a stuck core task.
    match ports.within(round_timeout * 2, raft.get_read_linearizer(option)).await {
        Ok(Ok(linearizer)) => {
            // Reads need the cluster time to check expiry, so without it there is no read point.
            let leader_ms = time.now().ok_or(RoundError::Unavailable)?;
            Ok(v1::ReadPoint { index: linearizer.read_log_id().index(), leader_ms })
        }
        Ok(Err(error)) => Err(refusal::<R>(error)),
        Err(Elapsed) => Err(RoundError::Unavailable),
    }
}

fn refusal<R: AsyncRuntime>(
    error: RaftError<TypeConfig<R>, LinearizableReadError<TypeConfig<R>>>,
) -> RoundError {
    match error {
        RaftError::APIError(LinearizableReadError::ForwardToLeader(_)) => RoundError::NotLeader,
        RaftError::APIError(LinearizableReadError::QuorumNotEnough(_)) => RoundError::Unavailable,
        RaftError::Fatal(fatal) => RoundError::Stopped(fatal.to_string()),
    }
}

/// Obtains read points for this node's own reads, from whichever node is the leader.
pub(crate) struct Reader<R: AsyncRuntime> {
    pub(crate) leadership: Arc<Leadership<R>>,
    /// The queue for leadership confirmations, used while this node is the leader.
    pub(crate) leader_queue: RoundQueue,
    pub(crate) round_timeout: Duration,
}

impl<R: AsyncRuntime> Reader<R> {
    /// Requests a read point from the current leader. Fails as soon as the leader changes.
    pub(crate) async fn round(self: Arc<Self>) -> Round {
        let Leadership { node_id, metrics, .. } = &*self.leadership;
        let (leader_id, response) = match leader::<R>(metrics, *node_id) {
            Leader::Myself => (*node_id, self.leader_queue.join().boxed()),
            Leader::Peer(target) => (target.node_id, self.request_from(target).boxed()),
            Leader::Unknown => return Err(RoundError::NotLeader),
        };
        match select(response, pin!(self.deposed(leader_id))).await {
            Either::Left((round, _)) => round,
            Either::Right(((), _)) => Err(RoundError::NotLeader),
        }
    }

    async fn request_from(&self, leader: Target) -> Round {
        let response = self.leadership.request_read_index(&leader);
        match self.leadership.ports.within(self.round_timeout, response).await {
            Ok(Ok(reply)) => self.accept(reply),
            Ok(Err(_)) | Err(Elapsed) => Err(RoundError::Unavailable),
        }
    }

    /// Waits until `leader_id` is no longer the leader, after which its response is unlikely.
    async fn deposed(&self, leader_id: u64) {
        let mut metrics = self.leadership.metrics.clone();
        // The metrics change with every entry, so this check must stay cheap.
        while current_leader_id::<R>(&metrics.borrow_watched()) == Some(leader_id)
            && metrics.changed().await.is_ok()
        {}
    }

    fn accept(&self, reply: v1::ReadIndexReply) -> Round {
        use v1::read_index_reply::Outcome;
        match reply.outcome {
            Some(Outcome::Point(point)) => {
                self.leadership.time.observe(point.leader_ms);
                Ok(point)
            }
            Some(Outcome::NotLeader(_)) => Err(RoundError::NotLeader),
            None => Err(RoundError::Unavailable),
        }
    }
}

/// Joins rounds until one succeeds or Raft stops. `rounds` selects the queue for each attempt. The
/// caller must apply a timeout.
pub(crate) async fn confirmed<'a>(
    rounds: impl Fn() -> &'a RoundQueue,
    ports: &Ports,
    pause: Duration,
) -> Result<v1::ReadPoint, ReadError> {
    loop {
        match rounds().join().await {
            Ok(point) => return Ok(point),
            Err(RoundError::Stopped(why)) => return Err(ReadError::Stopped(why)),
            Err(RoundError::NotLeader | RoundError::Unavailable) => ports.clock.sleep(pause).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use futures::future::join_all;

    use super::*;
    use crate::test_clocks::PausedClock;

    /// Simulates reads that arrive at `arrivals_ms`. Returns each read's round number and
    /// completion time.
    async fn served(linger_ms: u64, round_ms: u64, arrivals_ms: &[u64]) -> Vec<(u64, u128)> {
        let (rounds, waiting) = RoundQueue::new();
        let (clock, count) = (PausedClock::new(), AtomicU64::new(0));
        let time = clock.clone();
        let round = move || {
            let index = count.fetch_add(1, Ordering::Relaxed);
            let response = time.sleep(Duration::from_millis(round_ms));
            response.map(move |()| Ok(v1::ReadPoint { index, leader_ms: 0 })).boxed()
        };
        let running = run_rounds(waiting, round, clock.clone(), Duration::from_millis(linger_ms));
        let reads = join_all(arrivals_ms.iter().map(async |ms| {
            clock.sleep(Duration::from_millis(*ms)).await;
            (rounds.join().await.expect("a point").index, clock.monotonic().as_millis())
        }));
        let Either::Left((served, _)) = select(reads, pin!(running)).await else {
            panic!("the rounds ended before their queue");
        };
        served
    }

    #[test]
    fn a_round_collects_reads_until_none_arrives_or_it_has_enough() {
        for (arrivals, collected) in [(0, 1), (5, 6), (100, READS_COLLECTED_MAX)] {
            let (rounds, mut waiting) = RoundQueue::new();
            let mut collecting = pin!(collect(oneshot::channel().0, &mut waiting));
            let joined = (0..=arrivals + 1).find_map(|yields| {
                if (1..=arrivals).contains(&yields) {
                    assert_eq!(rounds.join().now_or_never(), None);
                }
                collecting.as_mut().now_or_never()
            });
            assert_eq!(joined.map(|joined| joined.len()), Some(collected));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn without_lingering_a_round_begins_at_once() {
        assert_eq!(served(0, 0, &[0, 0, 10, 12]).await, [(0, 0), (0, 0), (1, 10), (2, 12)]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_round_lingers_for_as_many_reads_as_the_previous_round_had() {
        assert_eq!(served(5, 0, &[0, 0, 10, 12]).await, [(0, 0), (0, 0), (1, 12), (1, 12)]);
    }

    #[tokio::test(start_paused = true)]
    async fn reads_that_arrive_during_a_round_join_the_next_round() {
        let served = served(5, 3, &[0, 1, 2, 5, 20, 21, 22]).await;
        assert_eq!(served, [(0, 3), (1, 8), (1, 8), (1, 8), (2, 25), (2, 25), (2, 25)]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_lone_reader_lingers_only_once() {
        assert_eq!(served(5, 0, &[0, 0, 10, 20]).await[2..], [(1, 15), (2, 20)]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_round_stops_lingering_at_the_batch_limit() {
        let arrivals = [vec![0; 3 * READS_EXPECTED_MAX], vec![10; READS_EXPECTED_MAX]].concat();
        assert_eq!(served(5, 0, &arrivals).await.last(), Some(&(1, 10)));
    }
}
