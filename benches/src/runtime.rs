//! Real time and tasks. The workspace's lints forbid them elsewhere.

use std::os::fd::OwnedFd;
use std::time::{Duration, Instant};

use rustix::time::{Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec};
use rustix::time::{timerfd_create, timerfd_settime};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

#[expect(clippy::disallowed_methods, reason = "a benchmark measures real time")]
pub(crate) fn now() -> Instant {
    Instant::now()
}

#[expect(clippy::disallowed_methods, reason = "a benchmark waits in real time")]
pub(crate) async fn sleep(duration: Duration) {
    tokio::time::sleep(duration).await;
}

/// A precise timer. [`sleep`] wakes up to two milliseconds late, which is as long as several reads.
pub(crate) struct Timer(AsyncFd<OwnedFd>);

impl Timer {
    #[expect(deprecated, reason = "its successor is unsafe, for descriptors that are not owned")]
    pub(crate) fn new() -> anyhow::Result<Self> {
        let flags = TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC;
        let timer = timerfd_create(TimerfdClockId::Monotonic, flags)?;
        Ok(Self(AsyncFd::with_interest(timer, Interest::READABLE)?))
    }

    pub(crate) async fn sleep_until(&self, due: Instant) -> anyhow::Result<()> {
        let remaining = due.saturating_duration_since(now());
        if !remaining.is_zero() {
            let expiry =
                Itimerspec { it_interval: Timespec::default(), it_value: remaining.try_into()? };
            timerfd_settime(&self.0, TimerfdTimerFlags::empty(), &expiry)?;
            self.0.readable().await?.clear_ready();
        }
        Ok(())
    }
}

/// Fails if `future` does not complete within `limit`.
#[expect(clippy::disallowed_methods, reason = "a benchmark waits in real time")]
pub(crate) async fn timeout<T>(
    limit: Duration,
    future: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<T> {
    tokio::time::timeout(limit, future).await?
}

/// Polls `check` until it returns true. After `limit`, fails with an error that names `what`.
pub(crate) async fn wait_until(
    limit: Duration,
    what: &str,
    mut check: impl AsyncFnMut() -> anyhow::Result<bool>,
) -> anyhow::Result<()> {
    let started = now();
    while !check().await? {
        anyhow::ensure!(started.elapsed() < limit, "timed out after {limit:?} waiting for {what}");
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

#[expect(clippy::disallowed_methods, reason = "a benchmark runs on tokio itself")]
pub(crate) fn spawn<T: Send + 'static>(
    future: impl Future<Output = T> + Send + 'static,
) -> tokio::task::JoinHandle<T> {
    tokio::spawn(future)
}

const POLL_INTERVAL: Duration = Duration::from_millis(20);
