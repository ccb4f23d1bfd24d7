//! Benches whose engine issues leased keys, either in its own storage or in an external system.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use conclave_core::testing::Bench;
use conclave_mount::testing::{ExternalSystem, LeasingEngine};
use conclave_mount::{EngineError, ErrorCode};
use futures::FutureExt;
use futures::future::{BoxFuture, pending, ready};

/// A fake external system that stores keys.
#[derive(Default)]
pub(crate) struct FakeSystem {
    pub(crate) keys: Mutex<BTreeSet<String>>,
    /// Creating and revoking keys fails.
    pub(crate) is_down: AtomicBool,
    /// Creating a key takes effect, but never returns.
    pub(crate) hangs: AtomicBool,
    /// The number of attempts to revoke a key.
    pub(crate) revocations: AtomicUsize,
}

impl FakeSystem {
    pub(crate) fn count(&self) -> usize {
        self.keys.lock().unwrap().len()
    }

    fn check(&self) -> Result<(), EngineError> {
        match self.is_down.load(Ordering::Relaxed) {
            true => Err(EngineError::new(ErrorCode::Unavailable, "the external system is down")),
            false => Ok(()),
        }
    }
}

impl ExternalSystem for FakeSystem {
    fn take(self: Arc<Self>, key: String) -> BoxFuture<'static, Result<(), EngineError>> {
        async move {
            self.check()?;
            self.keys.lock().unwrap().insert(key);
            if self.hangs.load(Ordering::Relaxed) {
                pending::<()>().await;
            }
            Ok(())
        }
        .boxed()
    }

    fn give_back<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<(), EngineError>> {
        self.revocations.fetch_add(1, Ordering::Relaxed);
        let checked = self.check();
        if checked.is_ok() {
            self.keys.lock().unwrap().remove(key);
        }
        ready(checked).boxed()
    }
}

/// A bench whose `secret/` mount issues keys that it stores itself.
pub(crate) fn lease_bench() -> Bench {
    let mut bench = Bench::new();
    bench.core = bench.core_with(Arc::new(LeasingEngine { kind: "kv", outside: None }));
    bench
}

/// A bench whose `secret/` mount creates keys in an external system.
pub(crate) fn external_bench() -> (Bench, Arc<FakeSystem>) {
    let (mut bench, external) = (Bench::new(), Arc::new(FakeSystem::default()));
    let engine = LeasingEngine { kind: "kv", outside: Some(external.clone()) };
    bench.core = bench.core_with(Arc::new(engine));
    (bench, external)
}
