//! The rate quotas of a cluster and their settings.

use conclave_barrier::Transaction;

use super::stored::{
    EXEMPT_PATHS_DEFAULT, Fallback, PathList, QuotaOptions, QuotaRecord, QuotaTable,
};
use crate::{Error, rows};

/// All rate quotas, and the settings that they share.
#[derive(Debug, Clone, Default, PartialEq)]
#[non_exhaustive]
pub struct RateQuotas {
    /// The quotas, sorted by name.
    pub quotas: Vec<RateQuota>,
    /// Whether responses have rate limit headers.
    pub shows_headers: bool,
    /// Whether refused requests are written to the audit log.
    pub audits_refusals: bool,
    /// The exempt paths, or prefixes that end in `*`. `None` selects the default list.
    pub exempt_paths: Option<Vec<String>>,
    /// More exempt paths, from the root namespace.
    pub absolute_exempt_paths: Vec<String>,
}

/// One rate quota.
#[derive(Debug, Clone, Default, PartialEq)]
#[non_exhaustive]
pub struct RateQuota {
    /// Unique among rate quotas.
    pub name: String,
    /// Empty for a global quota, a mount path with its slash, an exact path, or a prefix ending in
    /// `*`.
    pub path: String,
    /// The login role or user name to which it applies, or empty.
    pub role: String,
    /// The number of requests allowed per interval; always positive.
    pub rate: f64,
    /// The interval that `rate` refers to.
    pub interval_ms: u64,
    /// How long a client is blocked after exceeding the rate; 0 disables blocking.
    pub block_ms: u64,
    /// Stored and reported back to clients. It does not affect rate limiting.
    pub inheritable: bool,
    /// Whether the quota of a namespace leaves out that namespace's descendants. It is separate from
    /// `inheritable`, which earlier versions stored without enforcing it.
    pub excludes_children: bool,
    /// Whether it counts by entity, falling back to the address for callers without one.
    pub by_entity: bool,
    /// How it counts the requests that it does not count by entity.
    pub fallback: Fallback,
}

impl RateQuotas {
    /// Reads the quotas and their settings.
    pub fn load(tx: &mut Transaction) -> Result<Self, Error> {
        Ok(Self::from_stored(QuotaTable::load(tx)?, QuotaOptions::load(tx)?))
    }

    /// Replaces the quotas and their settings.
    pub fn store(self, tx: &mut Transaction) -> Result<(), Error> {
        let (table, options) = self.into_stored();
        if options != QuotaOptions::load(tx)? {
            rows::write(tx, &rows::quota_options(), &options)?;
        }
        // Nodes reload both rows when this one's revision changes.
        table.store(tx)
    }

    /// The configured exempt paths, or the default ones.
    pub fn exempt_paths(&self) -> Vec<String> {
        self.exempt_paths
            .clone()
            .unwrap_or_else(|| EXEMPT_PATHS_DEFAULT.map(str::to_owned).to_vec())
    }

    /// Joins the two stored messages.
    pub fn from_stored(table: QuotaTable, options: QuotaOptions) -> Self {
        let join = |record| {
            let QuotaRecord {
                name,
                path,
                role,
                rate,
                interval_ms,
                block_ms,
                inheritable,
                by_entity,
            } = record;
            let fallback = options.fallbacks.get(&name).copied().unwrap_or_default();
            RateQuota {
                excludes_children: options.excluding_children.contains(&name),
                name,
                path,
                role,
                rate,
                interval_ms,
                block_ms,
                inheritable,
                by_entity,
                fallback,
            }
        };
        Self {
            quotas: table.quotas.into_iter().map(join).collect(),
            shows_headers: table.shows_headers,
            audits_refusals: table.audits_refusals,
            exempt_paths: table.exempt_paths.map(|list| list.paths),
            absolute_exempt_paths: options.exempt_paths,
        }
    }

    /// The inverse of [`Self::from_stored`].
    pub fn into_stored(self) -> (QuotaTable, QuotaOptions) {
        let mut options =
            QuotaOptions { exempt_paths: self.absolute_exempt_paths, ..QuotaOptions::default() };
        let split = |quota| {
            let RateQuota {
                name,
                path,
                role,
                rate,
                interval_ms,
                block_ms,
                inheritable,
                by_entity,
                fallback,
                excludes_children,
            } = quota;
            options.excluding_children.extend(excludes_children.then(|| name.clone()));
            if fallback != Fallback::default() {
                options.fallbacks.insert(name.clone(), fallback);
            }
            QuotaRecord { name, path, role, rate, interval_ms, block_ms, inheritable, by_entity }
        };
        let table = QuotaTable {
            quotas: self.quotas.into_iter().map(split).collect(),
            shows_headers: self.shows_headers,
            exempt_paths: self.exempt_paths.map(|paths| PathList { paths }),
            audits_refusals: self.audits_refusals,
        };
        (table, options)
    }
}
