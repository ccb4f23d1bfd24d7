//! Drains request bodies that the handler did not read.
//!
//! In HTTP/2, dropping a partially read body resets the stream, and many clients then discard the
//! response that preceded the reset. A background task therefore drains the body, within limits.
//!
//! In HTTP/1, dropping it closes the connection, although the client may already have sent its next
//! request. A short body is therefore drained before the response is sent. If the body is not
//! drained, the response has `Connection: close`.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use conclave_ports::Ports;
use http::header::EXPECT;
use http::{Request, Version};
use http_body_util::BodyExt;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use tokio::sync::{Semaphore, oneshot};

/// Reads and discards the rest of request bodies. Clones share one concurrency limit.
#[derive(Clone)]
pub(crate) struct Drainer {
    tasks: Arc<Semaphore>,
    ports: Ports,
}

/// A request body that is handed over for draining if it is dropped before its end.
pub(crate) struct RequestBody {
    /// `None` only during drop.
    body: Option<Incoming>,
    on_drop: Option<OnDrop>,
}

enum OnDrop {
    Drainer(Drainer),
    Connection(oneshot::Sender<Incoming>),
}

/// Receives the body of an HTTP/1 request if the handler drops it before its end.
pub(crate) struct Remainder {
    body: oneshot::Receiver<Incoming>,
    should_drain: bool,
}

impl Drainer {
    pub(crate) fn new(ports: Ports) -> Self {
        Self { tasks: Arc::new(Semaphore::new(DRAINS_MAX)), ports }
    }

    /// Wraps a request's body. For HTTP/1, also returns the [`Remainder`] to drain afterwards.
    pub(crate) fn wrap(
        &self,
        request: Request<Incoming>,
    ) -> (Request<RequestBody>, Option<Remainder>) {
        let (on_drop, remainder) = if request.version() == Version::HTTP_2 {
            (Some(OnDrop::Drainer(self.clone())), None)
        } else if request.body().is_end_stream() {
            (None, None)
        } else {
            let (sender, body) = oneshot::channel();
            // With `Expect: 100-continue`, the client does not send the body unprompted.
            let should_drain = !is_long(request.body()) && !request.headers().contains_key(EXPECT);
            (Some(OnDrop::Connection(sender)), Some(Remainder { body, should_drain }))
        };
        (request.map(|body| RequestBody { body: Some(body), on_drop }), remainder)
    }

    /// Drains an HTTP/1 body if that is quick. Returns whether the connection can be reused.
    pub(crate) async fn drain(&self, remainder: Option<Remainder>) -> bool {
        let Some(mut remainder) = remainder else { return true };
        let Ok(mut body) = remainder.body.try_recv() else { return true };
        if remainder.should_drain {
            let _ = Box::pin(self.ports.within(SHORT_DRAIN_TIME, discard(&mut body))).await;
        }
        body.is_end_stream()
    }

    /// Drains an HTTP/2 body in the background, or drops it if too many are being drained.
    fn drain_in_background(&self, mut body: Incoming) {
        let Ok(permit) = Arc::clone(&self.tasks).try_acquire_owned() else { return };
        let ports = self.ports.clone();
        let task = async move {
            // The body is dropped after its end, an error or a limit.
            let _ = ports.within(DRAIN_TIME, discard(&mut body)).await;
            drop((body, permit));
        };
        self.ports.spawn.spawn_contained("gateway discard", Box::pin(task));
    }
}

/// Whether the body is too long to drain before the response, or of unknown length.
pub(crate) fn is_long(body: &Incoming) -> bool {
    body.size_hint().exact().is_none_or(|bytes| bytes > SHORT_BODY_BYTES_MAX)
}

async fn discard(body: &mut Incoming) {
    let mut left = DRAIN_BYTES_MAX;
    while let Some(Ok(frame)) = body.frame().await {
        let length = frame.data_ref().map_or(0, Bytes::len);
        let Some(rest) = left.checked_sub(length) else { return };
        left = rest;
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        let Some(body) = &mut self.body else { return Poll::Ready(None) };
        let frame = Pin::new(body).poll_frame(context);
        if matches!(frame, Poll::Ready(None | Some(Err(_)))) {
            self.on_drop = None;
        }
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.body.as_ref().map_or_else(SizeHint::default, Body::size_hint)
    }
}

impl Drop for RequestBody {
    fn drop(&mut self) {
        let Some(body) = self.body.take().filter(|body| !body.is_end_stream()) else { return };
        match self.on_drop.take() {
            Some(OnDrop::Drainer(drainer)) => drainer.drain_in_background(body),
            Some(OnDrop::Connection(sender)) => drop(sender.send(body)),
            None => {}
        }
    }
}

/// A body up to this size is drained even after a 429, which is cheaper than a lingering close.
const SHORT_BODY_BYTES_MAX: u64 = 64 << 10;

/// How long a response waits for the rest of a short body.
const SHORT_DRAIN_TIME: Duration = Duration::from_secs(1);

/// The most bytes drained from one body.
const DRAIN_BYTES_MAX: usize = 64 << 20;

/// The time limit for draining one body in the background.
const DRAIN_TIME: Duration = Duration::from_secs(5);

/// The maximum number of background drains, equal to the stream limit of one connection.
const DRAINS_MAX: usize = 256;
