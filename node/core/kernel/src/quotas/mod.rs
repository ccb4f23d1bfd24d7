//! Rate quotas for a node, a mount, a path or a login role.
//!
//! - The gateway checks them before it reads a body. A token only selects the counter.
//! - Counters are local to the node, have a fixed size and are dropped when it seals. A forwarded
//!   request is counted only where it arrived.
//! - A role in a login's body is charged on the node that serves the login, in addition to the
//!   quota of the path.
//! - Only the most specific quota applies: role, path, longest prefix, mount, then global.

mod changes;
mod config;
mod limiter;
mod new_tokens;
mod refusals;
mod rules;
mod stored;

use std::borrow::Cow;
use std::net::IpAddr;
use std::sync::{Arc, PoisonError, RwLock};

use conclave_barrier::Transaction;
use conclave_policy::fold::{fold_name, fold_path};

use crate::canonical::CanonicalPath;
use crate::mounts::MountStorage;
use crate::plugins::{Backend, PluginRequest};
use crate::routing::{self, Target};
use crate::{Error, Kernel, Operation, Request, Token, errors, leases, request, rows};
use limiter::Limiter;
use rules::Rules;

pub use changes::QuotaChanges;
pub use config::{RateQuota, RateQuotas};
pub use new_tokens::issue_token;
pub use stored::{Fallback, PathList, QuotaOptions, QuotaRecord, QuotaTable};

#[doc(hidden)]
pub use crate::deprecated::quotas::*;

/// The maximum number of rate quotas. They must fit into one row.
pub const QUOTAS_MAX: usize = 1000;

/// The maximum length of a name, path or role.
pub const TEXT_BYTES_MAX: usize = 256;

/// The maximum number of exempt paths.
pub const EXEMPT_PATHS_MAX: usize = 256;

/// Moves the quotas below `from` to `to`, or deletes them.
pub fn follow_mount(tx: &mut Transaction, from: &str, to: Option<&str>) -> Result<(), Error> {
    leases::quotas_follow_mount(tx, from, to)?;
    let mut table = RateQuotas::load(tx)?;
    let is_there = |quota: &RateQuota| quota.path.starts_with(from);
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

/// A caller's rate limit status.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RateLimitStatus {
    /// Whether the request is allowed.
    pub allowed: bool,
    /// Whether the response has rate limit headers.
    pub shown: bool,
    /// The number of requests allowed per interval.
    pub limit: u64,
    /// The number of requests that remain of the burst allowance.
    pub remaining: u64,
    /// Seconds until the full burst is available.
    pub reset_s: u64,
    /// Seconds until the next request is allowed.
    pub retry_after_s: u64,
}

/// This node's cached quotas and counters.
#[derive(Default)]
pub struct Quotas {
    /// The compiled quotas, with the ledger's core revision (its last write to kernel rows) at
    /// which they were last checked; initially 0.
    rules: RwLock<(u64, Arc<Rules>)>,
    limiter: Limiter,
}

impl Quotas {
    /// Counts a request against its quota, if it has one. `path` starts at the root namespace. An
    /// exempt path is skipped only if `may_be_exempt` returns true.
    pub fn charge(
        &self,
        kernel: &Kernel,
        path: &str,
        client: Option<IpAddr>,
        token: &dyn Fn() -> Option<Token>,
        may_be_exempt: &dyn Fn() -> bool,
    ) -> Option<RateLimitStatus> {
        let rules = self.known_rules(kernel);
        if rules.is_empty() {
            return None;
        }
        let path = &*fold_whole_path(kernel, path);
        if rules.exempts(path) && may_be_exempt() {
            return None;
        }
        let role = if rules.have_roles() { login_name(kernel, path) } else { None };
        let rule =
            rules.find_in(path, role.as_deref(), || routing::namespace_bytes(kernel, "", path))?;
        let identity = rule
            .by_entity
            .then(token)
            .flatten()
            .and_then(|token| entity_id_of(kernel, &token, client));
        let (rate, subject) = rule.counter(identity.as_deref(), client);
        let now = kernel.ports.clock.monotonic();
        let status = self.limiter.charge(rule.id, &rate, subject, now, &kernel.ports);
        if !status.allowed {
            self.record_refusal(kernel, &rules, path, client);
        }
        Some(RateLimitStatus { shown: rules.shows_headers, ..status })
    }

