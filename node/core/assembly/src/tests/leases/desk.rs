//! Benches whose engine issues leased keys, either in its own storage or in an external system.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use conclave_kernel::testing::finish;
use conclave_mount::testing::{Lender, Outside};
use conclave_mount::{EngineError, ErrorCode, Operation};
use futures::FutureExt;
use futures::future::{BoxFuture, pending, ready};
use serde_json::{Value, json};

use crate::testing::Bench;

/// A fake external system that stores keys.
#[derive(Default)]
pub(super) struct Door {
    pub(super) keys: Mutex<BTreeSet<String>>,
    /// Creating and revoking keys fails.
    pub(super) broken: AtomicBool,
    /// Creating a key takes effect, but never returns.
    pub(super) hangs: AtomicBool,
    /// The number of attempts to revoke a key.
    pub(super) returns: AtomicUsize,
}

impl Door {
    pub(super) fn count(&self) -> usize {
        self.keys.lock().unwrap().len()
    }

    fn check(&self) -> Result<(), EngineError> {
        match self.broken.load(Ordering::Relaxed) {
            true => Err(EngineError::new(ErrorCode::Unavailable, "the external system is down")),
            false => Ok(()),
        }
    }
}

impl Outside for Door {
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
        self.returns.fetch_add(1, Ordering::Relaxed);
        let checked = self.check();
        if checked.is_ok() {
            self.keys.lock().unwrap().remove(key);
        }
        ready(checked).boxed()
    }
}

/// A bench whose `secret/` mount issues keys that it stores itself.
pub(crate) fn with_rows() -> Bench {
    let mut bench = Bench::new();
    bench.core = bench.core_with(Arc::new(Lender { kind: "kv", outside: None }));
    bench
}

/// A bench whose `secret/` mount creates keys in an external system.
pub(super) fn with_door() -> (Bench, Arc<Door>) {
    let (mut bench, door) = (Bench::new(), Arc::new(Door::default()));
    let lender = Lender { kind: "kv", outside: Some(door.clone()) };
    bench.core = bench.core_with(Arc::new(lender));
    (bench, door)
}

impl Bench {
    /// The id of a lease that this token is given.
    pub(in crate::tests) fn borrow(&self, token: &str, path: &str) -> String {
        let answer = self.as_token(token, Operation::Read, path, &Value::Null).unwrap();
        assert!(answer.lease_id.starts_with(path), "{}", answer.lease_id);
        answer.lease_id
    }

    pub(in crate::tests) fn is_lent(&self, id: &str) -> bool {
        self.write("sys/leases/lookup", &json!({"lease_id": id})).is_ok()
    }

    /// The leader does all that there is to do now.
    pub(in crate::tests) fn tend(&self) {
        for _ in 0..200 {
            let more = finish(self.core.tend_leases()).unwrap();
            if !self.world.run_tasks() && !more {
                return;
            }
        }
        panic!("there is no end to it");
    }

    /// Rows of mounts that are gone are swept as far as they may be.
    pub(in crate::tests) fn keep_house(&self) {
        (0..5).for_each(|_| finish(self.core.maintain()).unwrap());
    }

    /// Time passes, and the leader looks.
    pub(in crate::tests) fn tend_after(&self, seconds: u64) {
        self.wait(seconds * 1000);
        self.tend();
    }
}
