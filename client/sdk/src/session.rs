//! Request IDs: a session in the cluster, and a sequence number within it.
//!
//! The cluster stores the response for each sequence number at or above the low-water mark, and
//! returns it to a retry instead of executing the request again. Each request carries the lowest
//! number still in flight as the mark. Every lower request has completed or was abandoned by its
//! caller.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use bytes::Bytes;
use conclave_proto::v1::{RequestTag, SessionOpenResponse};
use tokio::sync::Semaphore;

/// A client's current session. Tickets keep older sessions alive until their requests end.
pub(crate) struct Sessions {
    current: Mutex<Option<Arc<Session>>>,
    /// Held while opening a session, so that concurrent first requests open only one.
    pub(crate) opening: Semaphore,
}

impl Sessions {
    pub(crate) fn new() -> Self {
        Self { current: Mutex::new(None), opening: Semaphore::new(1) }
    }

    /// Takes a sequence number for a new request.
    pub(crate) fn next(&self, now: Instant) -> Next {
        let current = self.lock().clone();
        match current.filter(|session| now < session.renew_at) {
            None => Next::Open,
            Some(session) => session.next().map_or(Next::Wait, Next::Number),
        }
    }

    /// Makes a new session current and takes its first number.
    pub(crate) fn install(&self, opened: SessionOpenResponse, requested_at: Instant) -> Ticket {
        let ttl = Duration::from_millis(opened.ttl_ms.min(TTL_MS_MAX));
        let session = Arc::new(Session {
            id: opened.session,
            // The cluster's TTL starts after `requested_at`, so half of it is a safe margin.
            renew_at: requested_at + ttl / 2,
            numbers: Mutex::new(Numbers { next: 1, in_flight: BTreeSet::new() }),
        });
        let ticket = session.next().expect("the first number is inside any window");
        *self.lock() = Some(session);
        ticket
    }

    /// Stops using the ticket's session for new requests.
    pub(crate) fn forget(&self, ticket: &Ticket) {
        self.lock().take_if(|current| Arc::ptr_eq(current, &ticket.session));
    }

    /// Removes the current session and returns its ID, for the caller to close it in the cluster.
    pub(crate) fn take(&self) -> Option<Bytes> {
        self.lock().take().map(|session| session.id.clone())
    }

    fn lock(&self) -> MutexGuard<'_, Option<Arc<Session>>> {
        self.current.lock().expect("no panic while the lock is held")
    }
}

/// The next step for a new request.
pub(crate) enum Next {
    Number(Ticket),
    /// Open a session first.
    Open,
    /// Wait until an older request ends, because the cluster stores a limited number of responses.
    Wait,
}

struct Session {
    id: Bytes,
    renew_at: Instant,
    numbers: Mutex<Numbers>,
}

struct Numbers {
    next: u64,
    in_flight: BTreeSet<u64>,
}

impl Session {
    fn next(self: &Arc<Self>) -> Option<Ticket> {
        let mut numbers = self.lock();
        let sequence = numbers.next;
        if numbers.in_flight.first().is_some_and(|lowest| sequence - lowest >= WINDOW_MAX) {
            return None;
        }
        numbers.next += 1;
        numbers.in_flight.insert(sequence);
        drop(numbers);
        Some(Ticket { session: self.clone(), sequence })
    }

    fn lock(&self) -> MutexGuard<'_, Numbers> {
        self.numbers.lock().expect("no panic while the lock is held")
    }
}

/// One request's sequence number. It is in flight until the ticket is dropped.
pub(crate) struct Ticket {
    session: Arc<Session>,
    sequence: u64,
}

impl Ticket {
    /// The request ID for an attempt, with the current low-water mark.
    pub(crate) fn tag(&self) -> RequestTag {
        let lowest = self.session.lock().in_flight.first().copied();
        RequestTag {
            session: self.session.id.clone(),
            sequence: self.sequence,
            low_water: lowest.expect("this ticket's number is in flight"),
        }
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.session.lock().in_flight.remove(&self.sequence);
    }
}

/// The range of numbers above the lowest in flight. Nodes store 1,024 responses per session.
const WINDOW_MAX: u64 = 1000;
/// A granted TTL is capped at one day.
const TTL_MS_MAX: u64 = 24 * 60 * 60 * 1000;

#[cfg(test)]
mod tests {
    use super::*;

    fn opened(id: &'static [u8], ttl_ms: u64) -> SessionOpenResponse {
        SessionOpenResponse { session: Bytes::from_static(id), ttl_ms }
    }

    fn number(sessions: &Sessions, now: Instant) -> Ticket {
        match sessions.next(now) {
            Next::Number(ticket) => ticket,
            Next::Open => panic!("there is no session"),
            Next::Wait => panic!("the window is full"),
        }
    }

    #[test]
    fn the_low_water_mark_is_the_lowest_number_in_flight() {
        let sessions = Sessions::new();
        let now = crate::runtime::now();
        let first = sessions.install(opened(b"s", 60_000), now);
        let second = number(&sessions, now);
        let third = number(&sessions, now);
        assert_eq!((third.tag().sequence, third.tag().low_water), (3, 1));
        drop(second);
        assert_eq!(third.tag().low_water, 1, "the first is still in flight");
        drop(first);
        assert_eq!(third.tag().low_water, 3);
        drop(third);
        let fourth = number(&sessions, now);
        assert_eq!((fourth.tag().sequence, fourth.tag().low_water), (4, 4));
    }

    #[test]
    fn a_session_is_replaced_at_half_its_ttl() {
        let sessions = Sessions::new();
        let now = crate::runtime::now();
        drop(sessions.install(opened(b"s", 1000), now));
        drop(number(&sessions, now + Duration::from_millis(499)));
        assert!(matches!(sessions.next(now + Duration::from_millis(500)), Next::Open));
    }

    #[test]
    fn only_the_session_that_failed_is_forgotten() {
        let sessions = Sessions::new();
        let now = crate::runtime::now();
        let old = sessions.install(opened(b"old", 60_000), now);
        let new = sessions.install(opened(b"new", 60_000), now);
        sessions.forget(&old);
        assert_eq!(number(&sessions, now).tag().session, new.tag().session);
        sessions.forget(&new);
        assert!(matches!(sessions.next(now), Next::Open));
    }

    #[test]
    fn a_slow_request_blocks_others_once_the_window_is_full() {
        let sessions = Sessions::new();
        let now = crate::runtime::now();
        let slow = sessions.install(opened(b"s", 60_000), now);
        for _ in 1..WINDOW_MAX {
            drop(number(&sessions, now));
        }
        assert!(matches!(sessions.next(now), Next::Wait));
        drop(slow);
        assert_eq!(number(&sessions, now).tag().sequence, WINDOW_MAX + 1);
    }
}
