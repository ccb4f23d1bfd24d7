//! Deleted quotas. Those of a mount or namespace return with it, so that a tenant cannot shed its
//! limits, unless that would undo what an operator has done since.

use std::collections::BTreeMap;

use conclave_barrier::Transaction;
use conclave_kernel::endpoint::Context;
use conclave_kernel::expiration::is_below;
use conclave_kernel::leases::{LeaseCountQuota, LeaseCountQuotas};
use conclave_kernel::quotas::{
    Fallback, QUOTAS_MAX, QuotaChanges, QuotaOptions, QuotaRecord, QuotaTable, RateQuota,
    RateQuotas,
};
use conclave_kernel::restorable::{Guard, Restorable, Restoring};
use conclave_kernel::trash::GUARDS_LEVEL;
use conclave_kernel::{Error, ErrorCode, Kernel, Response};
use conclave_policy::fold::fold_name;
use conclave_routes::trash::Kind;
use prost::Message;

use crate::quota_path;

/// The paths are relative to the deleted mount or namespace, if there is one. Tags are never reused.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct SavedQuotas {
    #[prost(message, repeated, tag = "1")]
    rates: Vec<QuotaRecord>,
    #[prost(btree_map = "string, message", tag = "2")]
    fallbacks: BTreeMap<String, Fallback>,
    #[prost(message, repeated, tag = "3")]
    leases: Vec<LeaseCountQuota>,
    /// The revision that the mount's or namespace's deletion saw; 0 below [`GUARDS_LEVEL`].
    #[prost(uint64, tag = "4")]
    revision: u64,
    #[prost(string, repeated, tag = "5")]
    excluding_children: Vec<String>,
}

impl SavedQuotas {
    /// Copies the quotas at and below `path`, with their paths made relative to it. `path` starts
    /// at the root namespace and ends in a slash.
    pub(super) fn below(kernel: &Kernel, tx: &mut Transaction, path: &str) -> Result<Self, Error> {
        let bare = path.trim_end_matches('/');
        let (mut rates, mut leases) = (RateQuotas::load(tx)?, LeaseCountQuotas::load(tx)?.quotas);
        rates.quotas.retain(|quota| quota.path.starts_with(path));
        leases.retain(|quota| is_below(&quota.path, bare));
        let paths = rates.quotas.iter_mut().map(|quota| &mut quota.path);
        for path in paths.chain(leases.iter_mut().map(|quota| &mut quota.path)) {
            path.replace_range(..bare.len(), "");
        }
        let is_known = kernel.operator.feature_level() >= GUARDS_LEVEL;
        let revision = if is_known { tx.view().revision() } else { 0 };
        Ok(Self { revision, ..Self::new(rates.quotas, leases) })
    }

    pub(crate) fn new(rates: Vec<RateQuota>, leases: Vec<LeaseCountQuota>) -> Self {
        let mut all = RateQuotas::default();
        all.quotas = rates;
        let (table, options) = all.into_stored();
        let QuotaOptions { fallbacks, excluding_children, .. } = options;
        Self { rates: table.quotas, fallbacks, leases, revision: 0, excluding_children }
    }

    /// Puts a deleted quota into the trash, and returns the deletion's response. It records the
    /// deletion even if the quota did not exist, because a mount in the trash may have it, and must
    /// not bring it back.
    pub(crate) fn discard(self, cx: &mut Context<'_>) -> Result<Response, Error> {
        QuotaChanges::note(cx.kernel, cx.tx, &cx.request.path)?;
        match self.first_path() {
            Some(_) => cx.discard(&cx.request.path, self),
            None => Ok(Response::empty()),
        }
    }

    /// Adds the quotas below `path`, and returns a warning for each that stays deleted.
    pub(super) fn restore_below(
        self,
        tx: &mut Transaction,
        path: &str,
    ) -> Result<Vec<String>, Error> {
        let changes = QuotaChanges::load(tx)?;
        self.add(tx, path.trim_end_matches('/'), Some(&changes))
    }

