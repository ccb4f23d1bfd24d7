//! Rate quotas: how often one address or identity may ask, for the whole node, a mount, a path, or one
//! name at a login.
//!
//! Owned here are the stored quotas and which of them a request falls under; `quotas/pace.rs` owns
//! the counts. What is kept:
//!
//! - The doors ask before they read a body, let alone parse it, with path, address and token alone. The token
//!   is looked at only where identities are counted, and as this node has it: that decides whose count it is, and
//!   allows nothing.
//! - Counts are this node's own. A request that is handed to the leader was counted where it
//!   arrived, and is not counted again.
//! - A role that stands in a login's body is known only later: its quota is charged on the node that serves
//!   the login, in addition to the quota that the path has.
//! - Memory is fixed: no caller allocates anything by asking.
//! - The most specific quota alone counts: a name before a path, a path before a mount, a mount
//!   before everything; of two paths with a `*`, the longer one.
//!
//! The counts end with the core: a node that was sealed begins anew.

mod pace;
mod refusals;
mod rules;

use std::borrow::Cow;
use std::net::IpAddr;
use std::sync::{Arc, PoisonError, RwLock};

use conclave_barrier::Transaction;
use prost::Message;

use crate::canonical::{CanonicalPath, fold_name, fold_path};
use crate::mounts::Target;
use crate::storage::MountStorage;
use crate::{Core, Error, Operation, Request, Token, call, errors, leases, rows};
use pace::{Pacer, Who};
use rules::Rules;

/// All quotas stand in one row.
pub(crate) const QUOTAS_MAX: usize = 1000;

/// Of a name, a path and a role.
pub(crate) const TEXT_BYTES_MAX: usize = 256;

/// Paths that no quota counts.
pub(crate) const EXEMPT_PATHS_MAX: usize = 256;

/// What an operator needs to get a cluster going again.
pub(crate) const EXEMPT_PATHS_DEFAULT: [&str; 7] = [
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
pub(crate) struct QuotaTable {
    /// Sorted by name.
    #[prost(message, repeated, tag = "1")]
    pub(crate) quotas: Vec<QuotaRecord>,
    #[prost(bool, tag = "2")]
    pub(crate) shows_headers: bool,
    /// Absent: the default.
    #[prost(message, optional, tag = "3")]
    pub(crate) exempt_paths: Option<PathList>,
    /// Whether refused requests are written to the audit log.
    #[prost(bool, tag = "4")]
    pub(crate) audits_refusals: bool,
}

/// Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct PathList {
    #[prost(string, repeated, tag = "1")]
    pub(crate) paths: Vec<String>,
}

/// One quota. Tags are never reused.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct QuotaRecord {
    #[prost(string, tag = "1")]
    pub(crate) name: String,
    /// Empty for everything; a mount's with its slash; any other as it is asked for, or with a `*`
    /// at its end.
    #[prost(string, tag = "2")]
    pub(crate) path: String,
    /// Empty, or the name that a login at the mount claims.
    #[prost(string, tag = "3")]
    pub(crate) role: String,
    /// Requests in an interval; above zero.
    #[prost(double, tag = "4")]
    pub(crate) rate: f64,
    #[prost(uint64, tag = "5")]
    pub(crate) interval_ms: u64,
    /// How long whoever was above the rate is refused whatever it does; 0: not at all.
    #[prost(uint64, tag = "6")]
    pub(crate) block_ms: u64,
    #[prost(bool, tag = "7")]
    pub(crate) inheritable: bool,
    /// Whether it counts who holds the token, and addresses only where nobody does.
    #[prost(bool, tag = "8")]
    pub(crate) by_entity: bool,
}

impl QuotaTable {
    /// In this transaction's view.
    pub(crate) fn load(tx: &mut Transaction) -> Result<Self, Error> {
        let row = tx.get(&rows::quotas()).map_err(errors::from_barrier)?;
        let Some(row) = row else { return Ok(Self::default()) };
        Self::decode(row.value)
            .map_err(|error| Error::internal(format!("the quotas cannot be read: {error}")))
    }

    pub(crate) fn store(&self, tx: &mut Transaction) -> Result<(), Error> {
        tx.put(&rows::quotas(), self.encode_to_vec().into()).map_err(errors::from_barrier)
    }

