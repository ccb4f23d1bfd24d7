//! A clock for tests whose runtime is paused.

use std::sync::Arc;
use std::time::Duration;

use conclave_ports::Clock;
use futures::future::{BoxFuture, FutureExt};
use tokio::time::Instant;

/// The runtime's time since it was made.
pub(crate) struct Paused(Instant);

impl Paused {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self(Instant::now()))
    }
}

impl Clock for Paused {
    fn wall_ms(&self) -> u64 {
        0
    }

    fn monotonic(&self) -> Duration {
        self.0.elapsed()
    }

    #[expect(clippy::disallowed_methods, reason = "this is the clock")]
    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        tokio::time::sleep(duration).boxed()
    }
}
