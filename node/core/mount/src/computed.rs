//! Expensive results that are shared by all attempts at one request. An *attempt* is one run of the
//! handler, which runs again if its commit conflicts.

use std::any::Any;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use crate::workers::compute;
use crate::{EngineError, Network, Workers};

/// The state of one request that outlives an attempt. Without it, a login that had a write conflict
/// would hash its password again, and so be likely to have another conflict.
#[derive(Clone, Default)]
pub struct Computed {
    shared: Arc<Shared>,
    /// The request's [`Network::for_namespace`], made when a handler first needs it.
    network: OnceLock<Arc<dyn Network>>,
}

#[derive(Default)]
struct Shared {
    /// Pairs of a key and its result.
    results: Mutex<Vec<Box<dyn Any + Send>>>,
    /// Whether the request may have changed an external system.
    has_acted: AtomicBool,
}

// `network` is written once, so a panic cannot leave it inconsistent.
impl UnwindSafe for Computed {}
impl RefUnwindSafe for Computed {}

impl Computed {
    /// Runs `work` on a worker thread, unless an earlier attempt did so with an equal `key`.
    ///
    /// `key` must hold every input other than the request itself. Two different computations in one
    /// request must differ in the type of `key` or of the result.
    ///
    /// # Errors
    /// `Busy` if the queue is full, `Internal` if the work panicked, or the error of `work`. Errors
    /// are not kept.
    pub async fn once<K, T>(
        &self,
        workers: &dyn Workers,
        key: K,
        work: impl FnOnce() -> Result<T, EngineError> + Send + 'static,
    ) -> Result<T, EngineError>
    where
        K: PartialEq + Send + 'static,
        T: Clone + Send + 'static,
    {
        if let Some(result) = self.find(&key) {
            return Ok(result);
        }
        let result = compute(workers, work).await??;
        self.all().push(Box::new((key, result.clone())));
        Ok(result)
    }

    /// Awaits `work`, which changes an external system, unless an earlier attempt did so for an
    /// equal `key`. From then on, the request is not forwarded to another leader.
    ///
    /// # Errors
    /// The error of `work`, in every attempt.
    pub async fn act<K, T>(
        &self,
        key: K,
        work: impl Future<Output = Result<T, EngineError>>,
    ) -> Result<T, EngineError>
    where
        K: PartialEq + Send + 'static,
        T: Clone + Send + 'static,
    {
        self.set_acted();
        self.remember(key, work).await
    }

    /// Records that the request may have changed an external system.
    pub fn set_acted(&self) {
        self.shared.has_acted.store(true, Ordering::Relaxed);
    }

    /// Whether [`act`](Self::act) or [`set_acted`](Self::set_acted) was called.
    pub fn has_acted(&self) -> bool {
        self.shared.has_acted.load(Ordering::Relaxed)
    }

    /// Keeps `guard` until the request ends.
    pub fn keep(&self, guard: impl Any + Send) {
        self.all().push(Box::new(guard));
    }

    /// Whether a `T` is [kept](Self::keep).
    pub fn keeps<T: Any>(&self) -> bool {
        self.all().iter().any(|kept| kept.is::<T>())
    }

    /// The request's network, which `make` creates on first use.
    pub(crate) fn network(&self, make: impl FnOnce() -> Arc<dyn Network>) -> &Arc<dyn Network> {
        self.network.get_or_init(make)
    }

    /// Awaits `work` unless an earlier attempt did so for an equal `key`. Errors are kept too.
    pub(crate) async fn remember<K, T>(
        &self,
        key: K,
        work: impl Future<Output = Result<T, EngineError>>,
    ) -> Result<T, EngineError>
    where
        K: PartialEq + Send + 'static,
        T: Clone + Send + 'static,
    {
        if let Some(outcome) = self.find::<K, Result<T, EngineError>>(&key) {
            return outcome;
        }
        let outcome = work.await;
        self.all().push(Box::new((key, outcome.clone())));
        outcome
    }

    fn find<K: PartialEq + 'static, T: Clone + 'static>(&self, key: &K) -> Option<T> {
        let all = self.all();
        let mut candidates = all.iter().filter_map(|one| one.downcast_ref::<(K, T)>());
        candidates.find(|(known, _)| known == key).map(|(_, result)| result.clone())
    }

    fn all(&self) -> MutexGuard<'_, Vec<Box<dyn Any + Send>>> {
        self.shared.results.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;
    use crate::testing::Counted;

    #[test]
    fn a_result_is_computed_once_per_key_and_errors_are_not_kept() {
        let (computed, workers) = (Computed::default(), Counted::default());
        let attempt = |key: u32, result: Result<u32, &'static str>| {
            let work = move || result.map_err(EngineError::invalid);
            let result = computed.once(&workers, key, work).now_or_never().unwrap();
            (result.ok(), workers.0.load(Ordering::Relaxed))
        };
        assert_eq!(attempt(1, Err("no")), (None, 1));
        assert_eq!(attempt(1, Ok(10)), (Some(10), 2));
        assert_eq!(attempt(2, Ok(20)), (Some(20), 3));
        assert_eq!(attempt(1, Ok(30)), (Some(10), 3));
        assert_eq!(attempt(2, Ok(30)), (Some(20), 3));
    }
}