    /// Counts a request that one of its parameters redirected to a child namespace. The gateway has
    /// already counted it in the namespace `from`, so the same quota is not charged twice.
    ///
    /// # Errors
    /// `Busy` if the child's quota is exceeded.
    pub(crate) fn charge_moved(
        &self,
        kernel: &Kernel,
        from: &str,
        request: &Request,
    ) -> Result<(), Error> {
        let path_in = |namespace| routing::check_name(namespace).map(|name| name + &request.path);
        self.charge_again(kernel, &path_in(from)?, &path_in(&request.namespace)?, request)
    }

    /// Charges a request to the quota of `path`, unless that quota has counted it for `before`.
    pub(crate) fn charge_again(
        &self,
        kernel: &Kernel,
        before: &str,
        path: &str,
        request: &Request,
    ) -> Result<(), Error> {
        let rules = self.known_rules(kernel);
        let rule_of = |path: &str| {
            rules
                .find_in(path, None, || routing::namespace_bytes(kernel, "", path))
                .map(|rule| rule.id)
        };
        if !rules.exempts(before) && rule_of(before) == rule_of(path) {
            return Ok(());
        }
        let token = || request.token.as_ref().map(|token| Token::new(token.expose().to_owned()));
        match self.charge(kernel, path, request.client, &token, &|| true) {
            Some(status) if !status.allowed => Err(refusals::exceeded(&request.path)),
            _ => Ok(()),
        }
    }

    /// Charges a login to the quota of the role in its body.
    ///
    /// # Errors
    /// `Busy` if that quota is exceeded.
    pub(crate) fn charge_role(&self, kernel: &Kernel, request: &Request) -> Result<(), Error> {
        if request.operation != Operation::Write || !request.path.contains("login") {
            return Ok(());
        }
        let rules = self.known_rules(kernel);
        let login = rules.have_roles().then(|| login_role(kernel, request)).flatten();
        let Some((path, role)) = login else { return Ok(()) };
        self.charge_login(kernel, request, &path, &role)
    }

    /// Charges a plugin's login at the full `path`, and returns its role. The plugin is asked only if
    /// a rate or lease count quota needs the role.
    pub(crate) async fn charge_plugin_role(
        &self,
        kernel: &Kernel,
        path: &str,
        backend: &dyn Backend,
        request: &PluginRequest<'_>,
    ) -> Result<Option<String>, Error> {
        let is_needed = self.known_rules(kernel).have_roles_at(path)
            || (request.mount.is_auth()
                && leases::LeaseCountQuotas::load(&mut kernel.transaction())?.have_roles_at(path));
        let role = if is_needed { backend.login_role(request).await? } else { None };
        if let Some(role) = &role {
            self.charge_login(kernel, request.sent, path, &fold_name(role))?;
        }
        Ok(role)
    }

    fn charge_login(
        &self,
        kernel: &Kernel,
        request: &Request,
        path: &str,
        role: &str,
    ) -> Result<(), Error> {
        let rules = self.known_rules(kernel);
        let rule = rules.find(path, Some(role)).filter(|rule| rule.has_role());
        let Some(rule) = rule else { return Ok(()) };
        let ((rate, subject), now) =
            (rule.counter(None, request.client), kernel.ports.clock.monotonic());
        if self.limiter.charge(rule.id, &rate, subject, now, &kernel.ports).allowed {
            return Ok(());
        }
        self.record_refusal(kernel, &rules, path, request.client);
        Err(refusals::exceeded(&request.path))
    }