    pub(crate) fn exempt_paths(&self) -> Vec<String> {
        match &self.exempt_paths {
            Some(own) => own.paths.clone(),
            None => EXEMPT_PATHS_DEFAULT.map(str::to_owned).to_vec(),
        }
    }
}

/// A mount has another path now, and its quotas with it; without one they are gone, as are a namespace's.
pub(crate) fn follow_mount(
    tx: &mut Transaction,
    from: &str,
    to: Option<&str>,
) -> Result<(), Error> {
    leases::quotas_follow_mount(tx, from, to)?;
    let mut table = QuotaTable::load(tx)?;
    let is_there = |quota: &QuotaRecord| quota.path.starts_with(from);
    if !table.quotas.iter().any(is_there) {
        return Ok(());
    }
    match to {
        None => table.quotas.retain(|quota| !is_there(quota)),
        Some(to) => {
            for quota in table.quotas.iter_mut().filter(|quota| is_there(quota)) {
                quota.path = [to, &quota.path[from.len()..]].concat();
            }
        }
    }
    table.store(tx)
}

/// Where a caller stands with the quota that its request falls under.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Standing {
    /// Whether the request may go on.
    pub allowed: bool,
    /// Whether callers are told the figures below.
    pub shown: bool,
    /// Requests in an interval.
    pub limit: u64,
    /// How many more may come at once.
    pub remaining: u64,
    /// Seconds until nothing is used.
    pub reset_s: u64,
    /// Seconds until another may come; 0 where one may now.
    pub retry_after_s: u64,
}

/// The quotas that this node knows, and what was used of them.
#[derive(Default)]
pub(crate) struct Quotas {
    /// With the core's revision in the newest view that they were looked for in; 0 before the first.
    rules: RwLock<(u64, Arc<Rules>)>,
    pacer: Pacer,
}

impl Core {
    /// Counts a request that has arrived at this node; its path is that from the root namespace on, and ends in a
    /// slash where it lists and nowhere else. None where no quota is about it. Waits for no other node.
    /// `may_be_exempt` is asked where the path is an exempt one: a request that may not is counted as any other.
    pub fn within_quota(
        &self,
        path: &str,
        client: Option<IpAddr>,
        token: &dyn Fn() -> Option<Token>,
        may_be_exempt: &dyn Fn() -> bool,
    ) -> Option<Standing> {
        let rules = self.known_rules();
        if rules.is_empty() {
            return None;
        }
        let path = &*self.fold_whole_path(path);
        if rules.exempts(path) && may_be_exempt() {
            return None;
        }
        let role = if rules.have_roles() { self.login_name(path) } else { None };
        let rule = rules.find(path, role.as_deref())?;
        let holder =
            rule.by_entity.then(token).flatten().and_then(|token| self.holder_id(&token, client));
        let who = holder.as_deref().map_or(Who::Address(client), Who::Entity);
        let now = self.ports.clock.monotonic();
        let pacing = self.quotas.pacer.charge(rule.id, &rule.pace, who, now, &self.ports);
        if !pacing.allowed {
            self.note_refusal(&rules, path, client);
        }
        Some(Standing { shown: rules.shows_headers, ..pacing })
    }

    /// Counts a login whose role stands in its body against the quota of that role.
    ///
    /// # Errors
    /// `Busy` if that quota is exceeded.
    pub(crate) fn check_role_quota(&self, request: &Request) -> Result<(), Error> {
        if request.operation != Operation::Write || !request.path.contains("login") {
            return Ok(());
        }
        let rules = self.known_rules();
        let login = rules.have_roles().then(|| self.login_role(request)).flatten();
        let Some((path, role)) = login else { return Ok(()) };
        let rule = rules.find(&path, Some(&role)).filter(|rule| rule.has_role());
        let Some(rule) = rule else { return Ok(()) };
        let (who, now) = (Who::Address(request.client), self.ports.clock.monotonic());
        if self.quotas.pacer.charge(rule.id, &rule.pace, who, now, &self.ports).allowed {
            return Ok(());
        }
        self.note_refusal(&rules, &path, request.client);
        Err(refusals::exceeded(&request.path))
    }

