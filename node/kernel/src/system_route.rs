//! The core's own routes: one table row each, with all that routing, policy, help and metrics must
//! know of it. The handlers stand in `sys/`, `auth_token/` and `identity/`, one small file each.

use std::sync::Arc;

use conclave_barrier::Transaction;
use conclave_mount::{Access, BodyFields, Operation};
use futures::future::{BoxFuture, ready};

use crate::call::Call;
use crate::identity::{mfa, oidc};
use crate::namespaces::NamespaceRecord;
use crate::policy::Acl;
use crate::{Core, Error, Response, Token, auth_token, errors, identity, pattern, sys, token};

/// One operation on one pattern.
pub(crate) struct CoreRoute {
    /// The whole path: `sys/mounts/*path`. It is also the label in metrics.
    pub(crate) pattern: &'static str,
    pub(crate) operation: Operation,
    kind: Kind,
    /// Needs `sudo` beside the operation's own capability.
    pub(crate) sudo: bool,
    /// Whether writes to one path touch rows of their own.
    apart: bool,
    /// Whether it takes none of a token's uses.
    free: bool,
    /// Who may come without a token.
    tokenless: Tokenless,
    /// One sentence for a reader.
    pub(crate) help: &'static str,
    /// What its handler reads from the body.
    pub(crate) bodies: &'static [BodyFields],
    /// Where a write may make what is not there yet, and needs `create` for that: whether a name is there.
    exists: Option<Exists>,
    handler: Handler,
}

type Exists = fn(&mut Transaction, &str) -> Result<bool, Error>;

/// What a route does, and so where it runs and whether its effect is part of a log entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// Reads, on any node.
    Reads,
    /// Reads what only the node that was asked can tell.
    ReadsHere,
    /// Acts on the node that was asked.
    ActsHere,
    /// Acts on the cluster, from the leader, by other means than rows.
    ActsOnCluster,
    /// Writes rows or changes a session.
    WritesRows,
    /// Moves bytes that are no request's body. The node does that beside the pipeline, which only
    /// admits the caller; see [`Core::admit`].
    Streams,
}

/// Whether a route also serves callers without a token.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tokenless {
    /// Never.
    No,
    /// A caller without one is served, and told less; one with a token must be allowed.
    ToldLess,
    /// Where the cluster's configuration lets anybody begin key ceremonies.
    WhereOpen,
    /// No token has to allow it: the request proves by itself what it may do, or its handler shows no
    /// more than the caller may see anyway.
    Always,
}

