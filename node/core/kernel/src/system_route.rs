//! Describes the routes below `sys/`, `auth/token/` and `identity/`. `endpoint` adds their
//! handlers.

use std::ops::Deref;

use conclave_barrier::Transaction;
use conclave_mount::effects::Effects;
use conclave_mount::{Access, Purpose, Route, RouteTable, pattern};

use crate::{Error, Operation};

/// A [`Route`] of the system API, with the details that decide which node serves it and who may
/// call it.
#[derive(Clone, Copy)]
pub struct SystemRoute {
    /// The route. It has one operation, and its pattern is a full path such as `sys/mounts/*path`.
    pub route: Route,
    /// What it reads, changes and issues, if it declares that.
    pub effects: Option<Effects>,
    /// What the route does, which decides the node that serves it.
    pub effect: Effect,
    /// Decides whether a node with a full disk serves the route.
    pub purpose: Purpose,
    pub(crate) token: TokenRule,
    /// Whether a request leaves its token's use count unchanged.
    pub is_uncounted: bool,
    pub(crate) exists: Option<Exists>,
}

/// Whether the record with this name exists.
pub type Exists = fn(&mut Transaction, &str) -> Result<bool, Error>;

/// What a route does. It decides which node serves a request.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    /// Reads storage, on any node.
    Read,
    /// Writes storage or changes a session, on the leader.
    Write,
    /// Reads the state of the node that received the request.
    NodeRead,
    /// Acts on the node that received the request.
    NodeAction,
    /// Acts on the cluster outside the request's transaction, on the leader.
    ClusterAction,
    /// Streams data. The pipeline only authorizes and audits the request.
    Stream,
}

/// When a route that is not public needs a token.
#[derive(Clone, Copy)]
pub(crate) enum TokenRule {
    Required,
    /// Required, but no policy has to grant the path.
    NeedsNoGrant,
    Optional,
    UnlessCeremoniesArePublic,
}

impl SystemRoute {
    /// Whether a request is served without checking a token.
    pub fn needs_no_token(&self, has_token: bool, ceremonies_are_public: bool) -> bool {
        match self.token {
            TokenRule::Required | TokenRule::NeedsNoGrant => self.public,
            TokenRule::Optional => ceremonies_are_public || !has_token,
            TokenRule::UnlessCeremoniesArePublic => ceremonies_are_public,
        }
    }

    /// Whether a write to `path` needs `update` instead of `create`.
    pub fn exists(&self, path: &str, tx: &mut Transaction) -> Result<bool, Error> {
        let Some(exists) = self.exists else { return Ok(true) };
        exists(tx, pattern::last_parameter(self.pattern, path).unwrap_or_default())
    }

    /// Whether it must run on the leader.
    pub fn access(&self) -> Access {
        match self.effect {
            Effect::Write | Effect::ClusterAction => Access::Write,
            _ => Access::Read,
        }
    }

    /// Whether only the node that received a request can serve it.
    pub fn is_for_this_node(&self) -> bool {
        matches!(self.effect, Effect::NodeRead | Effect::NodeAction | Effect::Stream)
    }

    /// Whether it has an effect outside the request's transaction.
    pub fn acts_outside(&self) -> bool {
        matches!(self.effect, Effect::NodeAction | Effect::ClusterAction)
    }

    /// Whether it is served only in the root namespace.
    pub fn is_root_only(&self) -> bool {
        ROOT_ONLY_PREFIXES.iter().any(|prefix| self.pattern.starts_with(prefix))
            || matches!(
                self.pattern,
                "sys/pause"
                    | "sys/clock/confirm"
                    | "sys/clock/set-back"
                    | "sys/resume"
                    | "sys/resume-check"
                    | "sys/sync/config"
                    | "sys/trash/usage"
                    | "sys/access/preflight"
            )
    }
}

impl Deref for SystemRoute {
    type Target = Route;

    fn deref(&self) -> &Route {
        &self.route
    }
}

impl AsRef<Route> for SystemRoute {
    fn as_ref(&self) -> &Route {
        self
    }
}

/// Whether `path` belongs to the system API instead of a mount.
pub fn is_system_path(path: &str) -> bool {
    ["sys/", "auth/token/", "identity/"].iter().any(|prefix| path.starts_with(prefix))
}

/// The route for a canonical path: the one with this operation, or else the first with another.
pub(crate) fn find<'a>(
    routes: &'a [SystemRoute],
    operation: Operation,
    path: &str,
) -> Option<&'a SystemRoute> {
    // The path of a LIST ends in a slash; system patterns do not.
    let path = path.strip_suffix('/').unwrap_or(path);
    let route = routes.find_route(operation, path).or_else(|| routes.find_path(path))?;
    // A `:name` cannot end in a period.
    let parts = route.pattern.split('/').take_while(|part| !part.starts_with('*'));
    let mut names = parts.zip(path.split('/')).filter(|(part, _)| part.starts_with(':'));
    names.all(|(_, name)| !name.ends_with('.')).then_some(route)
}

/// The prefixes of the routes that concern the whole cluster.
pub const ROOT_ONLY_PREFIXES: [&str; 18] = [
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
