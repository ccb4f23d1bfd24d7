//! Clocks and tasks. The agent runs in real time, so it takes no ports.

#![expect(clippy::disallowed_methods, reason = "the agent's only clock and spawner")]

use std::time::{Duration, SystemTime};

use tokio::task::JoinHandle;

/// The time since 1970.
pub(crate) fn unix() -> Duration {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default()
}

pub(crate) async fn sleep(duration: Duration) {
    tokio::time::sleep(duration).await;
}

/// The future's output, or `None` after `limit`.
pub(crate) async fn within<F: Future>(limit: Duration, future: F) -> Option<F::Output> {
    tokio::time::timeout(limit, future).await.ok()
}

/// Shortens a delay by up to 5 %, so that agents that started together drift apart.
pub(crate) fn jittered(delay: Duration) -> Duration {
    delay - delay / 20_000 * (getrandom::u32().unwrap_or(0) % 1000)
}

/// A background task. Dropping it cancels the task.
pub(crate) struct Task(JoinHandle<()>);

impl Task {
    pub(crate) fn spawn(future: impl Future<Output = ()> + Send + 'static) -> Self {
        Self(tokio::spawn(future))
    }

    pub(crate) fn is_finished(&self) -> bool {
        self.0.is_finished()
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        self.0.abort();
    }
}
