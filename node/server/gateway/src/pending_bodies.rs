//! Bodies that are on their way.
//!
//! To begin a body and never end it costs nothing and needs no token. So where there is no room, it is not the
//! newcomer that goes but whoever has kept the node waiting for longest.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::oneshot;

use crate::error::Refusal;

/// Bodies that the node waits for, the oldest first.
pub(crate) struct Arrivals {
    line: Mutex<Line>,
    places_max: usize,
}

#[derive(Default)]
struct Line {
    places: BTreeMap<u64, Place>,
    joined: u64,
}

struct Place {
    /// Monotonic.
    since: Duration,
    /// Its end tells the body to go.
    _stay: oneshot::Sender<()>,
}

/// One body's place, given back on drop.
pub(crate) struct Arrival<'a> {
    arrivals: &'a Arrivals,
    number: u64,
    stay: oneshot::Receiver<()>,
}

impl Arrivals {
    pub(crate) fn new(places_max: usize) -> Self {
        Self { line: Mutex::default(), places_max }
    }

    /// A place for one more; the oldest one's where all are taken.
    pub(crate) fn join(&self, now: Duration) -> Arrival<'_> {
        let (sender, stay) = oneshot::channel();
        let mut line = self.line();
        if line.places.len() >= self.places_max {
            line.places.pop_first();
        }
        line.joined += 1;
        let number = line.joined;
        line.places.insert(number, Place { since: now, _stay: sender });
        Arrival { arrivals: self, number, stay }
    }

    fn line(&self) -> MutexGuard<'_, Line> {
        self.line.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Arrival<'_> {
    /// What `next` brings, unless the place is taken away first.
    pub(crate) async fn keep<T>(&mut self, next: impl Future<Output = T>) -> Result<T, Refusal> {
        tokio::select! {
            biased;
            brought = next => Ok(brought),
            _ = &mut self.stay => Err(Refusal::busy("slow bodies")),
        }
    }

    /// Sends away those that came before this one, and before `moment`. False where there are none.
    pub(crate) fn dismiss_older(&self, moment: Duration) -> bool {
        let places = &mut self.arrivals.line().places;
        let before = places.len();
        places.retain(|number, place| *number >= self.number || place.since >= moment);
        places.len() < before
    }
}

impl Drop for Arrival<'_> {
    fn drop(&mut self) {
        self.arrivals.line().places.remove(&self.number);
    }
}
