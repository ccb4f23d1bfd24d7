//! The threads that run one key's calls. They start on demand, and end when idle.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::Duration;

use futures::channel::oneshot;

use crate::pkcs11::lock;
use crate::pkcs11::messages::Outcome;

pub(super) struct Pool {
    threads_max: u32,
    state: Mutex<State>,
    has_jobs: Condvar,
}

#[derive(Default)]
struct State {
    /// The supervisor limits the calls in flight, and cancelled ones are removed.
    jobs: VecDeque<(Work, oneshot::Sender<Outcome>)>,
    threads: u32,
    idle_threads: usize,
}

type Work = Box<dyn FnOnce() -> Outcome + Send>;

impl Pool {
    pub(super) fn new(threads_max: u32) -> Arc<Self> {
        Arc::new(Self { threads_max, state: Mutex::default(), has_jobs: Condvar::new() })
    }

    /// Returns `None` if the work panics or gets no thread. Work that has not started is abandoned
    /// with the future.
    pub(super) async fn run(
        self: &Arc<Self>,
        work: impl FnOnce() -> Outcome + Send + 'static,
    ) -> Option<Outcome> {
        let (sender, outcome) = oneshot::channel();
        self.submit(Box::new(work), sender);
        outcome.await.ok()
    }

    fn submit(self: &Arc<Self>, work: Work, sender: oneshot::Sender<Outcome>) {
        let mut state = lock(&self.state);
        state.jobs.retain(|(_, sender)| !sender.is_canceled());
        state.jobs.push_back((work, sender));
        if state.jobs.len() > state.idle_threads && state.threads < self.threads_max {
            let pool = self.clone();
            let thread = std::thread::Builder::new().name("pkcs11".into()).stack_size(STACK_BYTES);
            state.threads += u32::from(thread.spawn(move || pool.work()).is_ok());
        }
        if state.threads == 0 {
            state.jobs.clear();
        }
        drop(state);
        self.has_jobs.notify_one();
    }

    fn work(&self) {
        while let Some((work, sender)) = self.next_job() {
            if !sender.is_canceled()
                && let Ok(outcome) = catch_unwind(AssertUnwindSafe(work))
            {
                drop(sender.send(outcome));
            }
        }
    }

    /// Returns `None` if the thread must end.
    fn next_job(&self) -> Option<(Work, oneshot::Sender<Outcome>)> {
        let mut state = lock(&self.state);
        state.idle_threads += 1;
        let waited =
            self.has_jobs.wait_timeout_while(state, IDLE_TIME_MAX, |it| it.jobs.is_empty());
        let (mut state, _) = waited.unwrap_or_else(PoisonError::into_inner);
        state.idle_threads -= 1;
        let job = state.jobs.pop_front();
        state.threads -= u32::from(job.is_none());
        job
    }
}

/// What a C library gets by default.
const STACK_BYTES: usize = 8 << 20;
const IDLE_TIME_MAX: Duration = Duration::from_secs(10);
