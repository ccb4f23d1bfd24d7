//! A request's body, which is read to its end even where nobody wants it.
//!
//! HTTP/2 resets a stream whose body is dropped half read, and many clients then forget the answer
//! that came before the reset. So the rest is read and thrown away, in a task of its own and within
//! bounds. HTTP/1 ends the connection instead, under a client that may have sent its next request: so a short
//! body is waited for before the answer, and the answer to any other says that the connection ends.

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

/// Reads and throws away what is left of bodies. Clones share one bound.
#[derive(Clone)]
pub(crate) struct Discarder {
    tasks: Arc<Semaphore>,
    ports: Ports,
}

/// A body that is handed on when it is dropped before its end.
pub(crate) struct Inbound {
    /// Taken by the drop only.
    body: Option<Incoming>,
    heir: Option<Heir>,
}

enum Heir {
    Discarder(Discarder),
    Connection(oneshot::Sender<Incoming>),
}

/// Where the body of a request of HTTP/1 comes back if it is not read to its end.
pub(crate) struct Rest {
    body: oneshot::Receiver<Incoming>,
    is_worth_waiting: bool,
}

impl Discarder {
    pub(crate) fn new(ports: Ports) -> Self {
        Self { tasks: Arc::new(Semaphore::new(DISCARDS_MAX)), ports }
    }

    /// The same request, with the rest of its body in this discarder's care.
    pub(crate) fn watch(&self, request: Request<Incoming>) -> (Request<Inbound>, Option<Rest>) {
        let (heir, rest) = if request.version() == Version::HTTP_2 {
            (Some(Heir::Discarder(self.clone())), None)
        } else if request.body().is_end_stream() {
            (None, None)
        } else {
            let (back, body) = oneshot::channel();
            // Who expects a 100 sends nothing before it.
            let is_worth_waiting =
                !is_long(request.body()) && !request.headers().contains_key(EXPECT);
            (Some(Heir::Connection(back)), Some(Rest { body, is_worth_waiting }))
        };
        (request.map(|body| Inbound { body: Some(body), heir }), rest)
    }

    /// Reads what an answered request has left, where that is quickly done. False where the connection cannot go on.
    pub(crate) async fn clear(&self, rest: Option<Rest>) -> bool {
        let Some(mut rest) = rest else { return true };
        let Ok(mut body) = rest.body.try_recv() else { return true };
        if rest.is_worth_waiting {
            let _ = Box::pin(self.ports.within(REST_TIME, read_away(&mut body))).await;
        }
        body.is_end_stream()
    }

    /// Takes the rest of a body, or drops it at once where too many are being read already.
    fn discard(&self, mut body: Incoming) {
        let Ok(permit) = Arc::clone(&self.tasks).try_acquire_owned() else { return };
        let ports = self.ports.clone();
        let task = async move {
            // Whether the end, a bound or an error came first, the body has had its chance.
            let _ = ports.within(DISCARD_TIME, read_away(&mut body)).await;
            drop((body, permit));
        };
        self.ports.spawn.spawn_contained("gateway discard", Box::pin(task));
    }
}

/// Whether it is more than is read for nothing before an answer, or may be.
pub(crate) fn is_long(body: &Incoming) -> bool {
    body.size_hint().exact().is_none_or(|bytes| bytes > SHORT_BODY_BYTES_MAX)
}

async fn read_away(body: &mut Incoming) {
    let mut left = DISCARD_BYTES_MAX;
    while let Some(Ok(frame)) = body.frame().await {
        let length = frame.data_ref().map_or(0, Bytes::len);
        let Some(rest) = left.checked_sub(length) else { return };
        left = rest;
    }
}

impl Body for Inbound {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        let Some(body) = &mut self.body else { return Poll::Ready(None) };
        let frame = Pin::new(body).poll_frame(context);
        if matches!(frame, Poll::Ready(None | Some(Err(_)))) {
            self.heir = None;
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

impl Drop for Inbound {
    fn drop(&mut self) {
        let Some(body) = self.body.take().filter(|body| !body.is_end_stream()) else { return };
        match self.heir.take() {
            Some(Heir::Discarder(discarder)) => discarder.discard(body),
            Some(Heir::Connection(back)) => drop(back.send(body)),
            None => {}
        }
    }
}

/// So much of a body is read away also where its peer asks too much: that is cheaper than to hold the connection.
const SHORT_BODY_BYTES_MAX: u64 = 64 << 10;

/// How long an answer waits for the rest of a short body.
const REST_TIME: Duration = Duration::from_secs(1);

/// How much of one body is read for nothing.
const DISCARD_BYTES_MAX: usize = 64 << 20;

/// How long one body is read for nothing.
const DISCARD_TIME: Duration = Duration::from_secs(5);

/// How many bodies are read for nothing at once; as many as one connection has streams.
const DISCARDS_MAX: usize = 256;
