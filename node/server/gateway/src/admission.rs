//! Budgets: how many requests, and how many bytes of bodies, are held at once. A request counts once its body is
//! there; until then it has a place among the [`Arrivals`].

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use conclave_ports::{Elapsed, Ports};
use conclave_proto::ErrorCode;
use futures::FutureExt;
use http_body_util::BodyExt;
use hyper::body::Body;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::config::{HELD_BYTES_MAX, JsonLimits, Limits};
use crate::error::Refusal;
use crate::pending_bodies::{Arrival, Arrivals};
use crate::{GatewayConfig, json};

/// What every connection of the node shares.
pub(crate) struct Admission {
    requests: Arc<Semaphore>,
    arrivals: Arrivals,
    /// Those of them that hold some of `body_bytes`.
    large_arrivals: Arrivals,
    body_bytes: Arc<Semaphore>,
    body_bytes_max: usize,
    json: JsonLimits,
    body_time_limit: Duration,
    ports: Ports,
}

/// A request's share of the budgets, given back on drop. It travels with the work, not with the
/// connection: a caller that hangs up does not get room for another request while the first runs.
pub(crate) struct Permit {
    _request: OwnedSemaphorePermit,
    _body: BodyShare,
}

/// What one body has of the bytes of all.
type BodyShare = Option<OwnedSemaphorePermit>;

impl Admission {
    pub(crate) fn new(config: &GatewayConfig, limits: &Limits, ports: Ports) -> Self {
        Self {
            requests: Arc::new(Semaphore::new(limits.requests_in_flight_max)),
            arrivals: Arrivals::new(limits.requests_in_flight_max),
            large_arrivals: Arrivals::new(limits.requests_in_flight_max),
            body_bytes: Arc::new(Semaphore::new(limits.body_bytes_in_flight_max)),
            body_bytes_max: config.request_bytes_max,
            json: config.json,
            body_time_limit: limits.body_time,
            ports,
        }
    }

    /// Admits a request, or refuses it at once: a queue here would only hide the overload.
    pub(crate) fn admit(&self) -> Result<Permit, Refusal> {
        let request = Arc::clone(&self.requests)
            .try_acquire_owned()
            .map_err(|_| Refusal::busy("requests"))?;
        Ok(Permit { _request: request, _body: None })
    }

    /// Reads a whole body within its size, its time and the memory of all bodies, and admits its request.
    pub(crate) async fn read_body<B>(&self, body: B) -> Result<(Bytes, Permit), Refusal>
    where
        B: Body<Data = Bytes> + Unpin,
    {
        if body.is_end_stream() {
            return Ok((Bytes::new(), self.admit()?));
        }
        // The lower bound of the size hint is the content length where one was sent.
        if body.size_hint().lower() > self.body_bytes_max as u64 {
            return Err(too_large(self.body_bytes_max));
        }
        let mut share = None;
        let body = self.wait_for(pin!(self.collect(body, &mut share))).await?;
        Ok((body, Permit { _body: share, ..self.admit()? }))
    }

    /// What `reading` makes of a body, unless that takes too long or its room is needed.
    pub(crate) async fn wait_for<T>(
        &self,
        mut reading: impl Future<Output = Result<T, Refusal>> + Unpin,
    ) -> Result<T, Refusal> {
        if let Some(read) = (&mut reading).now_or_never() {
            return read;
        }
        let mut arrival = self.arrivals.join(self.ports.clock.monotonic());
        let read = arrival.keep(self.ports.within(self.body_time_limit, reading)).await?;
        read.unwrap_or_else(|Elapsed| Err(too_slow()))
    }

