//! The task queue and timers of a run. They are thread-local, because openraft's runtime interface
//! consists of static functions.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use futures::future::BoxFuture;
use rand::SeedableRng;
use rand::rngs::SmallRng;

use crate::SimInstant;

thread_local! {
    static CURRENT: RefCell<Option<Executor>> = const { RefCell::new(None) };
}

pub(crate) struct Executor {
    pub(crate) now: SimInstant,
    pub(crate) rng: SmallRng,
    /// Timers with equal deadlines fire in the order of their IDs.
    pub(crate) timers: BTreeMap<(SimInstant, u64), Waker>,
    tasks: BTreeMap<u64, BoxFuture<'static, ()>>,
    woken: VecDeque<Arc<TaskWaker>>,
    last_id: u64,
}

/// Runs tasks until `main` completes. Returns its output and a hash of the schedule.
pub(crate) fn run<F: Future>(seed: u64, main: F) -> (F::Output, u64) {
    let outer = CURRENT.replace(Some(Executor {
        now: SimInstant::START,
        rng: SmallRng::seed_from_u64(seed),
        timers: BTreeMap::new(),
        tasks: BTreeMap::new(),
        woken: VecDeque::from([TaskWaker::queued(MAIN)]),
        last_id: MAIN,
    }));
    let result = catch_unwind(AssertUnwindSafe(|| poll_until_done(main)));
    // Destructors may still read the time or spawn tasks.
    while let Some(task) = Executor::with(|executor| executor.tasks.pop_first()) {
        drop(task);
    }
    drop(CURRENT.replace(outer));
    result.unwrap_or_else(|panic| resume_unwind(panic))
}

fn poll_until_done<F: Future>(main: F) -> (F::Output, u64) {
    let (mut main, mut schedule) = (Box::pin(main), DefaultHasher::new());
    loop {
        let Some(next) = Executor::with(|executor| executor.woken.pop_front()) else {
            Executor::with(Executor::advance).into_values().for_each(Waker::wake);
            continue;
        };
        next.is_queued.store(false, Ordering::Relaxed);
        let (id, waker) = (next.id, Waker::from(next));
        (id, Executor::with(|executor| executor.now)).hash(&mut schedule);
        let mut context = Context::from_waker(&waker);
        if id == MAIN {
            if let Poll::Ready(output) = main.as_mut().poll(&mut context) {
                return (output, schedule.finish());
            }
        } else if let Some(mut task) = Executor::with(|executor| executor.tasks.remove(&id))
            && task.as_mut().poll(&mut context).is_pending()
        {
            Executor::with(|executor| executor.tasks.insert(id, task));
        }
    }
}

impl Executor {
    /// Accesses this thread's run. **`access` must not poll, wake or drop a task.**
    pub(crate) fn with<T>(access: impl FnOnce(&mut Self) -> T) -> T {
        Self::try_with(access).expect("the caller runs inside `SimRuntime::block_on`")
    }

    /// Like [`Self::with`], but does nothing once the run has ended.
    pub(crate) fn try_with<T>(access: impl FnOnce(&mut Self) -> T) -> Option<T> {
        CURRENT.try_with(|current| current.borrow_mut().as_mut().map(access)).ok().flatten()
    }

    pub(crate) fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    pub(crate) fn spawn(&mut self, task: BoxFuture<'static, ()>) {
        let id = self.next_id();
        self.tasks.insert(id, task);
        self.woken.push_back(TaskWaker::queued(id));
    }

    /// Moves the clock to the next deadline, and returns the timers that are then due.
    fn advance(&mut self) -> BTreeMap<(SimInstant, u64), Waker> {
        self.now = self.timers.keys().next().expect("a run without timers is deadlocked").0;
        let later = self.timers.split_off(&(self.now, u64::MAX));
        std::mem::replace(&mut self.timers, later)
    }
}

struct TaskWaker {
    id: u64,
    is_queued: AtomicBool,
}

impl TaskWaker {
    fn queued(id: u64) -> Arc<Self> {
        Arc::new(Self { id, is_queued: AtomicBool::new(true) })
    }
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        if !self.is_queued.swap(true, Ordering::Relaxed) {
            Executor::try_with(|executor| executor.woken.push_back(self));
        }
    }
}

/// The task ID of the future that was passed to [`run`].
const MAIN: u64 = 0;
