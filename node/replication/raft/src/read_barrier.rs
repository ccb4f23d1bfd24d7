//! ReadIndex, single-flight.
//!
//! A read is linearizable once this node applied an index that some leader confirmed, by a round
//! of questions *begun after the read arrived*, to be at least the commit index. Confirming is
//! the expensive half and the same for everyone, so all reads that wait when a round starts share
//! it; a read that comes while a round is under way waits for the next one.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use conclave_ports::{Clock, Elapsed, Ports, yield_once};
use conclave_proto::v1;
use futures::future::{BoxFuture, Either, FutureExt, select};
use openraft::AsyncRuntime;
use openraft::LinearizerOption;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{LinearizableReadError, RaftError};
use tokio::sync::{mpsc, oneshot};

use crate::leadership::Leadership;
use crate::raft_metrics::{Leader, leader, leading_id};
use crate::types::{RaftOf, TypeConfig};
use crate::{ReadError, Target};

/// Reads that may wait for a round; more are told that none is available.
const READS_WAITING_MAX: usize = 65_536;

/// A round that so many reads share costs each too little to wait for more.
const READS_EXPECTED_MAX: usize = 8;

/// A confirmed read point, or why there is none.
pub(crate) type Round = Result<v1::ReadPoint, RoundError>;

/// Why a round yielded nothing. All but `Stopped` may pass by themselves.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum RoundError {
    /// The node that was asked does not lead.
    NotLeader,
    /// No quorum confirmed in time, or the leader could not be reached.
    Unavailable,
    /// Raft has ended.
    Stopped(String),
}

/// The reads that have joined no round yet.
pub(crate) type Waiting = mpsc::Receiver<oneshot::Sender<Round>>;

/// A queue of reads before a task that runs one round at a time.
#[derive(Clone)]
pub(crate) struct Rounds {
    queue: mpsc::Sender<oneshot::Sender<Round>>,
}

impl Rounds {
    pub(crate) fn new() -> (Self, Waiting) {
        let (queue, waiting) = mpsc::channel(READS_WAITING_MAX);
        (Self { queue }, waiting)
    }

    /// The outcome of the next round to start.
    pub(crate) async fn join(&self) -> Round {
        let (sender, receiver) = oneshot::channel();
        self.queue.try_send(sender).map_err(|_| RoundError::Unavailable)?;
        receiver.await.unwrap_or(Err(RoundError::Unavailable))
    }
}

/// Runs rounds while somebody waits, until the queue is closed.
///
/// A round lingers, for `linger` at most, until as many reads have come as there were when the last one ended:
/// who was answered then is likely to ask again. So a lone reader waits once, after others have left.
pub(crate) async fn run_rounds(
    mut waiting: Waiting,
    round: impl Fn() -> BoxFuture<'static, Round> + Send,
    clock: Arc<dyn Clock>,
    linger: Duration,
) {
    let mut expected = 0;
    while let Some(first) = waiting.recv().await {
        // Reads that arrive at the same moment share this round.
        yield_once().await;
        let mut joined = vec![first];
        while let Ok(next) = waiting.try_recv() {
            joined.push(next);
        }
        if joined.len() < expected && !linger.is_zero() {
            let gathering = async {
                while joined.len() < expected
                    && waiting.recv_many(&mut joined, READS_WAITING_MAX).await > 0
                {}
            };
            select(pin!(gathering), clock.sleep(linger)).await;
        }
        metrics::counter!("conclave_raft_read_barrier_rounds_total").increment(1);
        let outcome = round().await;
        expected = (joined.len() + waiting.len()).min(READS_EXPECTED_MAX);
        for reader in joined {
            // A reader that gave up no longer wants to know.
            drop(reader.send(outcome.clone()));
        }
    }
}

