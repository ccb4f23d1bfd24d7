//! Delays commit notices, so that the commit index travels with the next entries.
//!
//! A commit notice is an append request without entries that only advances the commit index.
//! openraft sends one to each follower after every commit, which doubles the number of messages. On
//! a busy stream, a notice therefore waits for the next entries, a follower's read or a short
//! timeout. On a quiet one it is sent at once, for the follower's watchers and local reads.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use conclave_ports::Clock;
use conclave_proto::v1;
use futures::StreamExt;
use futures::future::{Either, select};
use futures::stream::{BoxStream, Fuse, unfold};

use crate::batching::LINGER_MAX;
use crate::progress::Progress;

/// The longest delay of a commit notice after a single entry.
const DELAY_MAX: Duration = Duration::from_millis(3);
/// The longest delay after several entries, when the next batch may linger.
const BATCH_DELAY_MAX: Duration = DELAY_MAX.saturating_add(LINGER_MAX);

/// The indexes that this leader has announced to its followers.
#[derive(Debug, Default)]
pub(crate) struct CommitNotices {
    /// The highest commit index sent to any follower.
    pub(crate) committed: Progress,
    /// The highest index that a follower was told to apply before it serves a read (ReadIndex).
    pub(crate) read_index: Progress,
}

/// Wraps a replication stream. Delays its commit notices, and drops those that a later request
/// supersedes.
pub(crate) fn delay_commit_notices(
    requests: BoxStream<'static, v1::AppendRequest>,
    commit_notices: Arc<CommitNotices>,
    clock: Arc<dyn Clock>,
) -> BoxStream<'static, v1::AppendRequest> {
    let requests = DelayedRequests {
        input: requests.fuse(),
        committed: 0,
        noticed: None,
        is_busy: false,
        delay_max: DELAY_MAX,
        commit_notices,
        clock,
    };
    unfold(requests, |mut requests| async move {
        let request = requests.next().await?;
        Some((request, requests))
    })
    .boxed()
}

struct DelayedRequests {
    input: Fuse<BoxStream<'static, v1::AppendRequest>>,
    /// The commit index last sent on this stream.
    committed: u64,
    /// When the latest notice was ready, unless entries have been sent since.
    noticed: Option<Duration>,
    /// Whether the latest entries followed the previous commit within `delay_max`, so that
    /// delaying that notice would have saved a message.
    is_busy: bool,
    delay_max: Duration,
    commit_notices: Arc<CommitNotices>,
    clock: Arc<dyn Clock>,
}

impl DelayedRequests {
    async fn next(&mut self) -> Option<v1::AppendRequest> {
        let mut request = self.input.next().await?;
        // An empty request with an unchanged commit index probes the peer's log, and must not wait.
        if request.entries.is_empty() && committed(&request) > self.committed {
            self.noticed = Some(self.clock.monotonic());
            if self.is_busy {
                request = self.delay(request).await;
            }
        }
        if !request.entries.is_empty() {
            self.is_busy =
                self.noticed.take().is_none_or(|at| self.clock.monotonic() < at + self.delay_max);
            self.delay_max = if request.entries.len() > 1 { BATCH_DELAY_MAX } else { DELAY_MAX };
        }
        self.committed = committed(&request);
        Some(request)
    }

    /// Waits for entries, a follower's read or the timeout. Returns the latest request, which
    /// supersedes the earlier ones.
    async fn delay(&mut self, mut request: v1::AppendRequest) -> v1::AppendRequest {
        let mut timeout = self.clock.sleep(self.delay_max);
        while request.entries.is_empty() {
            let read_pending = pin!(self.commit_notices.read_index.reached(self.committed + 1));
            match select(self.input.next(), select(read_pending, &mut timeout)).await {
                Either::Left((Some(next), _)) => request = next,
                Either::Left((None, _)) | Either::Right(_) => break,
            }
        }
        request
    }
}

