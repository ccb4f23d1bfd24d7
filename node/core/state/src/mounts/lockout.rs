//! A mount's user lockout settings.

use prost::Message;

use super::record::{MountRecord, or};
use crate::Settings;
use crate::settings::milliseconds;

const THRESHOLD_DEFAULT: u64 = 5;

const DURATION_MS_DEFAULT: u64 = 15 * 60 * 1000;

/// A mount's lockout tuning; 0 selects the default. Tags are never reused.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct LockoutSettings {
    /// The number of failures that lock a user out.
    #[prost(uint64, tag = "1")]
    pub threshold: u64,
    /// The length of a lockout, from the last failure.
    #[prost(uint64, tag = "2")]
    pub duration_ms: u64,
    /// The time after the last failure at which the count resets.
    #[prost(uint64, tag = "3")]
    pub counter_reset_ms: u64,
    /// Whether lockout is turned off.
    #[prost(bool, tag = "4")]
    pub disabled: bool,
    /// Whether lockout is turned on, overriding the server configuration.
    #[prost(bool, tag = "5")]
    pub enabled: bool,
}

impl LockoutSettings {
    /// A mount's effective settings, with the server configuration as the fallback.
    pub fn of(mount: &MountRecord, settings: &Settings) -> Self {
        let (own, system) =
            (mount.lock_out.unwrap_or_default(), settings.lockout_of(mount.type_name()));
        Self {
            threshold: or(own.threshold, system.threshold.unwrap_or(0)),
            duration_ms: or(own.duration_ms, system.duration.map_or(0, milliseconds)),
            counter_reset_ms: or(
                own.counter_reset_ms,
                system.counter_reset.map_or(0, milliseconds),
            ),
            disabled: own.disabled || (!own.enabled && system.disabled == Some(true)),
            enabled: own.enabled,
        }
    }

    /// The number of failures that lock a user out.
    pub fn threshold(&self) -> u64 {
        or(self.threshold, THRESHOLD_DEFAULT)
    }

    /// The length of a lockout.
    pub fn duration_ms(&self) -> u64 {
        or(self.duration_ms, DURATION_MS_DEFAULT)
    }

    /// The time after which failures are forgotten.
    pub fn counter_reset_ms(&self) -> u64 {
        or(self.counter_reset_ms, DURATION_MS_DEFAULT)
    }
}