    async fn collect<B>(&self, mut body: B, share: &mut BodyShare) -> Result<Bytes, Refusal>
    where
        B: Body<Data = Bytes> + Unpin,
    {
        let (mut pieces, mut large) = (Pieces::default(), None::<Arrival<'_>>);
        loop {
            let frame = match &mut large {
                Some(arrival) => arrival.keep(body.frame()).await?,
                None => body.frame().await,
            };
            let Some(frame) = frame else { return Ok(pieces.join()) };
            let frame = frame.map_err(|_| broken())?;
            // Trailers say nothing that a request could mean.
            let Ok(chunk) = frame.into_data() else { continue };
            if pieces.bytes + chunk.len() > self.body_bytes_max {
                return Err(too_large(self.body_bytes_max));
            }
            if pieces.bytes + chunk.len() > HELD_BYTES_MAX {
                json::check_beginning(&pieces.join(), &self.json)?;
                return Err(too_large(HELD_BYTES_MAX));
            }
            let counted = |bytes: usize| bytes.saturating_sub(UNCOUNTED_BYTES);
            let more = counted(pieces.bytes + chunk.len()) - counted(pieces.bytes);
            if more > 0 {
                let join = || self.large_arrivals.join(self.ports.clock.monotonic());
                Box::pin(self.reserve(more, share, large.get_or_insert_with(join))).await?;
            }
            pieces.push(chunk);
        }
    }

    async fn reserve(
        &self,
        bytes: usize,
        share: &mut BodyShare,
        arrival: &Arrival<'_>,
    ) -> Result<(), Refusal> {
        let bytes = u32::try_from(bytes).map_err(|_| too_large(self.body_bytes_max))?;
        let mut more = Arc::clone(&self.body_bytes).try_acquire_many_owned(bytes).ok();
        let stalled_since = || self.ports.clock.monotonic().saturating_sub(LARGE_BODY_GRACE);
        if more.is_none() && arrival.dismiss_older(stalled_since()) {
            let room = Arc::clone(&self.body_bytes).acquire_many_owned(bytes);
            more = self.ports.within(ROOM_TIME, room).await.ok().and_then(Result::ok);
        }
        let more = more.ok_or_else(|| Refusal::busy("large bodies"))?;
        match share {
            Some(held) => held.merge(more),
            none => *none = Some(more),
        }
        Ok(())
    }
}

pub(crate) fn broken() -> Refusal {
    Refusal::invalid("the request body is truncated or malformed")
}

fn too_slow() -> Refusal {
    let said = "timed out reading the request body";
    Refusal::new(ErrorCode::DeadlineExceeded, said).with_http_status(408)
}

pub(crate) fn too_large(bytes_max: usize) -> Refusal {
    Refusal::new(ErrorCode::TooLarge, format!("the request body exceeds {bytes_max} bytes"))
}

/// A body so far. Until it is joined it takes little more memory than the budget counts: one buffer that grows
/// would be there twice while it moves, and a short chunk that is kept holds on to all that was read with it.
#[derive(Default)]
struct Pieces {
    /// Most bodies are one chunk, which is then used where it lies.
    first: Bytes,
    full: Vec<Box<[u8]>>,
    last: Vec<u8>,
    bytes: usize,
}

impl Pieces {
    fn push(&mut self, chunk: Bytes) {
        self.bytes += chunk.len();
        if self.first.is_empty() {
            self.first = chunk;
            return;
        }
        self.last.extend_from_slice(&chunk);
        let full = self.last.chunks_exact(PIECE_BYTES);
        let moved = full.len() * PIECE_BYTES;
        self.full.extend(full.map(Box::from));
        self.last.drain(..moved);
    }

    fn join(self) -> Bytes {
        if self.first.len() == self.bytes {
            return self.first;
        }
        let mut whole = Vec::with_capacity(self.bytes);
        whole.extend_from_slice(&self.first);
        self.full.into_iter().for_each(|piece| whole.extend_from_slice(&piece));
        whole.extend(self.last);
        whole.into()
    }
}

const PIECE_BYTES: usize = 8 << 10;

/// So long a large body keeps its room whoever else wants it: else under a crowd none would come to its end.
const LARGE_BODY_GRACE: Duration = Duration::from_secs(1);

/// How long those that were sent away may take to give their room back.
const ROOM_TIME: Duration = Duration::from_millis(250);

/// So much of each body is bounded by the number of requests alone: whoever holds the budget with a few long
/// bodies that never end keeps nobody from logging in, unsealing or revoking.
pub(crate) const UNCOUNTED_BYTES: usize = 16 << 10;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_body_is_the_same_however_it_is_cut() {
        let body: Vec<u8> = (0..=250).cycle().take(5 * PIECE_BYTES + 3).collect();
        for chunk_bytes in [1, 1000, PIECE_BYTES, 2 * PIECE_BYTES + 1, body.len()] {
            let mut pieces = Pieces::default();
            body.chunks(chunk_bytes).for_each(|chunk| pieces.push(Bytes::copy_from_slice(chunk)));
            assert!(pieces.join() == body, "in chunks of {chunk_bytes}");
        }
    }
}
