//! Wall time, for timestamps that other systems compare with their own clocks.
//!
//! Cluster time never goes back, so that leases keep their durations. After a wall clock has run
//! ahead once, cluster time therefore stays ahead. Durations use cluster time; TOTP codes, JWT
//! claims and the expiry times in responses use wall time.

/// Smaller clock skew is ignored, so that a timestamp is the same in every response.
const SKEW_MS_MIN: u64 = 30_000;

/// Converts cluster time to wall time during one request.
#[derive(Clone, Copy)]
pub struct WallTime {
    /// The cluster time of the request.
    pub cluster_ms: u64,
    skew_ms: i64,
}

impl WallTime {
    /// The conversion at a moment when the two clocks have these readings.
    pub fn new(cluster_ms: u64, wall_ms: u64) -> Self {
        let skew_ms = wall_ms.wrapping_sub(cluster_ms).cast_signed();
        let skew_ms = if skew_ms.unsigned_abs() < SKEW_MS_MIN { 0 } else { skew_ms };
        Self { cluster_ms, skew_ms }
    }

    /// The wall time of a cluster timestamp. 0 means "never" and stays 0.
    pub fn of(self, cluster_ms: u64) -> u64 {
        if cluster_ms == 0 { 0 } else { cluster_ms.saturating_add_signed(self.skew_ms) }
    }

    /// The wall time of a cluster timestamp, formatted as RFC 3339.
    pub fn format(self, cluster_ms: u64) -> String {
        conclave_mount::format_time(self.of(cluster_ms))
    }

    /// The cluster time of a wall time that a caller sent.
    pub fn cluster_ms_of(self, wall_ms: u64) -> u64 {
        wall_ms.saturating_add_signed(self.skew_ms.saturating_neg())
    }
}
