//! Wall time, for timestamps that other systems compare with their own clocks.
//!
//! Cluster time never goes back, so that leases keep their lengths. It therefore stays ahead of the
//! wall clocks after these were wrong once. Durations use cluster time; TOTP codes, JWT claims and
//! the expiry times in responses use wall time.

use crate::Core;

/// Smaller differences are ignored, so that a timestamp reads the same in every response.
const SKEW_MS_MIN: u64 = 30_000;

/// Converts cluster time to wall time during one request.
#[derive(Clone, Copy)]
pub(crate) struct WallTime {
    /// The cluster time of the request.
    pub(crate) cluster_ms: u64,
    skew_ms: i64,
}

impl Core {
    /// This node's wall clock, in milliseconds since the Unix epoch.
    pub(crate) fn wall_ms(&self) -> u64 {
        self.ports.clock.wall_ms()
    }

    /// The conversion for a request at this cluster time.
    pub(crate) fn wall_time(&self, cluster_ms: u64) -> WallTime {
        let skew_ms = self.wall_ms().wrapping_sub(cluster_ms).cast_signed();
        let skew_ms = if skew_ms.unsigned_abs() < SKEW_MS_MIN { 0 } else { skew_ms };
        WallTime { cluster_ms, skew_ms }
    }
}

impl WallTime {
    /// The wall time of a cluster timestamp. 0 means "never" and stays 0.
    pub(crate) fn of(self, cluster_ms: u64) -> u64 {
        if cluster_ms == 0 { 0 } else { cluster_ms.saturating_add_signed(self.skew_ms) }
    }

    /// The same in RFC 3339.
    pub(crate) fn format(self, cluster_ms: u64) -> String {
        conclave_mount::format_time(self.of(cluster_ms))
    }

    /// The cluster time of a wall time that a caller sent.
    pub(crate) fn cluster_ms_of(self, wall_ms: u64) -> u64 {
        wall_ms.saturating_add_signed(self.skew_ms.saturating_neg())
    }
}
