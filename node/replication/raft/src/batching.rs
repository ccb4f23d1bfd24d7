//! Group commit: decides when queued proposals become a batch.
//!
//! A batch has a fixed cost of several commands: one sync on every node and one round trip to each
//! follower. While one batch is in flight, the next therefore accumulates. It then *lingers* for
//! the callers of the finished batch, which are likely to write again. Otherwise concurrent writers
//! split into about three groups that each pay the fixed cost.
//!
//! A lone writer never waits, and a slow batch does not hold up the next.

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use conclave_ports::{Clock, yield_once};
use futures::future::{Either, select};
use tokio::sync::{mpsc, oneshot};

/// The maximum number of commands in a batch.
const COMMANDS_MAX: usize = 1024;
/// The size at which a batch takes no more commands.
const BYTES_MAX: usize = 4 * 1024 * 1024;
/// How long a batch waits for the previous one. Busy nodes that share a machine need several
/// milliseconds per batch, and benefit most from large ones.
const IN_FLIGHT_WAIT_MAX: Duration = Duration::from_millis(5);
/// A batch lingers for no longer than the previous one took, and never for longer than this.
pub(crate) const LINGER_MAX: Duration = Duration::from_millis(5);
/// A batch lingers for at most this many commands, because more would save little.
const COMMANDS_EXPECTED_MAX: usize = 64;

/// Takes commands from a queue in batches.
pub(crate) struct Batcher<T> {
    queue: mpsc::Receiver<T>,
    /// Commands that have left the queue, oldest first.
    received: VecDeque<T>,
    bytes_of: fn(&T) -> usize,
    previous: Option<Submitted>,
    clock: Arc<dyn Clock>,
}

struct Submitted {
    commands: usize,
    at: Duration,
    finished_at: oneshot::Receiver<Duration>,
}

/// Holds back the next batch until it is finished or dropped.
pub(crate) struct InFlight {
    finished_at: oneshot::Sender<Duration>,
    clock: Arc<dyn Clock>,
}

impl InFlight {
    /// Reports that all callers have their results.
    pub(crate) fn finish(self) {
        // Sending fails only if the next batch has stopped waiting.
        let _ = self.finished_at.send(self.clock.monotonic());
    }
}

impl<T> Batcher<T> {
    pub(crate) fn new(
        queue: mpsc::Receiver<T>,
        bytes_of: fn(&T) -> usize,
        clock: Arc<dyn Clock>,
    ) -> Self {
        Self { queue, received: VecDeque::new(), bytes_of, previous: None, clock }
    }

    /// Waits until the next batch is due. `None` once the queue is closed and empty.
    pub(crate) async fn next(&mut self) -> Option<(Vec<T>, InFlight)> {
        if self.received.is_empty() {
            self.received.push_back(self.queue.recv().await?);
        }
        if let Some(previous) = self.previous.take() {
            self.wait_after(previous).await;
        }
        // Yield, so that tasks that are about to propose join this batch.
        yield_once().await;
        let batch = self.take_batch();
        let (sender, finished_at) = oneshot::channel();
        let at = self.clock.monotonic();
        self.previous = Some(Submitted { commands: batch.len(), at, finished_at });
        Some((batch, InFlight { finished_at: sender, clock: self.clock.clone() }))
    }

    /// Waits for the previous batch to finish, and then lingers.
    async fn wait_after(&mut self, previous: Submitted) {
        let finishing = select(previous.finished_at, self.clock.sleep(IN_FLIGHT_WAIT_MAX));
        let Either::Left((Ok(finished_at), _)) = finishing.await else { return };
        let deadline = finished_at + finished_at.saturating_sub(previous.at).min(LINGER_MAX);
        let Some(remaining) = deadline.checked_sub(self.clock.monotonic()) else { return };
        // Leave out the slowest quarter. Their requests use the CPU while the batch is synced.
        let writers = previous.commands + self.received.len() + self.queue.len();
        let expected = (writers * 3 / 4).min(COMMANDS_EXPECTED_MAX);
        let timeout = self.clock.sleep(remaining);
        select(pin!(self.receive(expected)), timeout).await;
    }

    async fn receive(&mut self, commands: usize) {
        while self.received.len() < commands
            && let Some(command) = self.queue.recv().await
        {
            self.received.push_back(command);
        }
    }

    fn take_batch(&mut self) -> Vec<T> {
        let (mut batch, mut bytes) = (Vec::new(), 0);
        while batch.len() < COMMANDS_MAX
            && bytes < BYTES_MAX
            && let Some(command) = self.received.pop_front().or_else(|| self.queue.try_recv().ok())
        {
            bytes += (self.bytes_of)(&command);
            batch.push(command);
        }
        batch
    }
}

#[cfg(test)]
mod tests {
    use futures::future::{join, join_all};
    use futures::stream::{StreamExt, unfold};

    use super::*;
    use crate::test_clocks::PausedClock;

    /// Returns the size and start time of each batch, if commands of `bytes` arrive at
    /// `arrivals_ms` and a batch takes `batch_ms`.
    async fn batches(batch_ms: u64, bytes: usize, arrivals_ms: &[u64]) -> Vec<(usize, u128)> {
        let (sender, queue) = mpsc::channel(arrivals_ms.len());
        let clock = &PausedClock::new();
        let proposing = async move {
            join_all(arrivals_ms.iter().map(async |ms| {
                clock.sleep(Duration::from_millis(*ms)).await;
                sender.try_send(bytes).expect("the queue has room");
            }))
            .await;
            // A closed queue would end the lingering.
            clock.sleep(Duration::from_secs(1)).await;
        };
        let batcher = Batcher::new(queue, |bytes: &usize| *bytes, clock.clone());
        let due = unfold(batcher, async |mut batcher| Some((batcher.next().await?, batcher)));
        let committing = due.map(async |(batch, in_flight)| {
            let started_ms = clock.monotonic().as_millis();
            clock.sleep(Duration::from_millis(batch_ms)).await;
            in_flight.finish();
            (batch.len(), started_ms)
        });
        join(proposing, committing.buffered(arrivals_ms.len()).collect()).await.1
    }

    #[tokio::test(start_paused = true)]
    async fn a_lone_writer_never_waits() {
        assert_eq!(batches(3, 1, &[0, 4, 8]).await, [(1, 0), (1, 4), (1, 8)]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_batch_lingers_for_three_quarters_of_the_writers() {
        assert_eq!(batches(4, 1, &[0, 0, 0, 1, 5, 6]).await, [(3, 0), (3, 6)]);
    }

    #[tokio::test(start_paused = true)]
    async fn lingering_takes_no_longer_than_the_previous_batch_or_the_limit() {
        assert_eq!(batches(2, 1, &[0, 0, 0, 1]).await, [(3, 0), (1, 4)]);
        assert_eq!(batches(60, 1, &[0, 0, 0, 61]).await, [(3, 0), (1, 65)]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_command_after_a_pause_does_not_linger() {
        assert_eq!(batches(2, 1, &[0, 0, 0, 5]).await, [(3, 0), (1, 5)]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_batch_does_not_hold_up_the_next() {
        assert_eq!(batches(60, 1, &[0, 0, 0, 1]).await, [(3, 0), (1, 6)]);
    }

    #[tokio::test(start_paused = true)]
    async fn commands_beyond_the_size_limit_join_the_next_batch() {
        assert_eq!(batches(1, BYTES_MAX / 2, &[0; 8]).await, [(2, 0), (2, 1), (2, 2), (2, 4)]);
    }
}