    /// The path from the root namespace on and the folded role of a login whose path names no role.
    fn login_role(&self, request: &Request) -> Option<(String, String)> {
        let mut tx = self.barrier.transaction(self.barrier.ledger().view());
        let path = CanonicalPath::new(&request.path, request.operation).ok()?;
        let place = self.locate(request, &path, &mut tx).ok()?;
        let target = self.target_of(&place, request.operation, &mut tx).ok()?;
        let is_public = target.needs_no_token(request, false);
        let Target::Mount { engine, mount, path, .. } = target else { return None };
        if !is_public || engine.login_name(&call::unread(request.operation, &path)).is_some() {
            return None;
        }
        let login = call::unauthorised(request, &path);
        let role = engine.login_role(&login, &mut MountStorage::new(&mut tx, &mount))?;
        Some((place.whole(place.path.as_str()), fold_name(&role)))
    }

    /// A path from the root namespace on, in the one spelling of all that lead to the same: a quota is about
    /// every one of them.
    pub(crate) fn fold_whole_path<'p>(&self, path: &'p str) -> Cow<'p, str> {
        if path.bytes().all(|byte| byte.is_ascii_graphic() && !byte.is_ascii_uppercase()) {
            return path.into();
        }
        if let Some(((login, _), name)) = path.rsplit_once('/').zip(self.login_name(path)) {
            return [login, "/", &name].concat().into();
        }
        if let Ok((place, Ok(Target::Mount { engine, mount, path, .. }))) =
            self.known_target("", path, Operation::Write)
            && let Some(folded) = engine.fold_case(&path)
        {
            return [place.namespace.path.as_str(), &mount.path, &folded].concat().into();
        }
        let (namespace, inside) = path.split_at(self.namespace_bytes("", path));
        [namespace, &fold_path(inside)].concat().into()
    }

    /// Who holds a token, as far as this node has heard; none where it is no good, or stands for nobody.
    fn holder_id(&self, token: &Token, client: Option<IpAddr>) -> Option<String> {
        let mut tx = self.barrier.transaction(self.barrier.ledger().view());
        let now_ms = tx.view().stamped_ms();
        let caller =
            self.tokens.authenticate(&self.barrier, &mut tx, token, now_ms, client).ok()?;
        Some(caller.record.entity_id.clone()).filter(|id| !id.is_empty())
    }

    /// The newest rules that this node has. What cannot be read leaves those that were known.
    fn known_rules(&self) -> Arc<Rules> {
        let ledger = self.barrier.ledger();
        let held = &self.quotas.rules;
        let (looked, known) = held.read().unwrap_or_else(PoisonError::into_inner).clone();
        if ledger.core_revision() <= looked {
            return known;
        }
        let mut tx = self.barrier.transaction(ledger.view());
        let changed = tx.view().core_revision();
        let row = match tx.get(&rows::quotas()) {
            Ok(row) => row,
            Err(error) => {
                tracing::warn!(%error, "cannot read the quotas; the previous ones stay in effect");
                return known;
            }
        };
        let (revision, table) = match row {
            Some(row) => (row.revision, QuotaTable::decode(row.value)),
            None => (0, Ok(QuotaTable::default())),
        };
        let rules = match table {
            Ok(_) if revision == known.revision => known,
            Ok(table) => Arc::new(Rules::new(&table, revision, &known)),
            Err(error) => {
                tracing::error!(%error, "the stored quotas are corrupt; the previous ones stay in effect");
                return known;
            }
        };
        let mut held = held.write().unwrap_or_else(PoisonError::into_inner);
        if held.0 < changed {
            *held = (changed, rules.clone());
        }
        rules
    }

    /// Whom a login says it is, where its path says so.
    pub(crate) fn login_name(&self, path: &str) -> Option<String> {
        let (_, target) = self.known_target("", path, Operation::Write).ok()?;
        let Ok(Target::Mount { engine, mount, path, .. }) = target else { return None };
        let request = mount.is_auth().then(|| call::unread(Operation::Write, &path))?;
        engine.login_name(&request).map(|name| fold_name(&name))
    }
}

#[cfg(test)]
mod tests;
