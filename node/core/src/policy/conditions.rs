//! Usage conditions: from where, when, after which login and with whose approval a rule applies.

use std::net::IpAddr;

use conclave_mount::Networks;
use jiff::Timestamp;
use jiff::tz::TimeZone;

use super::capability::Capability;
use super::question::Denial;
use super::time_window::TimeWindow;

/// The facts of a request that conditions test.
#[derive(Debug, Clone)]
pub(crate) struct Usage {
    pub(crate) address: Option<IpAddr>,
    pub(crate) wall_ms: u64,
    /// The type and the mount path of the auth method that issued the token: `ldap` and `corp/`.
    pub(crate) auth_method: [String; 2],
}

/// One rule's `conditions` and `control_group`. An empty list restricts nothing.
#[derive(Debug, Clone, PartialEq, Default)]
pub(crate) struct Conditions {
    pub(super) networks: Option<Networks>,
    pub(super) windows: Vec<TimeWindow>,
    pub(super) zone: Option<TimeZone>,
    pub(super) auth_methods: Vec<String>,
    pub(super) factors: Vec<Factor>,
    /// The approximate size in memory, in bytes.
    pub(super) weight: usize,
}

impl Conditions {
    /// Checks all but the approvals. Without `usage`, every condition fails.
    pub(super) fn check(&self, usage: Option<&Usage>) -> Result<(), Denial<'static>> {
        let address = usage.and_then(|usage| usage.address);
        if self.networks.as_ref().is_some_and(|networks| !networks.admit(address)) {
            return Err(Denial::SourceNetwork);
        }
        if !self.windows.is_empty() && !usage.is_some_and(|usage| self.is_open(usage.wall_ms)) {
            return Err(Denial::TimeWindow);
        }
        let issued = |method| usage.is_some_and(|usage| usage.auth_method.contains(method));
        if !self.auth_methods.is_empty() && !self.auth_methods.iter().any(issued) {
            return Err(Denial::AuthMethod);
        }
        Ok(())
    }

    fn is_open(&self, wall_ms: u64) -> bool {
        Timestamp::from_millisecond(wall_ms.cast_signed()).is_ok_and(|now| {
            let local = self.zone.clone().unwrap_or(TimeZone::UTC).to_datetime(now);
            self.windows.iter().any(|window| window.contains(local))
        })
    }
}

/// A number of approvals by members of some groups. It is stored with each held request.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Factor {
    #[prost(string, tag = "1")]
    pub(crate) name: String,
    #[prost(string, repeated, tag = "2")]
    pub(crate) group_names: Vec<String>,
    #[prost(string, repeated, tag = "3")]
    pub(crate) group_ids: Vec<String>,
    #[prost(uint64, tag = "4")]
    pub(crate) approvals: u64,
    /// The capabilities that need it; empty for all.
    #[prost(string, repeated, tag = "5")]
    pub(crate) capabilities: Vec<String>,
    /// How long a request waits for it.
    #[prost(uint64, tag = "6")]
    pub(crate) ttl_ms: u64,
}

impl Factor {
    pub(super) fn controls(&self, capability: Capability) -> bool {
        self.capabilities.is_empty()
            || self.capabilities.iter().any(|name| name == capability.name())
    }
}
