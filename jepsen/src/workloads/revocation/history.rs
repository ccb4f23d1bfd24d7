//! The invariant: access that was revoked stays revoked at every node.
//!
//! A grant counts as revoked once its revocation was acknowledged or a use of it was denied. A use
//! that starts later and succeeds is a violation. So an unacknowledged revocation may or may not
//! take effect, but is never undone.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use crate::http::{NodeClient, Request, Session};
use crate::seed::Seed;
use crate::time;

/// Access that can be revoked: a token and a path that it may read.
pub(super) struct Grant {
    /// A description for messages.
    pub(super) what: String,
    /// The request target to read with `token`.
    pub(super) target: String,
    pub(super) token: String,
    /// Whether it must survive the revocation of a related grant.
    pub(super) survives: bool,
    revoked_at: Mutex<Option<Instant>>,
}

/// All grants, and the outcomes of their revocations and uses.
#[derive(Default)]
pub(super) struct History {
    grants: Mutex<Vec<Arc<Grant>>>,
    violations: Mutex<Vec<String>>,
    pub(super) acknowledged: AtomicUsize,
    pub(super) unknown: AtomicUsize,
    /// Uses that succeeded before the revocation.
    pub(super) used: AtomicUsize,
    /// Uses that were denied after the revocation.
    pub(super) denied: AtomicUsize,
    /// Uses that timed out or were inconclusive, as at a partitioned node.
    pub(super) inconclusive: AtomicUsize,
}

impl Grant {
    pub(super) fn new(what: impl Into<String>, target: &str, token: &str) -> Arc<Self> {
        Arc::new(Self::with(what.into(), target, token, false))
    }

    pub(super) fn surviving(what: impl Into<String>, target: &str, token: &str) -> Arc<Self> {
        Arc::new(Self::with(what.into(), target, token, true))
    }

    fn with(what: String, target: &str, token: &str, survives: bool) -> Self {
        let (target, token) = (target.to_owned(), token.to_owned());
        Self { what, target, token, survives, revoked_at: Mutex::default() }
    }

    /// Records that the grant is revoked as of now, unless that was known earlier.
    pub(super) fn mark_revoked(&self) {
        let mut revoked_at = self.revoked_at.lock().unwrap_or_else(PoisonError::into_inner);
        revoked_at.get_or_insert(time::now());
    }

    fn revoked_at(&self) -> Option<Instant> {
        *self.revoked_at.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records the status of a use that began at `start`. Returns a violation, if it is one.
    fn record(&self, status: u16, start: Instant, history: &History) -> Option<String> {
        let count = |counter: &AtomicUsize| counter.fetch_add(1, Ordering::Relaxed);
        match (status, self.survives) {
            (200, true) => None,
            (200, false) => match self.revoked_at().filter(|revoked_at| *revoked_at < start) {
                Some(revoked_at) => Some(format!(
                    "used {:?} after its revocation",
                    start.duration_since(revoked_at)
                )),
                None => {
                    count(&history.used);
                    None
                }
            },
            (403 | 404, true) => Some("refused although still valid".to_owned()),
            (403 | 404, false) => {
                count(&history.denied);
                self.mark_revoked();
                None
            }
            _ => {
                count(&history.inconclusive);
                None
            }
        }
    }
}

impl History {
    /// Whether there were enough revocations, uses and denials for a valid run.
    pub(super) fn is_enough(&self) -> bool {
        let has = |counter: &AtomicUsize, min| counter.load(Ordering::Relaxed) >= min;
        has(&self.acknowledged, REVOCATIONS_MIN)
            && has(&self.used, USES_MIN)
            && has(&self.denied, DENIALS_MIN)
    }

    /// Adds a grant for the readers to use.
    pub(super) fn add(&self, grant: &Arc<Grant>) {
        self.grants.lock().unwrap_or_else(PoisonError::into_inner).push(grant.clone());
    }

