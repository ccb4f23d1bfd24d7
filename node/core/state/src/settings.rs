//! The core's settings from the node's configuration file. They should be equal on every node.

use std::collections::BTreeMap;
use std::time::Duration;

/// The system's default and maximum lease TTL if the configuration has none: 32 days.
const LEASE_TTL: Duration = Duration::from_hours(768);

/// The `user_lockout` block that applies to every auth method.
const ALL_METHODS: &str = "all";

/// System-wide settings. A mount's own tuning overrides them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Settings {
    /// The TTL of tokens and leases that specify none. Zero means 768 hours.
    pub default_lease_ttl: Duration,
    /// The maximum TTL of tokens and leases. Zero means 768 hours.
    pub max_lease_ttl: Duration,
    /// Lockout settings by auth method type, such as `userpass`, or `all`.
    pub user_lockout: BTreeMap<String, UserLockout>,
    /// Whether this is a development server, where a token role may create root tokens.
    pub development: bool,
}

/// One `user_lockout` block. An absent value comes from the block `all`, or else is the default.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct UserLockout {
    /// The number of failed logins that lock a user out.
    pub threshold: Option<u64>,
    /// How long the user stays locked out.
    pub duration: Option<Duration>,
    /// How long after the last failed login the count is reset.
    pub counter_reset: Option<Duration>,
    /// Whether lockout is turned off.
    pub disabled: Option<bool>,
}

impl Settings {
    /// The default TTL of leases and tokens.
    pub fn default_ttl_ms(&self) -> u64 {
        ttl_ms(self.default_lease_ttl)
    }

    /// The maximum TTL of leases and tokens.
    pub fn max_ttl_ms(&self) -> u64 {
        ttl_ms(self.max_lease_ttl)
    }

    /// The lockout settings of an auth method type.
    pub(crate) fn lockout_of(&self, kind: &str) -> UserLockout {
        let [own, all] = [kind, ALL_METHODS]
            .map(|name| self.user_lockout.get(name).copied().unwrap_or_default());
        UserLockout {
            threshold: own.threshold.or(all.threshold),
            duration: own.duration.or(all.duration),
            counter_reset: own.counter_reset.or(all.counter_reset),
            disabled: own.disabled.or(all.disabled),
        }
    }
}

fn ttl_ms(configured: Duration) -> u64 {
    milliseconds(if configured.is_zero() { LEASE_TTL } else { configured })
}

pub(crate) fn milliseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
