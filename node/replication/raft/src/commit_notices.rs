//! When followers hear of a commit.
//!
//! openraft tells them at once: every batch takes a second message to each of them, and an answer, that
//! carry nothing else. But a follower has to know no sooner than somebody reads there, and the next
//! entries tell it as well. So a message that only tells of a commit waits until there are entries to go
//! with, until a follower is to read, or for a moment.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use conclave_ports::Clock;
use conclave_proto::v1;
use futures::StreamExt;
use futures::future::{Either, select};
use futures::stream::{BoxStream, Fuse, unfold};

use crate::progress::Progress;

/// A leader that is busy has more entries long before.
const HELD_MAX: Duration = Duration::from_millis(10);

/// What a leader told its peers.
#[derive(Debug, Default)]
pub(crate) struct Told {
    /// The newest index that any of them was told to be committed.
    pub(crate) committed: Progress,
    /// The newest index that one of them is to read at. It waits until it has applied that.
    pub(crate) read_at: Progress,
}

/// The requests of one replication stream, less those that told of nothing but a commit and were
/// overtaken.
pub(crate) fn with_entries(
    requests: BoxStream<'static, v1::AppendRequest>,
    told: Arc<Told>,
    clock: Arc<dyn Clock>,
) -> BoxStream<'static, v1::AppendRequest> {
    let requests = Requests { input: requests.fuse(), committed: 0, told, clock };
    unfold(requests, |mut requests| async move {
        let request = requests.next().await?;
        Some((request, requests))
    })
    .boxed()
}

struct Requests {
    input: Fuse<BoxStream<'static, v1::AppendRequest>>,
    /// What this stream has told to be committed.
    committed: u64,
    told: Arc<Told>,
    clock: Arc<dyn Clock>,
}

impl Requests {
    async fn next(&mut self) -> Option<v1::AppendRequest> {
        let mut request = self.input.next().await?;
        // One that tells nothing new asks how far the peer is, and that is urgent.
        if request.entries.is_empty() && committed(&request) > self.committed {
            request = self.held(request).await;
        }
        self.committed = committed(&request);
        Some(request)
    }

    /// What goes out in the end: each request says all that the one before did.
    async fn held(&mut self, mut request: v1::AppendRequest) -> v1::AppendRequest {
        let mut moment = self.clock.sleep(HELD_MAX);
        while request.entries.is_empty() {
            let is_read = pin!(self.told.read_at.reached(self.committed + 1));
            match select(self.input.next(), select(is_read, &mut moment)).await {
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
    use conclave_proto::v1::{Entry, LogId};
    use futures::FutureExt;
    use futures::channel::mpsc::{UnboundedSender, unbounded};
    use futures::future::BoxFuture;

    use super::*;

    /// Time stands still.
    struct Still;

    impl Clock for Still {
        fn wall_ms(&self) -> u64 {
            0
        }

        fn monotonic(&self) -> Duration {
            Duration::ZERO
        }

        fn sleep(&self, _: Duration) -> BoxFuture<'static, ()> {
            std::future::pending().boxed()
        }
    }

    struct Line {
        sender: UnboundedSender<v1::AppendRequest>,
        told: Arc<Told>,
        requests: BoxStream<'static, v1::AppendRequest>,
    }

    impl Line {
        /// One on which an entry went out, and that all up to 5 is committed.
        fn begun() -> Self {
            let (sender, receiver) = unbounded();
            let told = Arc::new(Told::default());
            let requests = with_entries(receiver.boxed(), told.clone(), Arc::new(Still));
            let mut line = Self { sender, told, requests };
            line.send(1, 5);
            assert_eq!(line.received(), Some((1, 5)));
            line
        }

        fn send(&self, entries: usize, committed: u64) {
            let committed = Some(LogId { term: 1, leader_id: 0, index: committed });
            let entries = vec![Entry::default(); entries];
            let request = v1::AppendRequest { committed, entries, ..Default::default() };
            self.sender.unbounded_send(request).expect("the line is open");
        }

        /// Entries and commit of the next request, if it went out.
        fn received(&mut self) -> Option<(usize, u64)> {
            let request = self.requests.next().now_or_never()??;
            Some((request.entries.len(), committed(&request)))
        }
    }

    #[test]
    fn a_commit_goes_with_the_next_entries() {
        let mut line = Line::begun();
        line.send(0, 6);
        assert_eq!(line.received(), None);
        line.send(0, 7);
        assert_eq!(line.received(), None);
        line.send(2, 7);
        assert_eq!(line.received(), Some((2, 7)));
        assert_eq!(line.received(), None);
    }

    #[test]
    fn a_commit_goes_out_once_it_is_to_be_read() {
        let mut line = Line::begun();
        line.told.read_at.raise(5);
        line.send(0, 6);
        assert_eq!(line.received(), None);
        line.told.read_at.raise(6);
        assert_eq!(line.received(), Some((0, 6)));
        line.told.read_at.raise(7);
        line.send(0, 7);
        assert_eq!(line.received(), Some((0, 7)), "it was asked for before");
    }

    #[test]
    fn what_tells_no_commit_or_is_the_last_goes_out_at_once() {
        let mut line = Line::begun();
        line.send(0, 5);
        assert_eq!(line.received(), Some((0, 5)));
        line.send(0, 6);
        line.sender.close_channel();
        assert_eq!(line.received(), Some((0, 6)));
        assert_eq!(line.received(), None);
    }
}
