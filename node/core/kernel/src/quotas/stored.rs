//! The stored layout of [`RateQuotas`](super::RateQuotas): the rows `quotas` and `quota-options`.
//! Older members of a cluster read and write the same two rows.

use std::collections::BTreeMap;

use conclave_barrier::Transaction;
use prost::Message;

use crate::{Error, rows};

/// The paths that an operator needs to recover a cluster.
pub(super) const EXEMPT_PATHS_DEFAULT: [&str; 7] = [
    "sys/generate-recovery-token/attempt",
    "sys/generate-recovery-token/update",
    "sys/generate-root/attempt",
    "sys/generate-root/update",
    "sys/health",
    "sys/seal-status",
    "sys/unseal",
];

/// All quotas as they are stored. Tags are never reused.
#[derive(Clone, PartialEq, Message)]
pub struct QuotaTable {
    /// The rate quotas, sorted by name.
    #[prost(message, repeated, tag = "1")]
    pub quotas: Vec<QuotaRecord>,
    /// Whether responses have rate limit headers.
    #[prost(bool, tag = "2")]
    pub shows_headers: bool,
    /// The paths that are exempt from rate quotas; `None` selects the default list.
    #[prost(message, optional, tag = "3")]
    pub exempt_paths: Option<PathList>,
    /// Whether refused requests are written to the audit log.
    #[prost(bool, tag = "4")]
    pub audits_refusals: bool,
}

/// A stored list of exempt paths. Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct PathList {
    /// Paths, or prefixes that end in `*`.
    #[prost(string, repeated, tag = "1")]
    pub paths: Vec<String>,
}

/// One rate quota. Tags are never reused.
#[derive(Clone, PartialEq, Message)]
pub struct QuotaRecord {
    /// Unique among rate quotas.
    #[prost(string, tag = "1")]
    pub name: String,
    /// Empty for a global quota, a mount path with its slash, an exact path, or a prefix ending in
    /// `*`.
    #[prost(string, tag = "2")]
    pub path: String,
    /// The login role or user name to which it applies, or empty.
    #[prost(string, tag = "3")]
    pub role: String,
    /// The number of requests allowed per interval; always positive.
    #[prost(double, tag = "4")]
    pub rate: f64,
    /// The interval that `rate` refers to.
    #[prost(uint64, tag = "5")]
    pub interval_ms: u64,
    /// How long a client is blocked after exceeding the rate; 0 disables blocking.
    #[prost(uint64, tag = "6")]
    pub block_ms: u64,
    /// Stored and reported back to clients. It does not affect rate limiting.
    #[prost(bool, tag = "7")]
    pub inheritable: bool,
    /// Whether it counts by entity, falling back to the address for callers without one.
    #[prost(bool, tag = "8")]
    pub by_entity: bool,
}

impl QuotaTable {
    /// Reads all quotas.
    pub fn load(tx: &mut Transaction) -> Result<Self, Error> {
        Ok(rows::read(tx, &rows::quotas())?.unwrap_or_default())
    }

    /// Replaces all quotas.
    pub fn store(&self, tx: &mut Transaction) -> Result<(), Error> {
        rows::write(tx, &rows::quotas(), self)
    }

    /// The configured exempt paths, or the default ones.
    pub fn exempt_paths(&self) -> Vec<String> {
        match &self.exempt_paths {
            Some(own) => own.paths.clone(),
            None => EXEMPT_PATHS_DEFAULT.map(str::to_owned).to_vec(),
        }
    }
}

/// The settings beyond those of [`QuotaTable`]. Tags are never reused.
#[derive(Clone, PartialEq, Message)]
#[non_exhaustive]
pub struct QuotaOptions {
    /// More exempt paths, from the root namespace.
    #[prost(string, repeated, tag = "1")]
    pub exempt_paths: Vec<String>,
    /// By quota name.
    #[prost(btree_map = "string, message", tag = "2")]
    pub fallbacks: BTreeMap<String, Fallback>,
    /// The names of the quotas that leave out child namespaces.
    #[prost(string, repeated, tag = "3")]
    pub excluding_children: Vec<String>,
}

/// How a quota counts the requests that it does not count by entity. Tags are never reused.
#[derive(Clone, Copy, PartialEq, Message)]
#[non_exhaustive]
pub struct Fallback {
    /// Whether they share one counter, instead of one for each address.
    #[prost(bool, tag = "1")]
    pub is_shared: bool,
    /// Their rate; 0 selects the quota's.
    #[prost(double, tag = "2")]
    pub rate: f64,
}

impl QuotaOptions {
    /// Reads the settings.
    pub fn load(tx: &mut Transaction) -> Result<Self, Error> {
        Ok(rows::read(tx, &rows::quota_options())?.unwrap_or_default())
    }
}
