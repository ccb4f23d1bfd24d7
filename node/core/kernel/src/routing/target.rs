//! The system route or engine that serves a path.

use std::borrow::Cow;
use std::sync::Arc;

use conclave_mount::effects::Effects;
use conclave_mount::{Access, Engine, MountView, Operation, Route, RouteTable, ignored};

use crate::canonical::CanonicalPath;
use crate::mounts::{MountRecord, MountTable};
use crate::system_route::{self, Effect, SystemRoute};
use crate::{Error, Kernel, Request, errors};

/// The system route or engine that serves a request.
pub enum Target {
    /// A route of the system API.
    System {
        /// The matching route.
        route: SystemRoute,
        /// Whether the route supports the requested operation.
        serves: bool,
        /// The full path within the namespace.
        path: String,
    },
    /// A mounted engine.
    Mount {
        /// The engine that serves the mount.
        engine: Arc<dyn Engine>,
        /// The mount to which the engine's storage is confined.
        mount: Arc<MountRecord>,
        /// The mount settings that the engine can see.
        view: Arc<MountView>,
        /// The route for the requested operation, if any.
        route: Option<&'static Route>,
        /// The request path, relative to the mount.
        path: String,
    },
}

impl Target {
    /// Finds what serves `path` in the namespace that has these mounts.
    pub fn find(
        kernel: &Kernel,
        mounts: &MountTable,
        path: &CanonicalPath,
        operation: Operation,
    ) -> Result<Self, Error> {
        let path = path.as_str();
        let no_handler = || errors::no_handler(path);
        if system_route::is_system_path(path) {
            let route = system_route::find(&kernel.routes, operation, path);
            let serves = route.is_some_and(|route| route.operations.contains(&operation));
            if !serves && let Some(error) = errors::unsupported_feature(path) {
                return Err(error);
            }
            let route = *route.ok_or_else(no_handler)?;
            return Ok(Self::System { route, serves, path: path.to_owned() });
        }
        let (mount, view) = mounts.find_with_view(path).ok_or_else(no_handler)?;
        if mount.upgrading {
            return Err(errors::upgrading());
        }
        let engine = kernel.engines.of(mount)?;
        let path = &path[mount.path.len()..];
        Ok(Self::Mount {
            engine: engine.clone(),
            mount: mount.clone(),
            view: view.clone(),
            route: engine.routes(&mount.options).find_route(operation, path),
            path: path.to_owned(),
        })
    }

    pub(crate) fn route(&self) -> Option<&Route> {
        match self {
            Self::System { route, .. } => Some(route),
            Self::Mount { route, .. } => *route,
        }
    }

    /// The route's declaration; `None` for a plugin, and for a route that has none.
    pub fn effects(&self, operation: Operation) -> Option<&Effects> {
        match self {
            Self::System { route, serves, .. } => route.effects.as_ref().filter(|_| *serves),
            Self::Mount { engine, mount, route, .. } => {
                engine.effects(&mount.options, operation, (*route)?.pattern)
            }
        }
    }

    /// Whether the operation is a write, which must run on the leader, or a read.
    pub fn access(&self, operation: Operation) -> Access {
        match self {
            Self::System { route, serves: true, .. } => route.access(),
            Self::System { .. } => Access::Read,
            Self::Mount { engine, mount, path, .. } => {
                engine.access(&mount.options, operation, path)
            }
        }
    }

    /// Whether a read has the same result on every node.
    pub(crate) fn reads_anywhere(&self) -> bool {
        match self {
            Self::System { route, .. } => route.effect == Effect::Read,
            Self::Mount { .. } => true,
        }
    }

    /// Whether it only reads, and so may be served from stale state. A stream may not.
    pub(crate) fn may_read_stale(&self, operation: Operation) -> bool {
        match self {
            Self::System { route, .. } => matches!(route.effect, Effect::Read | Effect::NodeRead),
            Self::Mount { .. } => self.access(operation) == Access::Read,
        }
    }

    /// Whether it is the login route of an auth method.
    pub(crate) fn is_login(&self) -> bool {
        matches!(self, Self::Mount { mount, route: Some(route), .. }
            if mount.is_auth() && route.public && route.pattern.starts_with("login"))
    }

    /// Whether it is served only in the root namespace.
    pub(crate) fn is_root_only(&self) -> bool {
        matches!(self, Self::System { route, .. } if route.is_root_only())
    }

    /// Whether only the node that received the request can serve it.
    pub fn is_for_this_node(&self) -> bool {
        matches!(self, Self::System { route, .. } if route.is_for_this_node())
    }

    /// Whether it has an effect outside the request's transaction.
    pub(crate) fn acts_outside(&self) -> bool {
        matches!(self, Self::System { route, .. } if route.acts_outside()) || self.is_plugin()
    }

    /// Whether an external plugin serves it.
    pub(crate) fn is_plugin(&self) -> bool {
        matches!(self, Self::Mount { mount, .. } if mount.plugin().is_some())
    }

    /// Whether the operation writes to storage through the request's transaction.
    pub(crate) fn writes_rows(&self, operation: Operation) -> bool {
        match self {
            Self::System { route, serves, .. } => *serves && route.effect == Effect::Write,
            Self::Mount { .. } => self.access(operation) == Access::Write,
        }
    }

    /// Whether the operation enables, tunes, moves or disables a mount.
    pub(crate) fn changes_mounts(&self, operation: Operation) -> bool {
        let Self::System { route, .. } = self else { return false };
        let prefixes = ["sys/mounts/", "sys/auth/", "sys/remount"];
        self.writes_rows(operation) && prefixes.iter().any(|it| route.pattern.starts_with(it))
    }

    /// Whether an engine only reads storage, without side effects.
    pub(crate) fn only_reads_rows(&self, operation: Operation) -> bool {
        matches!(self, Self::Mount { .. }) && self.access(operation) == Access::Read
    }

    /// Whether the request needs no token. `open` is whether key ceremonies are unauthenticated.
    pub fn needs_no_token(&self, request: &Request, open: bool) -> bool {
        match self {
            Self::System { route, serves, .. } => {
                *serves && route.needs_no_token(request.token.is_some(), open)
            }
            Self::Mount { route, .. } => route.is_some_and(|route| route.public),
        }
    }

    /// Whether writes to its path touch separate rows, and so need no path lock.
    pub(crate) fn is_concurrent(&self) -> bool {
        self.route().is_some_and(|route| route.apart)
    }

    /// Whether it needs `sudo` beside the operation's own capability.
    pub fn needs_sudo(&self) -> bool {
        match self {
            Self::System { route, serves, .. } => *serves && route.sudo,
            Self::Mount { route, .. } => route.is_some_and(|route| route.sudo),
        }
    }

    /// The warning about the parameters that the route does not read.
    pub(crate) fn ignored(&self, request: &Request) -> Option<String> {
        let (route, Request { operation, path, body, query, .. }) = (self.route()?, request);
        let (unknown, misplaced) = if request.has_parameters_in_body() {
            (route.warn_of_unknown_fields(body), ignored::unread_query(query))
        } else {
            (route.warn_of_unknown_query(*operation, query), ignored::unread_body(path, body))
        };
        unknown.or(misplaced)
    }

    /// The route pattern, without parameter values.
    pub(crate) fn template(&self) -> Cow<'static, str> {
        match self {
            Self::System { route, .. } => route.pattern.into(),
            Self::Mount { engine, mount, path, .. } => {
                let route = engine.routes(&mount.options).find_path(path);
                let pattern = route.map_or("unknown", |route| route.pattern);
                format!("{}:{pattern}", engine.kind()).into()
            }
        }
    }
}