    fn add(
        self,
        tx: &mut Transaction,
        prefix: &str,
        changes: Option<&QuotaChanges>,
    ) -> Result<Vec<String>, Error> {
        if self.first_path().is_none() {
            return Ok(Vec::new());
        }
        let (mut table, mut options) = (QuotaTable::default(), QuotaOptions::default());
        (table.quotas, options.fallbacks) = (self.rates, self.fallbacks);
        options.excluding_children = self.excluding_children;
        let mut saved = (RateQuotas::from_stored(table, options).quotas, self.leases);
        for path in saved
            .0
            .iter_mut()
            .map(|it| &mut it.path)
            .chain(saved.1.iter_mut().map(|it| &mut it.path))
        {
            path.insert_str(0, prefix);
        }
        let (mut rates, mut leases) = (RateQuotas::load(tx)?, LeaseCountQuotas::load(tx)?);
        let mut warnings =
            merge(&mut rates.quotas, saved.0, Limit::of_rate, changes, self.revision);
        warnings.extend(merge(
            &mut leases.quotas,
            saved.1,
            Limit::of_leases,
            changes,
            self.revision,
        ));
        rates.store(tx)?;
        leases.store(tx).map(|()| warnings)
    }

    fn first_path(&self) -> Option<&String> {
        self.rates.first().map(|it| &it.path).or(self.leases.first().map(|it| &it.path))
    }
}

/// As an entry of its own, it has one quota.
impl Restorable for SavedQuotas {
    const KIND: &str = Kind::Quota.name();

    fn guard(&self) -> Option<Guard> {
        self.first_path().filter(|path| !path.is_empty()).map(|path| Guard::covering(path))
    }

    fn restore(self, cx: &mut Restoring<'_>) -> Result<(), Error> {
        let path = self.first_path().map_or("", String::as_str);
        quota_path::canonical(cx.kernel, cx.tx, path, "").map_err(|error| match error.code {
            ErrorCode::InvalidRequest => {
                Error::invalid("the quota's mount or namespace does not exist; restore it first")
            }
            _ => error,
        })?;
        match self.add(cx.tx, "", None)?.pop() {
            Some(refusal) => Err(Error::invalid(refusal)),
            None => QuotaChanges::note(cx.kernel, cx.tx, cx.path),
        }
    }
}

/// What rate and lease count quotas have in common.
struct Limit<'a> {
    route: &'static str,
    name: &'a str,
    path: &'a str,
    role: &'a str,
    /// Leases, or requests per millisecond.
    amount: f64,
}

impl Limit<'_> {
    fn of_rate(quota: &RateQuota) -> Limit<'_> {
        let RateQuota { name, path, role, .. } = quota;
        let amount = quota.rate / quota.interval_ms as f64;
        Limit { route: QuotaChanges::RATE, name, path, role, amount }
    }

    fn of_leases(
        LeaseCountQuota { name, path, role, leases_max, .. }: &LeaseCountQuota,
    ) -> Limit<'_> {
        Limit { route: QuotaChanges::LEASE_COUNT, name, path, role, amount: *leases_max as f64 }
    }
}

/// Adds the saved quotas to the live ones, and returns a warning for each that it omits.
fn merge<T>(
    live: &mut Vec<T>,
    saved: Vec<T>,
    limit: fn(&T) -> Limit<'_>,
    changes: Option<&QuotaChanges>,
    revision: u64,
) -> Vec<String> {
    let has_changed =
        |it: &Limit<'_>| changes.is_some_and(|all| all.has_changed(it.route, it.name, revision));
    let is_undated = changes.is_some() && revision == 0;
    let (mut warnings, known) = (Vec::new(), live.len());
    for quota in saved {
        let (own, others) = (limit(&quota), || live[..known].iter().map(limit));
        let conflicts = |it: Limit<'_>| {
            it.name == own.name
                || (it.path == own.path && fold_name(it.role) == fold_name(own.role))
        };
        let is_stricter = |it: Limit<'_>| {
            is_below(own.path, it.path.trim_end_matches('/'))
                && it.amount < own.amount
                && (is_undated || has_changed(&it))
        };
        let reason = if others().any(conflicts) {
            "another quota has its name or path"
        } else if has_changed(&own) {
            "an operator has deleted it since"
        } else if others().any(is_stricter) {
            "it would override a lower limit"
        } else if live.len() >= QUOTAS_MAX {
            "there are too many quotas"
        } else {
            live.push(quota);
            continue;
        };
        warnings.push(format!("the quota {:?} cannot be restored: {reason}", own.name));
    }
    live.sort_by(|a, b| limit(a).name.cmp(limit(b).name));
    warnings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_layout() {
        let saved = SavedQuotas {
            rates: vec![QuotaRecord::default()],
            fallbacks: [("a".into(), Fallback::default())].into(),
            leases: vec![LeaseCountQuota::default()],
            revision: 4,
            excluding_children: vec!["a".into()],
        };
        assert_eq!(hex::encode(saved.encode_to_vec()), "0a0012030a01611a0020042a0161");
    }
}