/// What serves a route.
pub(crate) enum Handler {
    /// Decides and writes without waiting for anything.
    Now(fn(&mut Ask<'_>) -> Result<Response, Error>),
    /// Waits for the node or the cluster.
    Waits(for<'a> fn(&'a mut Ask<'_>) -> BoxFuture<'a, Result<Response, Error>>),
    /// Serves callers without a token, too.
    Anybody(for<'a> fn(Anybody<'a>) -> BoxFuture<'a, Result<Response, Error>>),
    /// The same without waiting for anything.
    AnybodyNow(fn(Anybody<'_>) -> Result<Response, Error>),
}

/// One request to the core itself whose caller may have no token.
pub(crate) struct Anybody<'a> {
    pub(crate) core: &'a Core,
    pub(crate) call: &'a Call<'a>,
    /// Who was found to be allowed by a token.
    pub(crate) caller: Option<&'a token::Caller>,
    /// With its whole path.
    pub(crate) request: &'a conclave_mount::Request,
    pub(crate) tx: &'a mut Transaction,
    /// Of the route that was found.
    pub(crate) route: &'static CoreRoute,
}

impl<'a> Anybody<'a> {
    /// What stands in the path where the pattern has `*…` or its last `:…`.
    pub(crate) fn name(&self) -> &'a str {
        pattern::capture(self.route.pattern, &self.request.path).unwrap_or_default()
    }

    /// What the caller's token may do elsewhere; nothing without one.
    pub(crate) fn acl(&mut self) -> Result<Arc<Acl>, Error> {
        self.acl_in(&self.call.place.namespace)
    }

    /// The same in this namespace or one below.
    pub(crate) fn acl_in(&mut self, namespace: &NamespaceRecord) -> Result<Arc<Acl>, Error> {
        let &Call { request, now_ms, .. } = self.call;
        match &request.token {
            Some(_) => self.core.acl_of(request, namespace, now_ms, self.tx),
            None => Ok(Arc::new(Acl::compile(&[], None, now_ms))),
        }
    }

    /// Whether it only asks.
    pub(crate) fn is_look(&self) -> bool {
        self.request.operation == Operation::Read
    }
}

/// One authorised request to the core itself.
pub(crate) struct Ask<'a> {
    pub(crate) core: &'a Core,
    pub(crate) call: &'a Call<'a>,
    pub(crate) caller: &'a token::Caller,
    /// The one that the request carries.
    pub(crate) token: &'a Token,
    /// What the caller's policies allow.
    pub(crate) acl: &'a Arc<Acl>,
    /// Set by an unwrap: the approved request that runs after the commit.
    pub(crate) released: Option<Box<crate::control_group::HeldRequest>>,
    /// Whether the caller has `sudo` on this path.
    pub(crate) sudo: bool,
    /// With its whole path.
    pub(crate) request: &'a conclave_mount::Request,
    pub(crate) tx: &'a mut Transaction,
    /// Of the route that was found.
    pub(crate) route: &'static CoreRoute,
}

impl<'a> Ask<'a> {
    /// Of a caller with a token.
    pub(crate) fn new(
        core: &'a Core,
        call: &'a Call<'a>,
        route: &'static CoreRoute,
        request: &'a conclave_mount::Request,
        tx: &'a mut Transaction,
    ) -> Result<Self, Error> {
        let caller = call.permit.caller.as_ref().ok_or_else(errors::permission_denied)?;
        let token = call.request.token.as_ref().ok_or_else(errors::permission_denied)?;
        let (acl, sudo) = (call.permit.acl(), call.permit.sudo);
        Ok(Self { core, call, caller, token, acl, released: None, sudo, request, tx, route })
    }

    /// What stands in the path where the pattern has `*…` or its last `:…`.
    pub(crate) fn name(&self) -> &str {
        pattern::capture(self.route.pattern, &self.request.path).unwrap_or_default()
    }

    /// [`Self::name`] in the letter case that the client sent, for a name that ends the path.
    pub(crate) fn name_as_sent(&self) -> &str {
        let (name, sent) = (self.name(), self.call.request.path.as_str());
        let start = sent.rmatch_indices('/').nth(name.matches('/').count());
        let spelled = start.map(|(slash, _)| &sent[slash + 1..]);
        spelled.filter(|spelled| spelled.to_lowercase() == name).unwrap_or(name)
    }
}

impl CoreRoute {
    /// A row of a table.
    pub(crate) const fn new(
        pattern: &'static str,
        operation: Operation,
        kind: Kind,
        handler: Handler,
        help: &'static str,
    ) -> Self {
        let (sudo, apart, tokenless, bodies) = (false, false, Tokenless::No, &[]);
        Self {
            pattern,
            operation,
            kind,
            sudo,
            apart,
            free: false,
            tokenless,
            help,
            bodies,
            exists: None,
            handler,
        }
    }

    /// The same, whose requests need not wait for each other.
    pub(crate) const fn apart(self) -> Self {
        Self { apart: true, ..self }
    }

    /// The same, which takes none of a token's uses: for what is only the way to another request, and
    /// of which a token can have a bounded number.
    pub(crate) const fn free(self) -> Self {
        Self { free: true, ..self }
    }

    /// The same for callers with `sudo` alone.
    pub(crate) const fn sudo(self) -> Self {
        Self { sudo: true, ..self }
    }

    /// The same for callers without a token, too.
    pub(crate) const fn tokenless(self, tokenless: Tokenless) -> Self {
        Self { tokenless, ..self }
    }

    /// The same, with what its handler reads from the body.
    pub(crate) const fn takes(self, bodies: &'static [BodyFields]) -> Self {
        Self { bodies, ..self }
    }

    /// The same, whose writes need `create` where `exists` finds nothing under their name.
    pub(crate) const fn creates(self, exists: Exists) -> Self {
        Self { exists: Some(exists), ..self }
    }

