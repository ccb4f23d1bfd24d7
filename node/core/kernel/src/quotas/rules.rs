//! Matches requests to quotas.

use std::collections::BTreeMap;
use std::net::IpAddr;

use conclave_mount::RouteTable;
use conclave_policy::fold::{fold_name, fold_path};

use super::limiter::{Rate, Subject};
use super::{Fallback, QUOTAS_MAX, QuotaChanges, RateQuota, RateQuotas};
use crate::system_route::{self, SystemRoute};

/// The compiled quota table.
#[derive(Default)]
pub(super) struct Rules {
    /// The revision of the table's row.
    pub(super) revision: u64,
    pub(super) shows_headers: bool,
    pub(super) audits_refusals: bool,
    rules: Vec<Rule>,
    /// The rules that left with their mount, newest first, each with the last revision that had it.
    retired: Vec<(u64, Rule)>,
    exempt: Vec<Scope>,
}

#[derive(Clone)]
pub(super) struct Rule {
    /// The key of its counters. Changing a quota changes its ID, which resets only its own
    /// counters.
    pub(super) id: u64,
    record: RateQuota,
    scope: Scope,
    /// The login role that the rule is limited to, trimmed and lower-cased.
    role: Option<String>,
    pub(super) by_entity: bool,
}

impl Rule {
    pub(super) fn has_role(&self) -> bool {
        self.role.is_some()
    }

    /// The rate and the counter of a request. `entity` is set only if the rule counts by entity.
    pub(super) fn counter<'a>(
        &self,
        entity: Option<&'a str>,
        client: Option<IpAddr>,
    ) -> (Rate, Subject<'a>) {
        let Fallback { is_shared, rate } = self.record.fallback;
        let rate = if entity.is_none() && rate > 0.0 { rate } else { self.record.rate };
        let address = Subject::Address(client.filter(|_| !is_shared));
        (Rate::with_rate(&self.record, rate), entity.map_or(address, Subject::Entity))
    }
}

/// The paths that a rule covers, from least to most specific.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Scope {
    Everything,
    /// A mount path with its trailing slash.
    Mount(String),
    Prefix(String),
    Exact(String),
}

impl Scope {
    fn new(path: &str) -> Self {
        match (path, path.strip_suffix('*')) {
            ("", _) => Self::Everything,
            (_, Some(prefix)) => Self::Prefix(prefix.to_owned()),
            _ if path.ends_with('/') => Self::Mount(path.to_owned()),
            _ => Self::Exact(path.to_owned()),
        }
    }

    /// Whether the scope covers `path`. A LIST path matches with and without its trailing slash.
    fn contains(&self, path: &str) -> bool {
        match self {
            Self::Everything => true,
            Self::Mount(mount) => path.starts_with(mount) || Some(path) == mount.strip_suffix('/'),
            Self::Prefix(prefix) => path.starts_with(prefix.as_str()),
            Self::Exact(exact) => path.trim_end_matches('/') == exact,
        }
    }

    /// Whether this is an exact system path that none of `routes` serves.
    fn is_unserved(&self, routes: &[SystemRoute]) -> bool {
        matches!(self, Self::Exact(path)
            if system_route::is_system_path(path) && routes.find_path(path).is_none())
    }

    /// The scope's specificity: first by kind, then by length.
    fn rank(&self) -> (u8, usize) {
        match self {
            Self::Everything => (0, 0),
            Self::Mount(mount) => (1, mount.len()),
            Self::Prefix(prefix) => (2, prefix.len()),
            Self::Exact(exact) => (3, exact.len()),
        }
    }
}

impl Rules {
    /// Compiles the table. Quotas that are unchanged since `before` keep their counters.
    pub(super) fn new(
        table: &RateQuotas,
        revision: u64,
        before: &Self,
        routes: &[SystemRoute],
    ) -> Self {
        let known: BTreeMap<&str, &Rule> =
            before.rules.iter().map(|rule| (rule.record.name.as_str(), rule)).collect();
        let exempt =
            table.exempt_paths().into_iter().chain(table.absolute_exempt_paths.iter().cloned());
        let exempt = exempt.map(|path| Scope::new(&fold_path(&path)));
        let numbered = table.quotas.iter().zip(0_u64..);
        let rule = |(quota, number): (&RateQuota, u64)| Rule {
            id: known
                .get(quota.name.as_str())
                .filter(|rule| rule.record == *quota)
                .map_or((revision << 16) | number, |rule| rule.id),
            record: quota.clone(),
            scope: Scope::new(&quota.path),
            role: Some(fold_name(&quota.role)).filter(|role| !role.is_empty()),
            by_entity: quota.by_entity,
        };
        Self {
            revision,
            shows_headers: table.shows_headers,
            audits_refusals: table.audits_refusals,
            rules: numbered.map(rule).collect(),
            retired: Vec::new(),
            exempt: exempt.filter(|scope| !scope.is_unserved(routes)).collect(),
        }
    }

    /// Keeps the counters of quotas that only followed their mount, so that a tenant cannot end a
    /// block by moving it, or by deleting and restoring it.
    pub(super) fn keep_counters(&mut self, before: &Self, changes: &QuotaChanges) {
        let live = before.rules.iter().map(|rule| (before.revision, rule));
        for (seen, old) in live.chain(before.retired.iter().map(|(seen, rule)| (*seen, rule))) {
            if changes.has_changed(QuotaChanges::RATE, &old.record.name, seen) {
                continue;
            }
            if let Some(rule) = self.rules.iter_mut().find(|it| it.record.name == old.record.name) {
                let path = rule.record.path.clone();
                if rule.record == (RateQuota { path, ..old.record.clone() }) {
                    rule.id = old.id;
                }
            } else if self.retired.len() < QUOTAS_MAX {
                self.retired.push((seen, old.clone()));
            }
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.rules.is_empty()
    }

    pub(super) fn have_roles(&self) -> bool {
        self.rules.iter().any(Rule::has_role)
    }

    pub(super) fn have_roles_at(&self, path: &str) -> bool {
        self.rules.iter().any(|rule| rule.has_role() && rule.scope.contains(path))
    }

    pub(super) fn exempts(&self, path: &str) -> bool {
        self.exempt.iter().any(|scope| scope.contains(path))
    }

    /// Like [`Self::find_in`], but skips the rules of namespaces that exclude their children.
    pub(super) fn find(&self, path: &str, role: Option<&str>) -> Option<&Rule> {
        self.find_in(path, role, || usize::MAX)
    }

    /// The most specific rule for a path. A list path ends in a slash, and `role` is case-folded.
    /// `namespace_bytes` returns the length of the path's namespace prefix.
    pub(super) fn find_in(
        &self,
        path: &str,
        role: Option<&str>,
        namespace_bytes: impl Fn() -> usize,
    ) -> Option<&Rule> {
        let selects = |rule: &&Rule| {
            rule.scope.contains(path)
                && rule.role.as_deref().is_none_or(|wanted| Some(wanted) == role)
                && (!rule.record.excludes_children || namespace_bytes() <= rule.record.path.len())
        };
        self.rules
            .iter()
            .filter(selects)
            .max_by_key(|rule| (rule.role.is_some(), rule.scope.rank()))
    }
}
