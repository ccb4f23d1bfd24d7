//! A slow and unreliable external system in which leased credentials are created and revoked.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use conclave_mount::testing;
use conclave_mount::{EngineError, ErrorCode};
use conclave_ports::Clock;
use futures::FutureExt;
use futures::future::BoxFuture;

use super::{Prng, SimClock, lock};

/// The external system. Its state survives the crash of the process that changed it.
pub(crate) struct ExternalSystem {
    clock: SimClock,
    inner: Mutex<Inner>,
}

struct Inner {
    rng: Prng,
    /// Whether calls sometimes fail.
    flaky: bool,
    /// Every credential ever created, with the time of its revocation.
    credentials: BTreeMap<String, Option<Duration>>,
}

impl ExternalSystem {
    pub(super) fn new(clock: SimClock, seed: u64) -> Arc<Self> {
        let inner = Inner { rng: Prng::new(seed, 10), flaky: true, credentials: BTreeMap::new() };
        Arc::new(Self { clock, inner: Mutex::new(inner) })
    }

    /// Stops injecting failures.
    pub(crate) fn heal(&self) {
        self.lock().flaky = false;
    }

    /// The number of credentials that are not revoked.
    pub(crate) fn valid_credentials(&self) -> usize {
        self.lock().credentials.values().filter(|revoked_at| revoked_at.is_none()).count()
    }

    /// Whether `key` was created, and was not revoked before `time`.
    pub(crate) fn was_valid_at(&self, key: &str, time: Duration) -> bool {
        self.lock()
            .credentials
            .get(key)
            .is_some_and(|revoked_at| revoked_at.is_none_or(|at| at >= time))
    }

    /// Simulates one direction of a call, which takes time and may fail. A call can therefore fail
    /// before or after it takes effect.
    async fn transmit(&self) -> Result<(), EngineError> {
        let (pause, fails) = {
            let mut inner = self.lock();
            let fails = inner.rng.chance(50) && inner.flaky;
            (inner.rng.duration(500, 30_000), fails)
        };
        self.clock.sleep(pause).await;
        match fails {
            true => Err(EngineError::new(ErrorCode::Unavailable, "the external system failed")),
            false => Ok(()),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        lock(&self.inner)
    }
}

impl testing::ExternalSystem for ExternalSystem {
    fn take(self: Arc<Self>, key: String) -> BoxFuture<'static, Result<(), EngineError>> {
        async move {
            self.transmit().await?;
            self.lock().credentials.insert(key, None);
            self.transmit().await
        }
        .boxed()
    }

    fn give_back<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<(), EngineError>> {
        async move {
            self.transmit().await?;
            let now = self.clock.elapsed();
            if let Some(revoked_at) = self.lock().credentials.get_mut(key) {
                revoked_at.get_or_insert(now);
            }
            self.transmit().await
        }
        .boxed()
    }
}