fn committed(request: &v1::AppendRequest) -> u64 {
    request.committed.map_or(0, |id| id.index)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::Ordering;

    use conclave_proto::v1::{Entry, LogId};
    use futures::FutureExt;
    use futures::channel::mpsc::{UnboundedSender, unbounded};

    use super::*;
    use crate::test_clocks::ManualClock;

    struct Fixture {
        clock: Arc<ManualClock>,
        sender: UnboundedSender<v1::AppendRequest>,
        commit_notices: Arc<CommitNotices>,
        requests: BoxStream<'static, v1::AppendRequest>,
    }

    impl Fixture {
        /// A stream that has already sent one entry, with commit index 5.
        fn new() -> Self {
            let (sender, receiver) = unbounded();
            let clock = Arc::new(ManualClock::default());
            let commit_notices = Arc::new(CommitNotices::default());
            let requests =
                delay_commit_notices(receiver.boxed(), commit_notices.clone(), clock.clone());
            let mut stream = Self { clock, sender, commit_notices, requests };
            stream.send(1, 5);
            assert_eq!(stream.received(), Some((1, 5)));
            stream
        }

        fn send(&self, entries: usize, committed: u64) {
            let committed = Some(LogId { term: 1, leader_id: 0, index: committed });
            let entries = vec![Entry::default(); entries];
            let request = v1::AppendRequest { committed, entries, ..Default::default() };
            self.sender.unbounded_send(request).expect("the stream is open");
        }

        /// The entry count and commit index of the next request, or `None` if none is ready.
        fn received(&mut self) -> Option<(usize, u64)> {
            let request = self.requests.next().now_or_never()??;
            Some((request.entries.len(), committed(&request)))
        }
    }

    #[test]
    fn a_commit_notice_is_merged_into_the_next_entries() {
        let mut stream = Fixture::new();
        stream.send(0, 6);
        assert_eq!(stream.received(), None);
        stream.send(0, 7);
        assert_eq!(stream.received(), None);
        stream.send(2, 7);
        assert_eq!(stream.received(), Some((2, 7)));
        assert_eq!(stream.received(), None);
    }

    #[test]
    fn notices_are_delayed_only_while_entries_follow_them_closely() {
        let mut stream = Fixture::new();
        stream.send(0, 6);
        assert_eq!(stream.received(), None);
        for (index, (pause_ms, is_delayed)) in (6..).zip([(5, false), (5, false), (1, true)]) {
            stream.clock.monotonic_ms.fetch_add(pause_ms, Ordering::Relaxed);
            stream.send(1, index);
            assert_eq!(stream.received(), Some((1, index)));
            stream.send(0, index + 1);
            assert_eq!(stream.received().is_none(), is_delayed, "{index}");
        }
    }

    #[test]
    fn a_stream_stays_busy_while_batches_linger() {
        let mut stream = Fixture::new();
        for (index, (pause_ms, is_delayed)) in (5..).zip([(0, true), (5, true), (9, false)]) {
            stream.clock.monotonic_ms.fetch_add(pause_ms, Ordering::Relaxed);
            stream.send(4, index);
            assert_eq!(stream.received(), Some((4, index)));
            stream.send(0, index + 1);
            assert_eq!(stream.received().is_none(), is_delayed, "{index}");
        }
    }

    #[test]
    fn a_follower_read_releases_the_commit_notice() {
        let mut stream = Fixture::new();
        stream.commit_notices.read_index.raise(5);
        stream.send(0, 6);
        assert_eq!(stream.received(), None);
        stream.commit_notices.read_index.raise(6);
        assert_eq!(stream.received(), Some((0, 6)));
        stream.commit_notices.read_index.raise(7);
        stream.send(0, 7);
        assert_eq!(stream.received(), Some((0, 7)), "the read arrived before the commit");
    }

    #[test]
    fn probes_and_the_last_request_are_not_delayed() {
        let mut stream = Fixture::new();
        stream.send(0, 5);
        assert_eq!(stream.received(), Some((0, 5)));
        stream.send(0, 6);
        stream.sender.close_channel();
        assert_eq!(stream.received(), Some((0, 6)));
        assert_eq!(stream.received(), None);
    }
}
