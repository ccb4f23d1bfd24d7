//! Usage conditions: from where, when, after which login and with whose approval a rule applies.

use std::net::IpAddr;

use conclave_mount::Networks;
use jiff::Timestamp;
use jiff::tz::TimeZone;

use crate::capability::Capability;
use crate::decision::Denial;
use crate::time_window::TimeWindow;

/// The facts of a request that conditions test.
#[derive(Debug, Clone)]
pub struct Usage {
    /// The client address.
    pub address: Option<IpAddr>,
    /// The time of the request, in Unix milliseconds.
    pub wall_ms: u64,
    /// The type and the mount path of the auth method that issued the token: `ldap` and `corp/`.
    pub auth_method: [String; 2],
}

/// One rule's `conditions` and `control_group`. An empty list restricts nothing.
#[derive(Debug, Clone, PartialEq, Default)]
pub(crate) struct Conditions {
    pub(crate) networks: Option<Networks>,
    pub(crate) windows: Vec<TimeWindow>,
    pub(crate) zone: Option<TimeZone>,
    pub(crate) auth_methods: Vec<String>,
    pub(crate) factors: Vec<Factor>,
    /// The fields of the `conditions` block as they were written, for access reviews.
    pub(crate) written: serde_json::Map<String, serde_json::Value>,
    /// The approximate size in memory, in bytes.
    pub(crate) weight: usize,
}

impl Conditions {
    /// Checks all but the approvals. Without `usage`, every condition fails.
    pub(crate) fn check(&self, usage: Option<&Usage>) -> Result<(), Denial<'static>> {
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
pub struct Factor {
    /// The name of the factor.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The approving groups, by name.
    #[prost(string, repeated, tag = "2")]
    pub group_names: Vec<String>,
    /// The approving groups, by ID.
    #[prost(string, repeated, tag = "3")]
    pub group_ids: Vec<String>,
    /// The number of approvals required.
    #[prost(uint64, tag = "4")]
    pub approvals: u64,
    /// The capabilities that need this approval; empty for all.
    #[prost(string, repeated, tag = "5")]
    pub capabilities: Vec<String>,
    /// How long a request waits for approval.
    #[prost(uint64, tag = "6")]
    pub ttl_ms: u64,
}

impl Factor {
    pub(crate) fn controls(&self, capability: Capability) -> bool {
        self.capabilities.is_empty()
            || self.capabilities.iter().any(|name| name == capability.name())
    }
}
