//! Instants, sleeps and timeouts in virtual time.

use std::io;
use std::ops::{Add, AddAssign, Sub, SubAssign};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::FutureExt;
use openraft::Instant;

use crate::executor::Executor;

/// A reading of the virtual clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SimInstant(Duration);

impl SimInstant {
    /// Leaves room for instants before the start of a run.
    pub(crate) const START: Self = Self(Duration::from_secs(1_000_000));
}

impl Instant for SimInstant {
    fn now() -> Self {
        Executor::with(|executor| executor.now)
    }

    fn checked_add(&self, duration: Duration) -> Option<Self> {
        self.0.checked_add(duration).map(Self)
    }

    fn checked_sub(&self, duration: Duration) -> Option<Self> {
        self.0.checked_sub(duration).map(Self)
    }
}

impl Add<Duration> for SimInstant {
    type Output = Self;

    fn add(self, duration: Duration) -> Self {
        Self(self.0.saturating_add(duration))
    }
}

impl AddAssign<Duration> for SimInstant {
    fn add_assign(&mut self, duration: Duration) {
        self.0 = self.0.saturating_add(duration);
    }
}

impl Sub<Duration> for SimInstant {
    type Output = Self;

    fn sub(self, duration: Duration) -> Self {
        Self(self.0 - duration)
    }
}

impl SubAssign<Duration> for SimInstant {
    fn sub_assign(&mut self, duration: Duration) {
        self.0 -= duration;
    }
}

impl Sub for SimInstant {
    type Output = Duration;

    fn sub(self, earlier: Self) -> Duration {
        self.0.saturating_sub(earlier.0)
    }
}

/// Completes when the virtual clock reaches a deadline.
#[derive(Debug)]
pub struct Sleep {
    deadline: SimInstant,
    id: u64,
}

impl Sleep {
    pub(crate) fn until(deadline: SimInstant) -> Self {
        Self { deadline, id: Executor::with(Executor::next_id) }
    }
}

impl Future for Sleep {
    type Output = ();

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        if SimInstant::now() >= self.deadline {
            return Poll::Ready(());
        }
        let waker = context.waker().clone();
        Executor::with(|executor| executor.timers.insert((self.deadline, self.id), waker));
        Poll::Pending
    }
}

impl Drop for Sleep {
    fn drop(&mut self) {
        Executor::try_with(|executor| executor.timers.remove(&(self.deadline, self.id)));
    }
}

/// A future with a deadline. If both are ready, the future's output is returned.
#[derive(Debug)]
pub struct Timeout<F> {
    limit: Sleep,
    future: Pin<Box<F>>,
}

impl<F> Timeout<F> {
    pub(crate) fn new(limit: Sleep, future: F) -> Self {
        Self { limit, future: Box::pin(future) }
    }
}

impl<F: Future> Future for Timeout<F> {
    type Output = Result<F::Output, io::ErrorKind>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        match self.future.poll_unpin(context) {
            Poll::Ready(output) => Poll::Ready(Ok(output)),
            Poll::Pending => self.limit.poll_unpin(context).map(|()| Err(io::ErrorKind::TimedOut)),
        }
    }
}
