//! The SDK's only access to clocks, timers and task spawning.
//!
//! The workspace's lints forbid these calls so that nodes can be simulated. A client runs in real
//! time, so the exceptions are collected here.

use std::time::{Duration, Instant};

#[expect(clippy::disallowed_methods, reason = "the client's one monotonic clock")]
pub(crate) fn now() -> Instant {
    Instant::now()
}

#[expect(clippy::disallowed_methods, reason = "the client's one sleep")]
pub(crate) async fn sleep(duration: Duration) {
    tokio::time::sleep(duration).await;
}

pub(crate) async fn sleep_until(then: Instant) {
    sleep(then.saturating_duration_since(now())).await;
}

/// The future's output, or `None` if it timed out and was dropped.
#[expect(clippy::disallowed_methods, reason = "the client's one time-out")]
pub(crate) async fn within<F: Future>(limit: Duration, future: F) -> Option<F::Output> {
    tokio::time::timeout(limit, future).await.ok()
}

#[expect(
    clippy::disallowed_methods,
    reason = "the client's background tasks: discovery, and keepers of leases"
)]
pub(crate) fn spawn(future: impl Future<Output = ()> + Send + 'static) {
    tokio::spawn(future);
}

pub(crate) fn spawn_blocking(work: impl FnOnce() + Send + 'static) {
    drop(tokio::task::spawn_blocking(work));
}

/// A seed for jitter that differs between processes and between the clients of one process. It is
/// not cryptographically secure.
#[expect(clippy::disallowed_methods, reason = "a seed for jitter only")]
pub(crate) fn make_seed() -> u64 {
    let wall = std::time::SystemTime::now()
        .duration_since(std::time::UNIX_EPOCH)
        .map_or(1, |since| since.as_nanos() as u64);
    let allocation = Box::new(0_u8);
    let address = std::ptr::from_ref::<u8>(&allocation) as u64;
    (wall ^ address.rotate_left(32) ^ u64::from(std::process::id())) | 1
}
