//! Unary calls over a reused stream.
//!
//! Heartbeats and ReadIndex requests are frequent, and a new stream costs far more than a message.

use std::sync::{Mutex, PoisonError};

use conclave_raft::PeerError;
use futures::StreamExt as _;
use futures::stream::BoxStream;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

pub(crate) type ReplyStream<Reply> = BoxStream<'static, Result<Reply, PeerError>>;

/// Sends one kind of request to one peer. **Requests must be idempotent.**
#[derive(Default)]
pub(crate) struct ReusedStream<Request, Reply> {
    /// The stream, while no call is using it.
    idle: Mutex<Option<Stream<Request, Reply>>>,
}

struct Stream<Request, Reply> {
    requests: mpsc::Sender<Request>,
    replies: ReplyStream<Reply>,
}

impl<Request: Clone, Reply> ReusedStream<Request, Reply> {
    /// Sends a request; `None` if the stream ends without a reply. A cancelled call drops the
    /// stream, so its reply cannot reach a later call.
    pub(crate) async fn request<Opened>(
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
        // Queue the request before opening a new stream, so that the call takes one round trip.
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
