//! The real clock, timeouts and wall-clock thresholds.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime};

static THRESHOLDS: AtomicBool = AtomicBool::new(true);

/// Turns wall-clock thresholds off for this process, so that results hold on a busy machine.
pub(crate) fn disable_thresholds() {
    THRESHOLDS.store(false, Ordering::Relaxed);
}

/// Whether to check properties that hold only on an idle machine, such as a stable leader.
pub(crate) fn has_thresholds() -> bool {
    THRESHOLDS.load(Ordering::Relaxed)
}

/// Returns `limit`, or a limit that only a hang exceeds if thresholds are off.
pub(crate) fn threshold(limit: Duration) -> Duration {
    if has_thresholds() { limit } else { limit.max(HANG) }
}

/// Returns `pause`, or at least `shared` if thresholds are off, because other tests then need the
/// CPU.
pub(crate) fn paced(pause: Duration, shared: Duration) -> Duration {
    if has_thresholds() { pause } else { pause.max(shared) }
}

#[expect(clippy::disallowed_methods, reason = "black-box tests measure real time")]
pub(crate) fn now() -> Instant {
    Instant::now()
}

/// Unix time in seconds.
#[expect(clippy::disallowed_methods, reason = "black-box tests measure real time")]
pub(crate) fn unix_seconds() -> u64 {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    now.map_or(0, |now| now.as_secs())
}

#[expect(clippy::disallowed_methods, reason = "black-box tests wait in real time")]
pub(crate) async fn sleep(duration: Duration) {
    tokio::time::sleep(duration).await;
}

/// Runs `future` for at most `limit`. The error of a timeout names `what`.
#[expect(clippy::disallowed_methods, reason = "black-box tests wait in real time")]
pub(crate) async fn timeout<T>(
    limit: Duration,
    what: &str,
    future: impl Future<Output = T>,
) -> anyhow::Result<T> {
    // A long limit only detects a hang; a short one is part of the test.
    let limit = if limit >= HANG_DETECTOR_MIN { threshold(limit) } else { limit };
    tokio::time::timeout(limit, future)
        .await
        .map_err(|_| anyhow::anyhow!("timed out after {limit:?} waiting for {what}"))
}

/// Polls `check` until it is true.
pub(crate) async fn wait_until(
    limit: Duration,
    what: &str,
    mut check: impl AsyncFnMut() -> bool,
) -> anyhow::Result<()> {
    timeout(limit, what, async {
        while !check().await {
            sleep(paced(POLL, POLL_PACED)).await;
        }
    })
    .await
}

const HANG_DETECTOR_MIN: Duration = Duration::from_secs(10);
const HANG: Duration = Duration::from_secs(120);
const POLL: Duration = Duration::from_millis(20);
const POLL_PACED: Duration = Duration::from_millis(100);