    /// Whether a write may need `create`.
    pub(crate) fn may_create(&self) -> bool {
        self.exists.is_some()
    }

    /// Whether a write to this path needs `update`, and not `create`.
    pub(crate) fn exists(&self, path: &str, tx: &mut Transaction) -> Result<bool, Error> {
        let Some(exists) = self.exists else { return Ok(true) };
        exists(tx, pattern::capture(self.pattern, path).unwrap_or_default())
    }

    /// Whether it serves callers without a token, told less or not.
    pub(crate) fn serves_anybody(&self, open: bool) -> bool {
        self.needs_no_token(false, open)
    }

    /// Whether a request goes on without a token being looked at. `open`: whether the cluster lets
    /// anybody begin key ceremonies.
    pub(crate) fn needs_no_token(&self, sent: bool, open: bool) -> bool {
        match self.tokenless {
            Tokenless::No => false,
            Tokenless::ToldLess => open || !sent,
            Tokenless::WhereOpen => open,
            Tokenless::Always => true,
        }
    }

    pub(crate) fn access(&self) -> Access {
        match self.kind {
            Kind::ActsOnCluster | Kind::WritesRows => Access::Write,
            _ => Access::Read,
        }
    }

    pub(crate) fn writes_rows(&self) -> bool {
        self.kind == Kind::WritesRows
    }

    /// Whether writes to one path touch rows of their own.
    pub(crate) fn is_apart(&self) -> bool {
        self.apart
    }

    /// Whether it takes none of a token's uses.
    pub(crate) fn is_free(&self) -> bool {
        self.free
    }

    /// Whether another node's answer is as good as this one's.
    pub(crate) fn reads_anywhere(&self) -> bool {
        self.kind == Kind::Reads
    }

    /// Whether no other node can take its place.
    pub(crate) fn is_for_this_node(&self) -> bool {
        matches!(self.kind, Kind::ReadsHere | Kind::ActsHere | Kind::Streams)
    }

    /// Whether [`Core::admit`] lets its callers through.
    pub(crate) fn streams(&self) -> bool {
        self.kind == Kind::Streams
    }

    /// Whether it is about the cluster, which no namespace below the root may touch.
    pub(crate) fn is_of_cluster(&self) -> bool {
        OF_CLUSTER.iter().any(|prefix| self.pattern.starts_with(prefix))
    }

    /// Whether it has an effect that is no row: where time runs out then, nobody knows.
    pub(crate) fn acts_outside(&self) -> bool {
        matches!(self.kind, Kind::ActsHere | Kind::ActsOnCluster)
    }

    /// Runs one that serves callers without a token, too; none where it does not.
    pub(crate) fn serve_anybody<'a>(
        &self,
        ask: Anybody<'a>,
    ) -> Option<BoxFuture<'a, Result<Response, Error>>> {
        match &self.handler {
            Handler::Anybody(handler) => Some(handler(ask)),
            Handler::AnybodyNow(handler) => Some(Box::pin(ready(handler(ask)))),
            Handler::Now(_) | Handler::Waits(_) => None,
        }
    }

    /// Runs it.
    pub(crate) async fn serve(&self, ask: &mut Ask<'_>) -> Result<Response, Error> {
        match &self.handler {
            Handler::Now(handler) => handler(ask),
            Handler::Waits(handler) => handler(ask).await,
            Handler::Anybody(_) | Handler::AnybodyNow(_) => {
                Err(Error::internal("a route was called with the wrong handler type"))
            }
        }
    }
}

