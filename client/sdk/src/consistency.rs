//! What a client tracks to read from stale replicas: its last write, and the age of their state.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use http::HeaderMap;

/// The revision of a client's last write. No replica serves that client from older state.
///
/// Clones share the revision. To carry it to another client or process, see
/// [`ConnectOptions::with_last_write`](crate::ConnectOptions::with_last_write).
#[derive(Debug, Clone, Default)]
pub struct LastWrite(Arc<AtomicU64>);

impl LastWrite {
    /// The revision; 0 if nothing was written.
    pub fn revision(&self) -> u64 {
        self.0.load(Ordering::Acquire)
    }

    /// Requires at least `revision` from now on.
    pub fn raise(&self, revision: u64) {
        self.0.fetch_max(revision, Ordering::AcqRel);
    }

    /// Records a write that started when the revision was `before`. A lower result means that the
    /// cluster was recovered or replaced, so the old revision no longer applies.
    pub(crate) fn record(&self, before: u64, revision: u64) {
        if revision > 0
            && self
                .0
                .compare_exchange(before, revision, Ordering::AcqRel, Ordering::Acquire)
                .is_err()
        {
            self.raise(revision);
        }
    }
}

/// Runs `calls`, and also returns the age of the oldest state that served one of them. It is `None`
/// if they were all linearizable. Calls in other tasks do not count.
///
/// ```no_run
/// # async fn example(client: conclave_sdk::Client) {
/// let kv = client.kv("secret").with_read_level(conclave_sdk::ReadLevel::Stale);
/// let (secret, age) = conclave_sdk::with_state_age(kv.get("app", None)).await;
/// # }
/// ```
pub async fn with_state_age<F: Future>(calls: F) -> (F::Output, Option<Duration>) {
    let measured = async { (calls.await, OLDEST.with(Cell::get)) };
    let (output, age) = OLDEST.scope(Cell::new(None), measured).await;
    // For an enclosing call.
    record_age(age);
    (output, age)
}

/// The state that served one attempt.
#[derive(Clone, Copy, Default)]
pub(crate) struct ServedState {
    age: Option<Duration>,
    /// Whether the node used its outage allowance. It then changed nothing.
    pub(crate) is_cut_off: bool,
}

impl ServedState {
    /// Runs one attempt. Its age counts only once it is [accepted](Self::accept).
    pub(crate) fn of<F: Future>(attempt: F) -> impl Future<Output = (F::Output, Self)> {
        // The block below would otherwise store it twice.
        let attempt = Box::pin(attempt);
        ATTEMPT.scope(Cell::default(), async { (attempt.await, ATTEMPT.with(Cell::get)) })
    }

    pub(crate) fn accept(self) {
        record_age(self.age);
    }
}

/// Passes the age in a response's headers to [`with_state_age`].
pub(crate) fn observe_age(headers: &HeaderMap) {
    let Some(age_ms) = number(headers, STATE_AGE) else { return };
    let age = Some(Duration::from_millis(age_ms));
    let state = ServedState { age, is_cut_off: headers.contains_key(CUT_OFF) };
    if ATTEMPT.try_with(|attempt| attempt.set(state)).is_err() {
        state.accept();
    }
}

fn record_age(age: Option<Duration>) {
    // This fails if no caller wants the age.
    let _ = OLDEST.try_with(|oldest| oldest.set(oldest.get().max(age)));
}

pub(crate) fn number(headers: &HeaderMap, name: &str) -> Option<u64> {
    headers.get(name)?.to_str().ok()?.parse().ok()
}

tokio::task_local! {
    static ATTEMPT: Cell<ServedState>;
    static OLDEST: Cell<Option<Duration>>;
}

pub(crate) const CONSISTENCY: &str = "x-conclave-consistency";
pub(crate) const LAST_WRITE: &str = "x-conclave-last-write";
const CUT_OFF: &str = "x-conclave-cut-off";
const STATE_AGE: &str = "x-conclave-state-age-ms";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_later_write_lowers_the_revision() {
        let last = LastWrite::default();
        last.record(0, 9);
        last.record(0, 8);
        last.record(9, 0);
        assert_eq!(last.revision(), 9);
        last.record(9, 3);
        assert_eq!(last.revision(), 3);
    }
}