    /// This node's newest rules. After a read error, the previous ones stay in effect.
    fn known_rules(&self, kernel: &Kernel) -> Arc<Rules> {
        let ledger = kernel.barrier.ledger();
        let (looked, known) = self.rules.read().unwrap_or_else(PoisonError::into_inner).clone();
        if ledger.core_revision() <= looked {
            return known;
        }
        let mut tx = kernel.barrier.transaction(ledger.view());
        let changed = tx.view().core_revision();
        // Every login and lease raises the core revision.
        let revision = tx.revision_of(&rows::quotas()).map_err(errors::from_barrier);
        if revision.as_ref().is_ok_and(|at| *at == known.revision) {
            return self.keep_rules(changed, known);
        }
        let load = |at| Ok((at, RateQuotas::load(&mut tx)?, QuotaChanges::load(&mut tx)?));
        match revision.and_then(load) {
            Ok((revision, table, changes)) => {
                let mut rules = Rules::new(&table, revision, &known, &kernel.routes);
                rules.keep_counters(&known, &changes);
                self.keep_rules(changed, Arc::new(rules))
            }
            Err(error) => {
                let error = error.internal.unwrap_or(error.message);
                tracing::warn!(error, "cannot read the quotas; the previous ones stay in effect");
                known
            }
        }
    }

    /// Caches the rules as of the core revision `changed`.
    fn keep_rules(&self, changed: u64, rules: Arc<Rules>) -> Arc<Rules> {
        let mut held = self.rules.write().unwrap_or_else(PoisonError::into_inner);
        if held.0 < changed {
            *held = (changed, rules.clone());
        }
        rules
    }
}

/// The full path and lower-cased role of a login that has its role in the body.
fn login_role(kernel: &Kernel, request: &Request) -> Option<(String, String)> {
    let mut tx = kernel.transaction();
    let path = CanonicalPath::new(&request.path, request.operation).ok()?;
    let location = routing::locate(kernel, request, &path, &mut tx).ok()?;
    let target = routing::target_of(kernel, &location, request.operation, &mut tx).ok()?;
    let is_public = target.needs_no_token(request, false);
    let Target::Mount { engine, mount, path, .. } = target else { return None };
    if !is_public || engine.login_name(&request::without_body(request.operation, &path)).is_some() {
        return None;
    }
    let login = request::without_caller(request, &path);
    let role = engine.login_role(&login, &mut MountStorage::new(&mut tx, &mount))?;
    Some((location.full_path(location.path.as_str()), fold_name(&role)))
}

/// Lower-cases the case-insensitive names in a full path, so that no variant bypasses a quota.
pub fn fold_whole_path<'p>(kernel: &Kernel, path: &'p str) -> Cow<'p, str> {
    if path.bytes().all(|byte| byte.is_ascii_graphic() && !byte.is_ascii_uppercase()) {
        return path.into();
    }
    if let Some(((login, _), name)) = path.rsplit_once('/').zip(login_name(kernel, path)) {
        return [login, "/", &name].concat().into();
    }
    if let Ok((location, Ok(Target::Mount { engine, mount, path, .. }))) =
        routing::cached_target(kernel, "", path, Operation::Write)
        && let Some(folded) = engine.fold_case(&path)
    {
        return [location.namespace.path.as_str(), &mount.path, &folded].concat().into();
    }
    let (namespace, inside) = path.split_at(routing::namespace_bytes(kernel, "", path));
    [namespace, &fold_path(inside)].concat().into()
}

/// A valid token's entity ID, from this node's possibly stale state.
fn entity_id_of(kernel: &Kernel, token: &Token, client: Option<IpAddr>) -> Option<String> {
    let mut tx = kernel.transaction();
    let now_ms = tx.view().stamped_ms();
    let caller =
        kernel.tokens.authenticate(&kernel.barrier, &mut tx, token, now_ms, client).ok()?;
    Some(caller.record.entity_id.clone()).filter(|id| !id.is_empty())
}

/// The user name in a login path.
fn login_name(kernel: &Kernel, path: &str) -> Option<String> {
    let (_, target) = routing::cached_target(kernel, "", path, Operation::Write).ok()?;
    let Ok(Target::Mount { engine, mount, path, .. }) = target else { return None };
    let request = mount.is_auth().then(|| request::without_body(Operation::Write, &path))?;
    engine.login_name(&request).map(|name| fold_name(&name))
}

#[cfg(test)]
mod tests;
