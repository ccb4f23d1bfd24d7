//! The invariant: access that was revoked stays revoked at every node.
//!
//! A grant counts as revoked once its revocation was acknowledged or a use of it was denied. A use
//! that starts later and succeeds is a violation. So an unacknowledged revocation may or may not
//! take effect, but is never undone.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use crate::security::{Door, Request, Session};
use crate::seed::Seed;
use crate::time;

/// Access that can be revoked: a token and a path that it may read.
pub(super) struct Thing {
    /// A description for messages.
    pub(super) what: String,
    /// The request target to read with `token`.
    pub(super) target: String,
    pub(super) token: String,
    /// Whether it must survive the revocation of a related grant.
    pub(super) lives: bool,
    gone: Mutex<Option<Instant>>,
}

/// All grants, and the outcomes of their revocations and uses.
#[derive(Default)]
pub(super) struct History {
    things: Mutex<Vec<Arc<Thing>>>,
    violations: Mutex<Vec<String>>,
    pub(super) acknowledged: AtomicUsize,
    pub(super) unknown: AtomicUsize,
    /// Uses that succeeded before the revocation.
    pub(super) used: AtomicUsize,
    /// Uses that were denied after the revocation.
    pub(super) refused: AtomicUsize,
    /// Uses that timed out or were inconclusive, as at a partitioned node.
    pub(super) unanswered: AtomicUsize,
}

impl Thing {
    pub(super) fn new(what: impl Into<String>, target: &str, token: &str) -> Arc<Self> {
        Arc::new(Self {
            what: what.into(),
            target: target.to_owned(),
            token: token.to_owned(),
            lives: false,
            gone: Mutex::default(),
        })
    }

    pub(super) fn that_lives(what: impl Into<String>, target: &str, token: &str) -> Arc<Self> {
        let (what, target, token) = (what.into(), target.to_owned(), token.to_owned());
        Arc::new(Self { what, target, token, lives: true, gone: Mutex::default() })
    }

    /// Records that the grant is revoked as of now, unless that was known earlier.
    pub(super) fn ends(&self) {
        let mut gone = self.gone.lock().unwrap_or_else(PoisonError::into_inner);
        gone.get_or_insert(time::now());
    }

    fn gone(&self) -> Option<Instant> {
        *self.gone.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records the status of a use that began at `start`. Returns a violation, if it is one.
    fn note(&self, status: u16, begun: Instant, history: &History) -> Option<String> {
        let count = |counter: &AtomicUsize| counter.fetch_add(1, Ordering::Relaxed);
        match (status, self.lives) {
            (200, true) => None,
            (200, false) => match self.gone().filter(|gone| *gone < begun) {
                Some(gone) => {
                    Some(format!("used {:?} after its revocation", begun.duration_since(gone)))
                }
                None => {
                    count(&history.used);
                    None
                }
            },
            (403 | 404, true) => Some("refused although still valid".to_owned()),
            (403 | 404, false) => {
                count(&history.refused);
                self.ends();
                None
            }
            _ => {
                count(&history.unanswered);
                None
            }
        }
    }
}

impl History {
    /// Whether there were enough revocations, uses and denials for a valid run.
    pub(super) fn is_enough(&self) -> bool {
        let has = |counter: &AtomicUsize, least| counter.load(Ordering::Relaxed) >= least;
        has(&self.acknowledged, ENDS_MIN)
            && has(&self.used, USES_MIN)
            && has(&self.refused, REFUSALS_MIN)
    }

    /// Adds a grant for the readers to use.
    pub(super) fn add(&self, thing: &Arc<Thing>) {
        self.things.lock().unwrap_or_else(PoisonError::into_inner).push(thing.clone());
    }

