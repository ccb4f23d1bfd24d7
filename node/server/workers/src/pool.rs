//! Threads that serve a [`FairQueue`].

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};

use crate::queue::FairQueue;

pub(crate) type Work = Box<dyn FnOnce() + Send>;

/// A thread pool. Threads start on demand, and exit once the pool is dropped and its queue is
/// empty.
pub(crate) struct Pool(Arc<Shared>);

/// The OS scheduling priority of a pool's threads, relative to the async runtime's threads. Each
/// value is added to the process's nice value.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Priority {
    Same = 0,
    /// A quarter of a busy core.
    Reduced = 5,
    /// A tenth of a busy core, so the thread is never starved.
    Lower = 10,
}

struct Shared {
    state: Mutex<State>,
    changed: Condvar,
    priority: Priority,
}

struct State {
    queue: FairQueue<Work>,
    threads: usize,
    is_closed: bool,
}

impl Pool {
    /// Starts a pool in which the work of one owner (a namespace) may occupy `share` threads.
    pub(crate) fn start(share: usize, priority: Priority) -> io::Result<Self> {
        let state =
            Mutex::new(State { queue: FairQueue::new(share), threads: 1, is_closed: false });
        let pool = Self(Arc::new(Shared { state, changed: Condvar::new(), priority }));
        pool.add_thread().map(|()| pool)
    }

    /// Queues `work`, unless its owner's queue is full.
    pub(crate) fn offer(&self, owner: &str, work: Work) -> bool {
        let state = self.0.lock();
        let has_room = state.queue.has_room(owner);
        if has_room {
            self.enqueue(state, owner, work);
        }
        has_room
    }

    /// Queues `work` even if its owner's queue is full. The caller must bound the queue's length.
    pub(crate) fn push(&self, owner: &str, work: Work) {
        self.enqueue(self.0.lock(), owner, work);
    }

    fn enqueue(&self, mut state: MutexGuard<'_, State>, owner: &str, work: Work) {
        state.queue.push(owner, work);
        if state.threads < state.queue.threads_max() && state.threads < state.queue.demand() {
            // If the thread cannot be spawned, the work waits for an existing one.
            state.threads += usize::from(self.add_thread().is_ok());
        }
        drop(state);
        self.0.changed.notify_one();
    }

    fn add_thread(&self) -> io::Result<()> {
        let shared = self.0.clone();
        std::thread::Builder::new().name("worker".into()).spawn(move || shared.serve()).map(drop)
    }
}

impl Drop for Pool {
    fn drop(&mut self) {
        self.0.lock().is_closed = true;
        self.0.changed.notify_all();
    }
}

impl Shared {
    fn serve(&self) {
        if self.priority != Priority::Same
            && let Err(error) = lower_priority(self.priority)
        {
            tracing::warn!(%error, "cannot lower the priority of a worker thread");
        }
        let mut state = self.lock();
        loop {
            if let Some((owner, work)) = state.queue.pop() {
                drop(state);
                // The panic hook logs a panic, and the waiting caller finds its channel closed.
                drop(catch_unwind(AssertUnwindSafe(work)));
                state = self.lock();
                state.queue.finish(&owner);
            } else if state.is_closed {
                return;
            } else {
                state = self.changed.wait(state).unwrap_or_else(PoisonError::into_inner);
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Sets the calling thread's nice value to the main thread's plus `priority`. On Linux, each
/// thread has its own value, and the process ID selects the main thread.
fn lower_priority(priority: Priority) -> rustix::io::Result<()> {
    use rustix::process::{getpid, getpriority_process, setpriority_process};
    setpriority_process(None, getpriority_process(Some(getpid()))? + priority as i32)
}
