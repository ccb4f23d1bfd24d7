//! The outside world of a node's logic: time, randomness and tasks.
//!
//! Everything that decides takes these as parameters, so that a whole cluster runs in one thread
//! under one seed. The real implementations live in `conclave-system`, the simulated ones in
//! `conclave-sim`; nothing else reads a clock or a random source or starts a task.

use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;

/// Wall-clock and monotonic time, and sleeping.
pub trait Clock: Send + Sync + 'static {
    /// Milliseconds since the Unix epoch. May jump.
    fn wall_ms(&self) -> u64;

    /// Time since an arbitrary origin, never going back, counting suspended time.
    fn monotonic(&self) -> Duration;

    /// Completes once `duration` of monotonic time has passed.
    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()>;
}

/// A cryptographically strong random source.
pub trait Rng: Send + Sync + 'static {
    /// Fills `out` with random bytes. A source that fails ends the process: no caller can go on
    /// without it.
    fn fill(&self, out: &mut [u8]);
}

/// Starts tasks that outlive their caller.
pub trait Spawn: Send + Sync + 'static {
    /// Runs `task` until it ends. The name is for traces.
    fn spawn(&self, name: &'static str, task: BoxFuture<'static, ()>);

    /// Runs `task` where it may block and hold up nobody: on a thread of its own. Where nothing can
    /// block, it runs like any other.
    fn spawn_apart(&self, name: &'static str, task: BoxFuture<'static, ()>) {
        self.spawn(name, task);
    }

    /// Runs a task that serves one request, job or connection, so that a panic ends only that task.
    /// A panic in a task of [`Self::spawn`] stops the node, which depends on it.
    fn spawn_contained(&self, name: &'static str, task: BoxFuture<'static, ()>) {
        self.spawn(name, Box::pin(AssertUnwindSafe(task).catch_unwind().map(drop)));
    }
}

/// The ports of one node, handed down from the composition root.
#[derive(Clone)]
pub struct Ports {
    /// Time.
    pub clock: Arc<dyn Clock>,
    /// Randomness.
    pub rng: Arc<dyn Rng>,
    /// Tasks.
    pub spawn: Arc<dyn Spawn>,
}

/// The time ran out before the future completed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Elapsed;

impl Ports {
    /// `N` random bytes.
    pub fn random<const N: usize>(&self) -> [u8; N] {
        let mut bytes = [0; N];
        self.rng.fill(&mut bytes);
        bytes
    }

    /// Runs `future` for at most `limit`.
    ///
    /// # Errors
    /// [`Elapsed`] where the limit came first; the future is dropped then.
    pub fn within<F: Future>(&self, limit: Duration, future: F) -> Within<'_, F> {
        Within { future, clock: &*self.clock, limit, timer: None }
    }
}

pin_project_lite::pin_project! {
    /// The future of [`Ports::within`]. An `async fn` would hold `F` twice, and every request passes several.
    #[must_use = "futures do nothing unless they are awaited"]
    pub struct Within<'a, F> {
        #[pin]
        future: F,
        clock: &'a dyn Clock,
        limit: Duration,
        // What is ready at once needs none.
        timer: Option<BoxFuture<'static, ()>>,
    }
}

impl<F: Future> Future for Within<'_, F> {
    type Output = Result<F::Output, Elapsed>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.project();
        if let Poll::Ready(value) = this.future.poll(context) {
            return Poll::Ready(Ok(value));
        }
        let timer = this.timer.get_or_insert_with(|| this.clock.sleep(*this.limit));
        timer.as_mut().poll(context).map(|()| Err(Elapsed))
    }
}

/// Completes at the second poll, after everything that was runnable ran. Works on any runtime.
pub async fn yield_once() {
    let mut yielded = false;
    std::future::poll_fn(move |context| {
        if std::mem::replace(&mut yielded, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}
