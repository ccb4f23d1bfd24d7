//! The quotas of a deleted mount or namespace. They return with it, so that a tenant cannot shed
//! its limits by deleting and restoring a mount.

use std::collections::BTreeMap;

use conclave_barrier::Transaction;
use conclave_kernel::Error;
use conclave_kernel::expiration::is_below;
use conclave_kernel::leases::{LeaseQuota, LeaseQuotas};
use conclave_kernel::quotas::{
    Fallback, QUOTAS_MAX, QuotaOptions, QuotaRecord, QuotaTable, RateQuota, RateQuotas,
};
use prost::Message;

/// Quotas whose paths are relative to the deleted path. Tags are never reused.
#[derive(Clone, PartialEq, Message)]
pub(super) struct SavedQuotas {
    #[prost(message, repeated, tag = "1")]
    rates: Vec<QuotaRecord>,
    #[prost(btree_map = "string, message", tag = "2")]
    fallbacks: BTreeMap<String, Fallback>,
    #[prost(message, repeated, tag = "3")]
    leases: Vec<LeaseQuota>,
}

impl SavedQuotas {
    /// The quotas below `path`, which starts at the root namespace and ends in a slash.
    pub(super) fn below(tx: &mut Transaction, path: &str) -> Result<Self, Error> {
        let bare = path.trim_end_matches('/');
        let (mut rates, mut leases) = (RateQuotas::load(tx)?, LeaseQuotas::load(tx)?.quotas);
        rates.quotas.retain(|quota| quota.path.starts_with(path));
        leases.retain(|quota| is_below(&quota.path, bare));
        let paths = rates.quotas.iter_mut().map(|quota| &mut quota.path);
        for path in paths.chain(leases.iter_mut().map(|quota| &mut quota.path)) {
            path.replace_range(..bare.len(), "");
        }
        let (table, options) = rates.into_stored();
        Ok(Self { rates: table.quotas, fallbacks: options.fallbacks, leases })
    }

    /// Adds the quotas below `path`, and returns warnings. Existing quotas take precedence.
    pub(super) fn restore(self, tx: &mut Transaction, path: &str) -> Result<Vec<String>, Error> {
        if self == Self::default() {
            return Ok(Vec::new());
        }
        let (bare, mut missing) =
            (path.trim_end_matches('/'), self.rates.len() + self.leases.len());
        let (mut table, mut options) = (QuotaTable::default(), QuotaOptions::default());
        (table.quotas, options.fallbacks) = (self.rates, self.fallbacks);
        let mut rates = RateQuotas::load(tx)?;
        for mut quota in RateQuotas::from_stored(table, options).quotas {
            quota.path.insert_str(0, bare);
            let conflicts = |other: &RateQuota| {
                other.name == quota.name || (other.path == quota.path && other.role == quota.role)
            };
            if rates.quotas.len() < QUOTAS_MAX && !rates.quotas.iter().any(conflicts) {
                rates.quotas.push(quota);
                missing -= 1;
            }
        }
        let mut leases = LeaseQuotas::load(tx)?;
        for mut quota in self.leases {
            quota.path.insert_str(0, bare);
            let conflicts =
                |other: &LeaseQuota| other.name == quota.name || other.path == quota.path;
            if leases.quotas.len() < QUOTAS_MAX && !leases.quotas.iter().any(conflicts) {
                leases.quotas.push(quota);
                missing -= 1;
            }
        }
        rates.quotas.sort_by(|a, b| a.name.cmp(&b.name));
        leases.quotas.sort_by(|a, b| a.name.cmp(&b.name));
        rates.store(tx)?;
        leases.store(tx)?;
        let warning = format!("quotas that conflict with newer ones were not restored: {missing}");
        Ok(Vec::from_iter((missing > 0).then_some(warning)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_layout() {
        let saved = SavedQuotas {
            rates: vec![QuotaRecord::default()],
            fallbacks: [("a".into(), Fallback::default())].into(),
            leases: vec![LeaseQuota::default()],
        };
        assert_eq!(hex::encode(saved.encode_to_vec()), "0a0012030a01611a00");
    }
}
