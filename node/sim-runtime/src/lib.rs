//! openraft's runtime interface on one thread, with virtual time and seeded randomness.
//!
//! Tasks run in the order in which they were woken. Time advances only when no task can run, so one
//! seed always produces the same run. The server never uses this crate.
//!
//! openraft's own `openraft-rt-sim` has no release that compiles with openraft 0.10.2.

mod executor;
mod time;
mod watch;

use std::io;
use std::panic::AssertUnwindSafe;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use openraft::impls::TokioRuntime;
use openraft::{AsyncRuntime, Instant, OptionalSend};
use rand::SeedableRng;
use rand::rngs::SmallRng;
use tokio::sync::oneshot;

use executor::Executor;
pub use time::{SimInstant, Sleep, Timeout};
pub use watch::{OrderedWatch, Receiver, Sender};

/// The simulated runtime. Each `block_on` is one run, whose remaining tasks end with it.
#[derive(Debug)]
pub struct SimRuntime {
    seed: u64,
    schedule_hash: u64,
}

impl SimRuntime {
    /// A runtime whose random numbers derive from `seed`.
    #[must_use]
    pub fn with_seed(seed: u64) -> Self {
        Self { seed, schedule_hash: 0 }
    }

    /// A hash of which task ran at which time in the latest run.
    #[must_use]
    pub fn schedule_hash(&self) -> u64 {
        self.schedule_hash
    }
}

impl AsyncRuntime for SimRuntime {
    /// The message of the task's panic.
    type JoinError = String;
    type JoinHandle<T: OptionalSend + 'static> = BoxFuture<'static, Result<T, String>>;
    type Sleep = Sleep;
    type Instant = SimInstant;
    type TimeoutError = io::ErrorKind;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = Timeout<T>;
    type ThreadLocalRng = SmallRng;
    type Watch = OrderedWatch;
    // These are fair, and need no tokio runtime.
    type Mpsc = <TokioRuntime as AsyncRuntime>::Mpsc;
    type Oneshot = <TokioRuntime as AsyncRuntime>::Oneshot;
    type Mutex<T: OptionalSend + 'static> = <TokioRuntime as AsyncRuntime>::Mutex<T>;

    fn new(_threads: usize) -> Self {
        Self::with_seed(0)
    }

    fn block_on<F: Future<Output = T>, T>(&mut self, future: F) -> T {
        let (output, schedule_hash) = executor::run(self.seed, future);
        self.schedule_hash = schedule_hash;
        output
    }

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        let (sender, receiver) = oneshot::channel();
        let task = AssertUnwindSafe(future).catch_unwind().map(|result| drop(sender.send(result)));
        Executor::with(|executor| executor.spawn(task.boxed()));
        Box::pin(async move {
            receiver.await.expect("a task ends only with its run").map_err(|panic| {
                let literal = panic.downcast_ref::<&str>().map(ToString::to_string);
                literal.or_else(|| panic.downcast_ref::<String>().cloned()).unwrap_or_default()
            })
        })
    }

    /// Runs `work` at once, because a thread would finish at an unpredictable time.
    fn spawn_blocking<F, T>(work: F) -> impl Future<Output = io::Result<T>> + Send
    where
        F: FnOnce() -> T + Send + 'static,
        T: Send + 'static,
    {
        std::future::ready(Ok(work()))
    }

    fn is_panic(_error: &String) -> bool {
        true
    }

    fn sleep(duration: Duration) -> Sleep {
        Sleep::until(SimInstant::now() + duration)
    }

    fn sleep_until(deadline: SimInstant) -> Sleep {
        Sleep::until(deadline)
    }

    fn timeout<R, F>(duration: Duration, future: F) -> Self::Timeout<R, F>
    where
        F: Future<Output = R> + OptionalSend,
    {
        Timeout::new(Self::sleep(duration), future)
    }

    fn timeout_at<R, F>(deadline: SimInstant, future: F) -> Self::Timeout<R, F>
    where
        F: Future<Output = R> + OptionalSend,
    {
        Timeout::new(Sleep::until(deadline), future)
    }

    fn thread_rng() -> SmallRng {
        Executor::with(|executor| SmallRng::from_rng(&mut executor.rng))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_passes_openrafts_runtime_suite() {
        openraft::testing::runtime::Suite::<SimRuntime>::test_all_on(&mut SimRuntime::with_seed(1));
    }
}
