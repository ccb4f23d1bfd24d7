//! Bodies that are on their way.
//!
//! To begin a body and never end it costs nothing and needs no token. So where there is no room, it is not the
//! newcomer that goes but whoever has kept the node waiting for longest.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::oneshot;

/// The bodies that the node waits for, the oldest first.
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
    may_be_large: bool,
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
    pub(crate) fn join(&self, now: Duration, may_be_large: bool) -> Arrival<'_> {
        let (sender, stay) = oneshot::channel();
        let mut line = self.line();
        if line.places.len() >= self.places_max {
            line.places.pop_first();
        }
        line.joined += 1;
        let number = line.joined;
        line.places.insert(number, Place { since: now, may_be_large, _stay: sender });
        Arrival { arrivals: self, number, stay }
    }

    /// Sends away those that may be large and came before `moment`. False where there are none.
    pub(crate) fn dismiss_large(&self, moment: Duration) -> bool {
        let places = &mut self.line().places;
        let before = places.len();
        places.retain(|_, place| !place.may_be_large || place.since >= moment);
        places.len() < before
    }

    fn line(&self) -> MutexGuard<'_, Line> {
        self.line.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Arrival<'_> {
    /// Ends when the place was taken away.
    pub(crate) async fn dismissed(&mut self) {
        let _ = (&mut self.stay).await;
    }
}

impl Drop for Arrival<'_> {
    fn drop(&mut self) {
        self.arrivals.line().places.remove(&self.number);
    }
}
