//! What lies outside the cluster: a door that takes keys and gives them back, slowly and not always.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use conclave_mount::testing::Outside;
use conclave_mount::{EngineError, ErrorCode};
use conclave_ports::Clock;
use futures::FutureExt;
use futures::future::BoxFuture;

use super::{Dice, SimClock, lock};

/// The door. It knows no process: what it took stays taken when whoever asked is dead.
pub(crate) struct Door {
    clock: SimClock,
    inner: Mutex<Inner>,
}

struct Inner {
    dice: Dice,
    /// It fails now and then.
    sticks: bool,
    /// Every key that ever opened it, and since when it does no more.
    keys: BTreeMap<String, Option<Duration>>,
}

impl Door {
    pub(super) fn new(clock: SimClock, seed: u64) -> Arc<Self> {
        let inner = Inner { dice: Dice::new(seed, 10), sticks: true, keys: BTreeMap::new() };
        Arc::new(Self { clock, inner: Mutex::new(inner) })
    }

    /// From now on it never fails.
    pub(crate) fn mend(&self) {
        self.lock().sticks = false;
    }

    /// How many keys open it.
    pub(crate) fn open_keys(&self) -> usize {
        self.lock().keys.values().filter(|closed| closed.is_none()).count()
    }

    /// Whether a key opened it at this moment or later.
    pub(crate) fn opened_at(&self, key: &str, moment: Duration) -> bool {
        self.lock().keys.get(key).is_some_and(|closed| closed.is_none_or(|at| at >= moment))
    }

    /// Takes its time; where it fails, it does so before or after it did what was asked.
    async fn work(&self) -> Result<(), EngineError> {
        let (pause, fails) = {
            let mut inner = self.lock();
            let fails = inner.dice.chance(50) && inner.sticks;
            (inner.dice.duration(500, 30_000), fails)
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

impl Outside for Door {
    fn take(self: Arc<Self>, key: String) -> BoxFuture<'static, Result<(), EngineError>> {
        async move {
            self.work().await?;
            self.lock().keys.insert(key, None);
            self.work().await
        }
        .boxed()
    }

    fn give_back<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<(), EngineError>> {
        async move {
            self.work().await?;
            let now = self.clock.elapsed();
            if let Some(closed) = self.lock().keys.get_mut(key) {
                closed.get_or_insert(now);
            }
            self.work().await
        }
        .boxed()
    }
}
