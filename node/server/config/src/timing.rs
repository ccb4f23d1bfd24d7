//! `raft`: heartbeats, elections and read rounds.

use std::time::Duration;

use crate::ConfigError;
use crate::section::Section;

/// Raft timeouts. The election timeout is random between its two bounds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RaftTiming {
    /// The heartbeat interval.
    pub heartbeat: Duration,
    /// The minimum election timeout.
    pub election_timeout_min: Duration,
    /// The maximum election timeout.
    pub election_timeout_max: Duration,
    /// How long a read waits so that other reads can share its read barrier.
    pub read_linger: Duration,
}

/// Reads the `raft` block. The defaults suit one data centre and are scaled by `multiplier`,
/// Vault's `performance_multiplier`.
pub(crate) fn read(
    root: &mut Section,
    multiplier: u64,
    warnings: &mut Vec<String>,
) -> Result<RaftTiming, ConfigError> {
    let Some(mut section) = root.section("raft")? else {
        return Ok(timing(multiplier * HEARTBEAT_MS, multiplier * MIN_MS, multiplier * MAX_MS));
    };
    let mut read = |key, default: u64| -> Result<u64, ConfigError> {
        Ok(section.integer(key, MS_MIN..=MS_MAX)?.unwrap_or(multiplier * default))
    };
    let heartbeat = read("heartbeat_ms", HEARTBEAT_MS)?;
    let min = read("election_timeout_ms_min", MIN_MS)?;
    let max = read("election_timeout_ms_max", MAX_MS)?;
    if min < heartbeat.saturating_mul(2) {
        return Err(section.invalid("election_timeout_ms_min", "at least twice `heartbeat_ms`"));
    }
    if max <= min {
        return Err(
            section.invalid("election_timeout_ms_max", "more than `election_timeout_ms_min`")
        );
    }
    let linger = section.integer("read_linger_ms", 0..=LINGER_MS_MAX)?.unwrap_or(0);
    section.finish(warnings)?;
    Ok(RaftTiming { read_linger: Duration::from_millis(linger), ..timing(heartbeat, min, max) })
}

fn timing(heartbeat: u64, min: u64, max: u64) -> RaftTiming {
    RaftTiming {
        heartbeat: Duration::from_millis(heartbeat),
        election_timeout_min: Duration::from_millis(min),
        election_timeout_max: Duration::from_millis(max),
        read_linger: Duration::ZERO,
    }
}

const HEARTBEAT_MS: u64 = 100;
const MIN_MS: u64 = 400;
const MAX_MS: u64 = 800;
const MS_MIN: u64 = 10;
const MS_MAX: u64 = 600_000;
/// Well below the shortest election timeout, which bounds a read.
const LINGER_MS_MAX: u64 = MS_MIN / 2;
