//! Further settings of rate quotas. They have a row of their own, which is written with the table's.

use std::collections::BTreeMap;

use conclave_barrier::Transaction;
use prost::Message;

use crate::{Error, rows};

/// The settings beyond those of [`QuotaTable`](super::QuotaTable). Tags are never reused.
#[derive(Clone, PartialEq, Message)]
#[non_exhaustive]
pub struct QuotaOptions {
    /// More exempt paths, from the root namespace.
    #[prost(string, repeated, tag = "1")]
    pub exempt_paths: Vec<String>,
    /// By quota name.
    #[prost(btree_map = "string, message", tag = "2")]
    pub fallbacks: BTreeMap<String, Fallback>,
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