    pub(super) fn grants(&self) -> Vec<Arc<Grant>> {
        self.grants.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(super) fn violations(&self) -> Vec<String> {
        self.violations.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Picks a random grant. Recent ones are favoured, because they expose a stale node.
    fn pick(&self, seed: &mut Seed) -> Option<Arc<Grant>> {
        let grants = self.grants.lock().unwrap_or_else(PoisonError::into_inner);
        let recent = grants.len().min(RECENT);
        let skip = if seed.below(2) == 0 { grants.len() - recent } else { 0 };
        let candidates = &grants[skip..];
        (!candidates.is_empty()).then(|| seed.pick(candidates).clone())
    }
}

/// A client that uses grants at one node.
pub(super) struct Reader {
    pub(super) node: NodeClient,
    session: Option<Session>,
    pub(super) history: Arc<History>,
}

impl Reader {
    pub(super) fn new(node: &NodeClient, history: &Arc<History>) -> Self {
        Self { node: node.clone(), session: None, history: history.clone() }
    }

    /// Uses random grants until `stop` is set.
    pub(super) async fn run(mut self, mut seed: Seed, stop: Arc<AtomicBool>) {
        while !stop.load(Ordering::Relaxed) {
            match self.history.pick(&mut seed) {
                Some(grant) => self.try_grant(&grant).await,
                None => time::sleep(BETWEEN).await,
            }
            if !time::has_thresholds() {
                time::sleep(BETWEEN_PACED).await;
            }
        }
    }

    /// Uses a grant once, and records the outcome.
    pub(super) async fn try_grant(&mut self, grant: &Grant) {
        let start = time::now();
        let status = time::timeout(USE_MAX, "a use", self.status(grant)).await;
        let status = status.ok().and_then(Result::ok);
        if status.is_none() {
            // A late response on this connection would be mistaken for the next one.
            self.session = None;
            time::sleep(BETWEEN).await;
        }
        let violation = grant.record(status.unwrap_or_default(), start, &self.history);
        if let Some(violation) = violation {
            let line = format!("{} at node {}: {violation}", grant.what, self.node.info.id);
            self.history.violations.lock().unwrap_or_else(PoisonError::into_inner).push(line);
        }
    }

    async fn status(&mut self, grant: &Grant) -> anyhow::Result<u16> {
        let mut session = match self.session.take() {
            Some(session) => session,
            None => self.node.session().await?,
        };
        let response = session.send(&Request::get(&grant.target, &grant.token)).await?;
        self.session = Some(session);
        Ok(response.status)
    }
}

const REVOCATIONS_MIN: usize = 40;
const USES_MIN: usize = 60;
const DENIALS_MIN: usize = 300;
const RECENT: usize = 12;
/// Longer than a partitioned node waits for a quorum, so that its response is observed.
const USE_MAX: Duration = Duration::from_millis(2300);
const BETWEEN: Duration = Duration::from_millis(20);
/// Leaves CPU time to other tests.
const BETWEEN_PACED: Duration = Duration::from_millis(50);

#[cfg(test)]
mod tests {
    use super::*;

    fn grant() -> Arc<Grant> {
        Grant::new("a token", "/v1/x", "t")
    }

    #[test]
    fn a_use_after_an_acknowledged_revocation_is_a_violation() {
        let (history, grant) = (History::default(), grant());
        let before = time::now();
        assert_eq!(grant.record(200, before, &history), None);
        grant.mark_revoked();
        assert_eq!(grant.record(200, before, &history), None, "it began before the revocation");
        let after = time::now() + Duration::from_millis(1);
        assert!(grant.record(200, after, &history).is_some());
        assert_eq!(grant.record(503, after, &history), None);
        assert_eq!(grant.record(403, after, &history), None);
    }

    #[test]
    fn a_use_after_a_denial_is_a_violation() {
        let (history, grant) = (History::default(), grant());
        assert_eq!(grant.record(403, time::now(), &history), None);
        let after = time::now() + Duration::from_millis(1);
        assert!(grant.record(200, after, &history).is_some());
    }

    #[test]
    fn denying_a_surviving_grant_is_a_violation() {
        let (history, grant) = (History::default(), Grant::surviving("a child", "/v1/x", "t"));
        assert_eq!(grant.record(200, time::now(), &history), None);
        assert!(grant.record(403, time::now(), &history).is_some());
    }
}