/// What the core has at a path.
pub(crate) enum Found {
    Route(&'static CoreRoute),
    /// The path is there, the operation is not.
    OtherOperation(&'static CoreRoute),
}

/// Whether a path belongs to the core, whatever is mounted.
pub(crate) fn is_own(path: &str) -> bool {
    PREFIXES.iter().any(|prefix| path.starts_with(prefix))
}

/// What the core has at a canonical path.
pub(crate) fn find(path: &str, operation: Operation) -> Option<Found> {
    // The path of a LIST ends in a slash; the patterns have none.
    let path = path.strip_suffix('/').unwrap_or(path);
    let mut first = None;
    for route in all().filter(|route| pattern::matches(route.pattern, path)) {
        if route.operation == operation {
            return Some(Found::Route(route));
        }
        first.get_or_insert(route);
    }
    first.map(Found::OtherOperation)
}

/// Every route, those with names of their own before those that take any name.
pub(crate) fn all() -> impl Iterator<Item = &'static CoreRoute> {
    let tables = [
        sys::ROUTES,
        sys::KEY_ROUTES,
        sys::LEASE_ROUTES,
        sys::LIMIT_ROUTES,
        sys::CONFIG_ROUTES,
        sys::AUTOPILOT_ROUTES,
        sys::DIAGNOSTIC_ROUTES,
        sys::NAMESPACE_ROUTES,
        crate::control_group::ROUTES,
        crate::pipeline::txn::ROUTES,
        crate::watch::ROUTES,
        auth_token::ROUTES,
        identity::ROUTES,
        mfa::ROUTES,
        oidc::ROUTES,
        oidc::PROVIDER_ROUTES,
    ];
    tables.into_iter().flatten()
}

/// For what a request cannot carry.
pub(crate) fn not_a_stream(_: &mut Ask<'_>) -> Result<Response, Error> {
    Err(errors::not_a_stream())
}

/// What the patterns of the cluster's own routes begin with.
const OF_CLUSTER: [&str; 18] = [
    "sys/audit",
    "sys/config/",
    "sys/generate-root",
    "sys/ha-status",
    "sys/host-info",
    "sys/internal/counters/tokens",
    "sys/key-status",
    "sys/loggers",
    "sys/metrics",
    "sys/monitor",
    "sys/plugins/",
    "sys/quotas/",
    "sys/rekey",
    "sys/rotate",
    "sys/seal",
    "sys/step-down",
    "sys/storage/",
    "sys/version-history",
];

/// What the core's own paths begin with.
const PREFIXES: [&str; 3] = ["sys/", "auth/token/", "identity/"];

#[cfg(test)]
mod tests {
    use super::*;

    /// One pattern and operation is one route: the second of two would never be reached.
    #[test]
    fn every_route_is_found_by_its_own_pattern() {
        for route in all() {
            let found = find(route.pattern, route.operation);
            let found = found.and_then(|found| match found {
                Found::Route(found) => Some(found.pattern),
                Found::OtherOperation(_) => None,
            });
            assert_eq!(found, Some(route.pattern));
            assert!(is_own(route.pattern) && route.help.ends_with('.'), "{}", route.pattern);
        }
    }

    /// THREATS row 42: whatever is not of rows is the cluster's.
    #[test]
    fn row_042_no_tenant_reaches_what_acts_on_nodes() {
        let leases = |route: &CoreRoute| route.pattern.contains("revoke-");
        for route in all().filter(|route| !leases(route)) {
            let of_rows = matches!(route.kind, Kind::Reads | Kind::WritesRows);
            let of_events = route.pattern.starts_with("sys/events/");
            assert!(of_rows || of_events || route.is_of_cluster(), "{}", route.pattern);
        }
        for prefix in OF_CLUSTER {
            assert!(all().any(|route| route.pattern.starts_with(prefix)), "{prefix}");
        }
    }

    /// Whatever is added here, a token of one use can do without end.
    #[test]
    fn sessions_alone_are_free() {
        let free = all().filter(|route| route.is_free()).map(|route| route.pattern);
        assert_eq!(free.collect::<Vec<_>>(), ["sys/sessions/open", "sys/sessions/close"]);
    }

    /// Sealing acts on the node that was asked; it must never be handed to the leader.
    #[test]
    fn what_acts_on_one_node_stays_there() {
        let here: Vec<_> = all()
            .filter(|route| matches!(route.kind, Kind::ActsHere | Kind::ReadsHere))
            .inspect(|route| assert_eq!(route.access(), Access::Read))
            .map(|route| route.pattern)
            .filter(|pattern| !pattern.starts_with("sys/loggers"))
            .collect();
        let diagnostics = ["sys/host-info", "sys/config/state/sanitized"];
        assert_eq!(here, [&["sys/seal", "sys/metrics", "sys/audit"][..], &diagnostics].concat());
    }
}