    pub(super) fn things(&self) -> Vec<Arc<Thing>> {
        self.things.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(super) fn violations(&self) -> Vec<String> {
        self.violations.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Picks a random grant. Recent ones are favoured, because they expose a stale node.
    fn pick(&self, seed: &mut Seed) -> Option<Arc<Thing>> {
        let things = self.things.lock().unwrap_or_else(PoisonError::into_inner);
        let young = things.len().min(YOUNG);
        let skip = if seed.below(2) == 0 { things.len() - young } else { 0 };
        let among = &things[skip..];
        (!among.is_empty()).then(|| seed.pick(among).clone())
    }
}

/// A client that uses grants at one node.
pub(super) struct Visitor {
    pub(super) door: Door,
    session: Option<Session>,
    pub(super) history: Arc<History>,
}

impl Visitor {
    pub(super) fn new(door: &Door, history: &Arc<History>) -> Self {
        Self { door: door.clone(), session: None, history: history.clone() }
    }

    /// Uses random grants until `stop` is set.
    pub(super) async fn run(mut self, mut seed: Seed, stop: Arc<std::sync::atomic::AtomicBool>) {
        while !stop.load(Ordering::Relaxed) {
            match self.history.pick(&mut seed) {
                Some(thing) => self.visit(&thing).await,
                None => time::pause(BETWEEN).await,
            }
        }
    }

    /// Uses a grant once, and records the outcome.
    pub(super) async fn visit(&mut self, thing: &Thing) {
        let begun = time::now();
        let status = time::within(USE_MAX, "a use", self.status(thing)).await;
        let status = status.ok().and_then(Result::ok);
        if status.is_none() {
            // A late response on this connection would be mistaken for the next one.
            self.session = None;
            time::pause(BETWEEN).await;
        }
        let wrong = thing.note(status.unwrap_or_default(), begun, &self.history);
        if let Some(wrong) = wrong {
            let line = format!("{} at node {}: {wrong}", thing.what, self.door.node.id);
            self.history.violations.lock().unwrap_or_else(PoisonError::into_inner).push(line);
        }
    }

    async fn status(&mut self, thing: &Thing) -> anyhow::Result<u16> {
        let mut session = match self.session.take() {
            Some(session) => session,
            None => self.door.session().await?,
        };
        let (target, token) = (thing.target.as_str(), thing.token.as_str());
        let request = Request { method: "GET", target, token, headers: &[], body: b"" };
        let reply = session.ask(&request).await?;
        self.session = Some(session);
        Ok(reply.status)
    }
}

const ENDS_MIN: usize = 40;
const USES_MIN: usize = 60;
const REFUSALS_MIN: usize = 300;
const YOUNG: usize = 12;
/// Longer than a partitioned node waits for a quorum, so that its response is observed.
const USE_MAX: Duration = Duration::from_millis(2300);
const BETWEEN: Duration = Duration::from_millis(20);

#[cfg(test)]
mod tests {
    use super::*;

    fn thing() -> Arc<Thing> {
        Thing::new("a token", "/v1/x", "t")
    }

    #[test]
    fn what_is_acknowledged_as_gone_is_never_used_again() {
        let (history, thing) = (History::default(), thing());
        let before = time::now();
        assert_eq!(thing.note(200, before, &history), None);
        thing.ends();
        assert_eq!(thing.note(200, before, &history), None, "it began before the end");
        let after = time::now() + Duration::from_millis(1);
        assert!(thing.note(200, after, &history).is_some());
        assert_eq!(thing.note(503, after, &history), None);
        assert_eq!(thing.note(403, after, &history), None);
    }

    #[test]
    fn what_was_seen_gone_does_not_come_back() {
        let (history, thing) = (History::default(), thing());
        assert_eq!(thing.note(403, time::now(), &history), None);
        let after = time::now() + Duration::from_millis(1);
        assert!(thing.note(200, after, &history).is_some());
    }

    #[test]
    fn what_was_to_live_is_not_refused() {
        let (history, thing) = (History::default(), Thing::that_lives("a child", "/v1/x", "t"));
        assert_eq!(thing.note(200, time::now(), &history), None);
        assert!(thing.note(403, time::now(), &history).is_some());
    }
}
