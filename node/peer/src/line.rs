//! Requests that come one at a time, on a stream that stays open for them.
//!
//! Heartbeats come all the time, and a question for a read point with every few reads. To open a stream
//! costs both ends many times what a message on it does.

use std::sync::{Mutex, PoisonError};

use conclave_raft::PeerError;
use futures::StreamExt as _;
use futures::stream::BoxStream;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

/// What a peer answers on one stream.
pub(crate) type ReplyStream<Reply> = BoxStream<'static, Result<Reply, PeerError>>;

/// The way of single requests of one kind to one peer. **They must bear coming twice.**
#[derive(Default)]
pub(crate) struct Line<Request, Reply> {
    /// The stream that nobody waits at.
    idle: Mutex<Option<Stream<Request, Reply>>>,
}

struct Stream<Request, Reply> {
    requests: mpsc::Sender<Request>,
    replies: ReplyStream<Reply>,
}

impl<Request: Clone, Reply> Line<Request, Reply> {
    /// Sends one request; none where the peer ends the stream without an answer. Whoever gives up
    /// before the answer takes the stream along, so that none is ever taken for another's.
    pub(crate) async fn ask<Opened>(
        &self,
        request: Request,
        open: impl FnOnce(ReceiverStream<Request>) -> Opened,
    ) -> Result<Option<Reply>, PeerError>
    where
        Opened: Future<Output = Result<ReplyStream<Reply>, PeerError>>,
    {
        let idle = self.idle.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(mut stream) = idle
            && stream.requests.send(request.clone()).await.is_ok()
            && let Some(Ok(reply)) = stream.replies.next().await
        {
            self.keep(stream);
            return Ok(Some(reply));
        }
        // The first one, or the peer has ended the stream since. The request goes with the opening: who
        // has time for one way there and back would else never get an answer.
        let (requests, sent) = mpsc::channel(1);
        requests.try_send(request).expect("a new channel has room");
        let mut replies = open(ReceiverStream::new(sent)).await?;
        let reply = replies.next().await.transpose()?;
        self.keep(Stream { requests, replies });
        Ok(reply)
    }

    fn keep(&self, stream: Stream<Request, Reply>) {
        *self.idle.lock().unwrap_or_else(PoisonError::into_inner) = Some(stream);
    }
}
