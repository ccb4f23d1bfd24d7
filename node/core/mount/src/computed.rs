//! Long computations that the attempts at one request share.

use std::any::Any;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::network::NamespaceNetwork;
use crate::workers::compute;
use crate::{EngineError, Workers};

/// What was computed for one request. All attempts at it share this, and it ends with the request.
/// Else who lost a race while hashing a password would hash it again, and lose the next one.
#[derive(Clone, Default)]
pub struct Computed(Arc<Mutex<Vec<Box<dyn Any + Send>>>>, pub(crate) NamespaceNetwork);

impl Computed {
    /// What `work` returns, computed by a worker unless an earlier attempt did so. `from` is all that
    /// it depends on beside the request itself: where that is another, it is computed anew.
    /// Two things that are computed for one request must differ in the type of `from` or of the result.
    ///
    /// # Errors
    /// `Busy` where too much waits; `Internal` where the work ended without a result; those of
    /// `work`. None is kept.
    pub async fn once<K, T>(
        &self,
        workers: &dyn Workers,
        from: K,
        work: impl FnOnce() -> Result<T, EngineError> + Send + 'static,
    ) -> Result<T, EngineError>
    where
        K: PartialEq + Send + 'static,
        T: Clone + Send + 'static,
    {
        if let Some(result) = self.find(&from) {
            return Ok(result);
        }
        let result = compute(workers, work).await??;
        self.all().push(Box::new((from, result.clone())));
        Ok(result)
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

    fn find<K: PartialEq + 'static, T: Clone + 'static>(&self, from: &K) -> Option<T> {
        let all = self.all();
        let mut alike = all.iter().filter_map(|one| one.downcast_ref::<(K, T)>());
        alike.find(|(known, _)| known == from).map(|(_, result)| result.clone())
    }

    fn all(&self) -> MutexGuard<'_, Vec<Box<dyn Any + Send>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::Ordering;

    use futures::FutureExt;

    use super::*;
    use crate::testing::Counted;

    #[test]
    fn the_same_is_computed_once_and_an_error_is_not_kept() {
        let (computed, workers) = (Computed::default(), Counted::default());
        let attempt = |from: u32, result: Result<u32, &'static str>| {
            let work = move || result.map_err(EngineError::invalid);
            let result = computed.once(&workers, from, work).now_or_never().unwrap();
            (result.ok(), workers.0.load(Ordering::Relaxed))
        };
        assert_eq!(attempt(1, Err("no")), (None, 1));
        assert_eq!(attempt(1, Ok(10)), (Some(10), 2));
        assert_eq!(attempt(2, Ok(20)), (Some(20), 3));
        assert_eq!(attempt(1, Ok(30)), (Some(10), 3));
        assert_eq!(attempt(2, Ok(30)), (Some(20), 3));
    }
}