/// A round on the leader itself: a quorum confirms that it still leads. Where too few of those
/// answer who are asked first, Raft asks everybody by heartbeats, and knows what is wrong.
pub(crate) async fn leader_round<R: AsyncRuntime>(
    raft: RaftOf<R>,
    leadership: Arc<Leadership<R>>,
    round_max: Duration,
) -> Round {
    if let Some(point) = leadership.confirm().await {
        return Ok(point);
    }
    let Leadership { time, ports, .. } = &*leadership;
    let option = LinearizerOption::new(Some(Duration::ZERO), true).with_wait_timeout(round_max);
    // openraft bounds the wait by itself; the outer bound covers a core that is stuck.
    match ports.within(round_max * 2, raft.get_read_linearizer(option)).await {
        Ok(Ok(linearizer)) => {
            // Without a time no lifetime can be judged, so nothing may be read either.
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

/// What a round of this node, as reader, needs.
pub(crate) struct Reader<R: AsyncRuntime> {
    pub(crate) leadership: Arc<Leadership<R>>,
    /// Where rounds are run if this node leads.
    pub(crate) leading: Rounds,
    pub(crate) round_max: Duration,
}

impl<R: AsyncRuntime> Reader<R> {
    /// One question to whoever leads, given up as soon as somebody else does.
    pub(crate) async fn round(self: Arc<Self>) -> Round {
        let Leadership { node_id, metrics, .. } = &*self.leadership;
        let (asked, answer) = match leader::<R>(metrics, *node_id) {
            Leader::Myself => (*node_id, self.leading.join().boxed()),
            Leader::Peer(target) => (target.node_id, self.ask(target).boxed()),
            Leader::Unknown => return Err(RoundError::NotLeader),
        };
        match select(answer, pin!(self.deposed(asked))).await {
            Either::Left((round, _)) => round,
            Either::Right(((), _)) => Err(RoundError::NotLeader),
        }
    }

    async fn ask(&self, leader: Target) -> Round {
        let asked = self.leadership.question(&leader);
        match self.leadership.ports.within(self.round_max, asked).await {
            Ok(Ok(reply)) => self.accept(reply),
            Ok(Err(_)) | Err(Elapsed) => Err(RoundError::Unavailable),
        }
    }

    /// Completes once `leader_id` leads no more: its answer would come late or never.
    async fn deposed(&self, leader_id: u64) {
        let mut metrics = self.leadership.metrics.clone();
        // They change with every entry, so no more is looked at than must be.
        while leading_id::<R>(&metrics.borrow_watched()) == Some(leader_id)
            && metrics.changed().await.is_ok()
        {}
    }

    fn accept(&self, reply: v1::ReadIndexReply) -> Round {
        use v1::read_index_reply::Outcome;
        match reply.outcome {
            Some(Outcome::Point(point)) => {
                self.leadership.time.hear(point.leader_ms);
                Ok(point)
            }
            Some(Outcome::NotLeader(_)) => Err(RoundError::NotLeader),
            None => Err(RoundError::Unavailable),
        }
    }
}

/// Asks for rounds until one is confirmed. The caller bounds it.
pub(crate) async fn confirmed(
    rounds: &Rounds,
    ports: &Ports,
    pause: Duration,
) -> Result<v1::ReadPoint, ReadError> {
    loop {
        match rounds.join().await {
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
    use crate::test_clocks::Paused;

    /// For reads that come at these milliseconds: the number of each one's round, and when it is answered.
    async fn served(linger_ms: u64, round_ms: u64, arrivals_ms: &[u64]) -> Vec<(u64, u128)> {
        let (rounds, waiting) = Rounds::new();
        let (clock, count) = (Paused::new(), AtomicU64::new(0));
        let time = clock.clone();
        let round = move || {
            let index = count.fetch_add(1, Ordering::Relaxed);
            let answer = time.sleep(Duration::from_millis(round_ms));
            answer.map(move |()| Ok(v1::ReadPoint { index, leader_ms: 0 })).boxed()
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

    #[tokio::test(start_paused = true)]
    async fn without_lingering_a_round_begins_at_once() {
        assert_eq!(served(0, 0, &[0, 0, 10, 12]).await, [(0, 0), (0, 0), (1, 10), (2, 12)]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_round_lingers_until_as_many_have_come_as_shared_the_last() {
        assert_eq!(served(5, 0, &[0, 0, 10, 12]).await, [(0, 0), (0, 0), (1, 12), (1, 12)]);
    }

    #[tokio::test(start_paused = true)]
    async fn reads_that_come_during_a_round_are_not_served_by_it_and_count_for_the_next() {
        let served = served(5, 3, &[0, 1, 2, 5, 20, 21, 22]).await;
        assert_eq!(served, [(0, 3), (1, 8), (1, 8), (1, 8), (2, 25), (2, 25), (2, 25)]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_reader_that_is_left_alone_waits_once() {
        assert_eq!(served(5, 0, &[0, 0, 10, 20]).await[2..], [(1, 15), (2, 20)]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_round_lingers_for_no_crowd() {
        let arrivals = [vec![0; 3 * READS_EXPECTED_MAX], vec![10; READS_EXPECTED_MAX]].concat();
        assert_eq!(served(5, 0, &arrivals).await.last(), Some(&(1, 10)));
    }
}
