//! One row of a route table.

use serde_json::Value;

use super::handler::{self, BoxedHandler, Handler, Input};
use super::{IntoResponse, schema};
use crate::{Access, BodyFields, EngineError, Operation, Request, Route, Storage, pattern};

/// An operation on a path pattern, with its help text and handler.
#[must_use]
pub struct Endpoint {
    pub(super) route: Route,
    pub(super) access: Access,
    pub(super) lowercase: bool,
    pub(super) head: bool,
    pub(super) handler: BoxedHandler,
    pub(super) response_schema: fn() -> Option<Value>,
    request_schema: fn() -> Option<Value>,
    creates: Option<Existence>,
}

/// How to tell whether a write creates or updates.
#[derive(Clone, Copy)]
enum Existence {
    Row(&'static str),
    Hook(ExistsHook),
}

type ExistsHook = fn(&Request, &mut dyn Storage) -> Result<bool, EngineError>;

macro_rules! constructors {
    ($($(#[$doc:meta])* $name:ident: $operation:ident, $access:ident;)*) => {$(
        $(#[$doc])*
        pub fn $name<I: Input, R: IntoResponse>(
            pattern: &'static str,
            help: &'static str,
            handler: impl for<'a> Handler<'a, I, R>,
        ) -> Endpoint {
            Endpoint {
                route: Route::new(pattern, &[Operation::$operation], help),
                access: Access::$access,
                lowercase: false,
                head: false,
                handler: handler::boxed(handler),
                response_schema: R::schema,
                request_schema: I::schema,
                creates: None,
            }
        }
    )*};
}

constructors! {
    /// GET, served by any node. The handler's body is parsed from the query.
    get: Read, Read;
    /// LIST, served by any node. The pattern ends in a slash: `keys/`.
    list: List, Read;
    /// SCAN, a recursive LIST.
    scan: Scan, Read;
    /// POST or PUT, served by the leader.
    post: Write, Write;
    /// PATCH, served by the leader.
    patch: Patch, Write;
    /// DELETE, served by the leader.
    delete: Delete, Write;
}

impl Endpoint {
    /// Serves it on any node. If the handler writes after all, the request runs again on the leader.
    pub fn read_only(self) -> Self {
        Self { access: Access::Read, ..self }
    }

    /// Serves a GET on the leader, because it writes or issues a lease.
    pub fn writes(self) -> Self {
        Self { access: Access::Write, ..self }
    }

    /// Lets a GET route serve HEAD too. See [`Context::is_head`](crate::Context::is_head).
    pub fn head(self) -> Self {
        Self { head: true, ..self }
    }

    /// Serves it without a token.
    pub fn public(self) -> Self {
        Self { route: self.route.public(), ..self }
    }

    /// Requires the `sudo` capability.
    pub fn sudo(self) -> Self {
        Self { route: self.route.sudo(), ..self }
    }

    /// Lets writes to one path run concurrently, because each writes its own rows: logins and leases.
    pub fn concurrent(self) -> Self {
        Self { route: self.route.apart(), ..self }
    }

    /// Requires `create` instead of `update` while `row`, such as `keys/:name`, does not exist.
    pub fn creates(self, row: &'static str) -> Self {
        Self { route: self.route.creates(), creates: Some(Existence::Row(row)), ..self }
    }

    /// Requires `create` instead of `update` unless `exists` returns true.
    pub fn creates_unless(self, exists: ExistsHook) -> Self {
        Self { route: self.route.creates(), creates: Some(Existence::Hook(exists)), ..self }
    }

    /// Converts the path to lower case before the policy check, for every operation on this pattern.
    pub fn lowercase(self) -> Self {
        Self { lowercase: true, ..self }
    }

    /// Documents a body that the handler parses itself, for example to borrow from it.
    pub fn takes(self, bodies: &'static [BodyFields]) -> Self {
        Self { route: self.route.takes(bodies), ..self }
    }

    pub(super) fn exists(
        &self,
        request: &Request,
        storage: &mut dyn Storage,
    ) -> Result<bool, EngineError> {
        let (row, path) = match self.creates {
            None => return Ok(true),
            Some(Existence::Hook(exists)) => return exists(request, storage),
            Some(Existence::Row(row)) => (row, &request.path),
        };
        let segments = row.split('/').map(|part| match part.strip_prefix([':', '*']) {
            Some(name) => pattern::parameter(self.route.pattern, path, name).unwrap_or_default(),
            None => part,
        });
        Ok(storage.contains(&segments.collect::<Vec<_>>().join("/"))?)
    }

    pub(super) fn describe(&self) -> Route {
        let body = (self.request_schema)().map(schema::body_fields);
        body.map_or(self.route, |body| self.route.takes(vec![body].leak()))
    }
}

impl AsRef<Route> for Endpoint {
    fn as_ref(&self) -> &Route {
        &self.route
    }
}
