//! An in-memory ledger and deterministic ports for tests.

mod ledger;

use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use conclave_barrier::{Barrier, NewBarrier, NewRecipient, SealKey};
use conclave_memory::SecretKey;
use conclave_ports::{Clock, Ports, Rng, Spawn};
use futures::FutureExt;
use futures::future::{BoxFuture, pending, ready};

pub use ledger::{MemoryLedger, SESSIONS_MAX};

const START_MS: u64 = 1_521_685_466_945;

/// A manual clock, counter-based randomness and a manual task queue.
#[derive(Default)]
pub struct World {
    counter: AtomicU64,
    pub out_of_time: AtomicBool,
    /// The value of [`Clock::monotonic`].
    pub monotonic_ms: AtomicU64,
    /// The wall clock follows the time of this ledger.
    ledger: Option<Arc<MemoryLedger>>,
    /// How far the wall clock is behind the cluster's time.
    pub wall_behind_ms: AtomicU64,
    /// Tasks that were started and wait for [`World::run_tasks`].
    tasks: Mutex<Vec<BoxFuture<'static, ()>>>,
}

impl World {
    /// A world whose wall clock follows the ledger's time.
    pub fn following(ledger: &Arc<MemoryLedger>) -> Self {
        Self { ledger: Some(ledger.clone()), ..Self::default() }
    }

    /// A world that follows another ledger, and has other random numbers.
    #[must_use]
    pub fn diverging(&self, ledger: &Arc<MemoryLedger>) -> Self {
        let mut seed = [0; 8];
        self.fill(&mut seed);
        Self { counter: u64::from_be_bytes(seed).into(), ..Self::following(ledger) }
    }

    /// The clock, randomness and tasks of this world.
    pub fn ports(self: &Arc<Self>) -> Ports {
        Ports { clock: self.clone(), rng: self.clone(), spawn: self.clone() }
    }

    /// Polls each newly spawned task once, then drops it. Returns whether there were any.
    pub fn run_tasks(&self) -> bool {
        let tasks = std::mem::take(&mut *self.tasks.lock().unwrap());
        let any = !tasks.is_empty();
        for task in tasks {
            let _ = task.now_or_never();
        }
        any
    }
}

impl Clock for World {
    fn wall_ms(&self) -> u64 {
        let ledger = self.ledger.as_ref();
        let cluster_ms = ledger.map_or(START_MS, |ledger| ledger.now_ms.load(Ordering::Relaxed));
        let set_back_ms = ledger.map_or(0, |it| it.set_back_ms.swap(0, Ordering::Relaxed));
        self.wall_behind_ms.fetch_sub(set_back_ms, Ordering::Relaxed);
        cluster_ms - self.wall_behind_ms.load(Ordering::Relaxed)
    }

    fn monotonic(&self) -> Duration {
        Duration::from_millis(self.monotonic_ms.load(Ordering::Relaxed))
    }

    fn sleep(&self, _: Duration) -> BoxFuture<'static, ()> {
        if self.out_of_time.load(Ordering::Relaxed) {
            Box::pin(ready(()))
        } else {
            Box::pin(pending())
        }
    }
}

impl Rng for World {
    fn fill(&self, out: &mut [u8]) {
        for chunk in out.chunks_mut(32) {
            let counter = self.counter.fetch_add(1, Ordering::Relaxed).to_be_bytes();
            let digest = ring::digest::digest(&ring::digest::SHA256, &counter);
            chunk.copy_from_slice(&digest.as_ref()[..chunk.len()]);
        }
    }
}

impl Spawn for World {
    fn spawn(&self, _: &'static str, task: BoxFuture<'static, ()>) {
        self.tasks.lock().unwrap().push(task);
    }
}

/// The barrier of a cluster that is not initialized yet.
pub fn new_barrier(ledger: &Arc<MemoryLedger>, ports: &Ports) -> NewBarrier {
    let key = SealKey::new(SecretKey::fill_with(|key| *key = [7; 32]));
    let recipient = NewRecipient { kind: "static".into(), shares: 1, threshold: 1, key };
    NewBarrier::make(ledger.clone(), ports.clone(), [1; 16], "test", vec![recipient])
        .unwrap_or_else(|error| panic!("{error}"))
}

/// Runs a future to completion. Panics if it is pending without having woken itself.
pub fn finish<F: Future>(future: F) -> F::Output {
    struct Woken(AtomicBool);
    impl Wake for Woken {
        fn wake(self: Arc<Self>) {
            self.0.store(true, Ordering::Relaxed);
        }
    }
    let woken = Arc::new(Woken(AtomicBool::new(false)));
    let (waker, mut future) = (Waker::from(woken.clone()), pin!(future));
    loop {
        if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
            return output;
        }
        assert!(
            woken.0.swap(false, Ordering::Relaxed),
            "the future is pending and nothing will wake it"
        );
    }
}

/// An open barrier on an empty ledger.
pub struct Fixture {
    /// Encrypted storage.
    pub barrier: Arc<Barrier>,
    /// Deterministic ports.
    pub ports: Ports,
}

impl Default for Fixture {
    fn default() -> Self {
        let ledger = Arc::new(MemoryLedger::new());
        let ports = Arc::new(World::following(&ledger)).ports();
        let new = new_barrier(&ledger, &ports);
        let tx = new.transaction();
        let barrier = finish(new.commit(tx)).unwrap_or_else(|error| panic!("{error}"));
        Self { barrier, ports }
    }
}
