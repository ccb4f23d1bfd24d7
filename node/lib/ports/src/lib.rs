//! The interfaces through which a node's logic gets time, randomness and tasks.
//!
//! No other code reads a clock, draws random bytes or spawns a task directly, so a whole cluster
//! can be simulated on one thread from one seed. The real implementations are in `conclave-system`
//! and the simulated ones in `conclave-sim`.

#[doc(hidden)]
pub mod internal;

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

    /// Time since an arbitrary origin. It never decreases, and it includes suspended time.
    fn monotonic(&self) -> Duration;

    /// Completes once `duration` of monotonic time has passed.
    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()>;
}

/// A cryptographically strong random source.
pub trait Rng: Send + Sync + 'static {
    /// Fills `out` with random bytes. If the source fails, the process stops, because no caller can
    /// continue without randomness.
    fn fill(&self, out: &mut [u8]);
}

/// Starts tasks that outlive their caller.
pub trait Spawn: Send + Sync + 'static {
    /// Runs `task` to completion. `name` identifies it in traces.
    fn spawn(&self, name: &'static str, task: BoxFuture<'static, ()>);

    /// Runs a task that may block, on a dedicated thread. The default implementation is for
    /// runtimes in which nothing blocks, and calls [`Self::spawn`].
    fn spawn_apart(&self, name: &'static str, task: BoxFuture<'static, ()>) {
        self.spawn(name, task);
    }

    /// Runs a task that serves one request, job or connection, so that a panic ends only that task.
    /// A panic in a task of [`Self::spawn`] stops the node, which depends on it.
    fn spawn_contained(&self, name: &'static str, task: BoxFuture<'static, ()>) {
        self.spawn(name, Box::pin(AssertUnwindSafe(task).catch_unwind().map(drop)));
    }
}

/// The clock, random source and task spawner of one node.
#[derive(Clone)]
pub struct Ports {
    /// Time.
    pub clock: Arc<dyn Clock>,
    /// Randomness.
    pub rng: Arc<dyn Rng>,
    /// Tasks.
    pub spawn: Arc<dyn Spawn>,
}

/// The timeout expired before the future completed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Elapsed;

impl Ports {
    /// `N` random bytes.
    pub fn random<const N: usize>(&self) -> [u8; N] {
        let mut bytes = [0; N];
        self.rng.fill(&mut bytes);
        bytes
    }

    /// Runs `future` with a timeout of `limit`.
    ///
    /// # Errors
    /// [`Elapsed`] if the timeout expires first. The future is then dropped.
    pub fn within<F: Future>(&self, limit: Duration, future: F) -> Within<'_, F> {
        Within { future, clock: &*self.clock, limit, timer: None }
    }
}

pin_project_lite::pin_project! {
    /// The future of [`Ports::within`]. It is written out because an `async fn` would store `F`
    /// twice, and every request nests several timeouts.
    #[must_use = "futures do nothing unless they are awaited"]
    pub struct Within<'a, F> {
        #[pin]
        future: F,
        clock: &'a dyn Clock,
        limit: Duration,
        // Created lazily, so a future that is ready at once needs no timer.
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

/// Yields to the other runnable tasks once. Works on any runtime.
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
