//! Time and tasks, in the one place of this program that touches them.

use std::os::fd::OwnedFd;
use std::time::{Duration, Instant};

use rustix::time::{Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec};
use rustix::time::{timerfd_create, timerfd_settime};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

/// Now, for measuring.
#[expect(clippy::disallowed_methods, reason = "a benchmark measures real time")]
pub(crate) fn now() -> Instant {
    Instant::now()
}

/// Waits.
#[expect(clippy::disallowed_methods, reason = "a benchmark waits in real time")]
pub(crate) async fn pause(duration: Duration) {
    tokio::time::sleep(duration).await;
}

/// Wakes on time. [`pause`] ends up to two milliseconds late, which is several reads.
pub(crate) struct Alarm(AsyncFd<OwnedFd>);

impl Alarm {
    #[expect(deprecated, reason = "its successor is unsafe, for descriptors that are not owned")]
    pub(crate) fn new() -> anyhow::Result<Self> {
        let flags = TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC;
        let timer = timerfd_create(TimerfdClockId::Monotonic, flags)?;
        Ok(Self(AsyncFd::with_interest(timer, Interest::READABLE)?))
    }

    /// Waits until then.
    pub(crate) async fn at(&self, due: Instant) -> anyhow::Result<()> {
        let early = due.saturating_duration_since(now());
        if !early.is_zero() {
            let once = Itimerspec { it_interval: Timespec::default(), it_value: early.try_into()? };
            timerfd_settime(&self.0, TimerfdTimerFlags::empty(), &once)?;
            self.0.readable().await?.clear_ready();
        }
        Ok(())
    }
}

/// What `future` comes to, if it does so soon enough.
#[expect(clippy::disallowed_methods, reason = "a benchmark waits in real time")]
pub(crate) async fn within<T>(
    limit: Duration,
    future: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<T> {
    tokio::time::timeout(limit, future).await?
}

/// Polls `check` until it is true; an error that names `what` after `limit`.
pub(crate) async fn until(
    limit: Duration,
    what: &str,
    mut check: impl AsyncFnMut() -> anyhow::Result<bool>,
) -> anyhow::Result<()> {
    let begun = now();
    while !check().await? {
        anyhow::ensure!(begun.elapsed() < limit, "timed out after {limit:?} waiting for {what}");
        pause(POLL).await;
    }
    Ok(())
}

/// Starts a task.
#[expect(clippy::disallowed_methods, reason = "a benchmark runs on tokio itself")]
pub(crate) fn task<T: Send + 'static>(
    future: impl Future<Output = T> + Send + 'static,
) -> tokio::task::JoinHandle<T> {
    tokio::spawn(future)
}

const POLL: Duration = Duration::from_millis(20);
