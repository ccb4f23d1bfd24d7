//! Virtual time.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use conclave_ports::Clock;
use conclave_sim_runtime::{SimInstant, SimRuntime};
use futures::FutureExt;
use futures::future::BoxFuture;
use openraft::{AsyncRuntime, Instant};

/// The wall time at which every run starts.
const EPOCH_MS: i64 = 1_700_000_000_000;

/// A clock on the runtime's virtual time. The wall clock adds an offset that faults can change. The
/// monotonic clock starts at an arbitrary value at each boot.
#[derive(Clone)]
pub(crate) struct SimClock {
    origin: SimInstant,
    wall_offset_ms: Arc<AtomicI64>,
    boot_time: BootTime,
}

/// When a machine booted, and the reading of its monotonic clock at that time.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct BootTime {
    pub(crate) at: Duration,
    pub(crate) monotonic: Duration,
}

impl SimClock {
    /// Starts a clock at the runtime's current instant.
    pub(crate) fn start() -> Self {
        Self {
            origin: SimInstant::now(),
            wall_offset_ms: Arc::default(),
            boot_time: BootTime::default(),
        }
    }

    /// This clock as seen from one machine, with its own wall clock offset and boot time.
    pub(crate) fn on_machine(&self, wall_offset_ms: Arc<AtomicI64>, boot_time: BootTime) -> Self {
        Self { origin: self.origin, wall_offset_ms, boot_time }
    }

    /// The virtual time since the start of the run.
    pub(crate) fn elapsed(&self) -> Duration {
        SimInstant::now() - self.origin
    }

    /// The wall time without any machine's offset.
    pub(crate) fn true_ms(&self) -> i64 {
        EPOCH_MS + i64::try_from(self.elapsed().as_millis()).unwrap_or(i64::MAX)
    }
}

impl Clock for SimClock {
    fn wall_ms(&self) -> u64 {
        let wall = self.true_ms() + self.wall_offset_ms.load(Ordering::Relaxed);
        u64::try_from(wall).unwrap_or(0)
    }

    fn monotonic(&self) -> Duration {
        self.boot_time.monotonic + self.elapsed().saturating_sub(self.boot_time.at)
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        SimRuntime::sleep(duration).boxed()
    }
}
