//! One entry of a route table, and its builder methods.

use schemars::JsonSchema;
use serde_json::Value;

use super::handler::{self, Argument, BoxedHandler, Handler, HandlerInput, Handling};
use super::{Api, EngineApi, IntoResponse};
use crate::effects::Effects;
use crate::{Access, BodyFields, EngineError, Purpose, Request, Route, Storage, pattern};

/// An operation on a path pattern, with its help text and handler.
#[must_use]
pub struct Endpoint<A: Api = EngineApi> {
    pub(crate) route: Route,
    handler: BoxedHandler<A>,
    effects: Option<Effects>,
    // Only an engine's `Router` reads the remaining fields.
    pub(super) access: Access,
    pub(super) purpose: Option<Purpose>,
    pub(super) lowercase: bool,
    pub(super) head: bool,
    pub(super) keeps_null: bool,
    pub(super) response_schema: fn() -> Option<Value>,
    creates: Option<Existence>,
}

/// How to find out whether a write creates or updates.
#[derive(Clone, Copy)]
enum Existence {
    Row(&'static str),
    Hook(ExistsHook),
}

type ExistsHook = fn(&Request, &mut dyn Storage) -> Result<bool, EngineError>;

/// Defines `get`, `list`, `scan`, `post`, `patch` and `delete` for the handlers of `$api`. They
/// return `$endpoint`, which must implement `From<Endpoint<$api>>`.
#[macro_export]
macro_rules! endpoint_constructors {
    (@each $api:ty => $endpoint:ty; $($(#[$doc:meta])* $name:ident: $operation:ident;)*) => {$(
        $(#[$doc])*
        pub fn $name<I, R>(
            pattern: &'static str,
            help: &'static str,
            handler: impl for<'a> $crate::Handler<'a, I, R, $api>,
        ) -> $endpoint
        where
            I: $crate::HandlerInput,
            R: $crate::IntoResponse<<$api as $crate::Api>::Response>,
        {
            let route = $crate::Route::new(pattern, &[$crate::Operation::$operation], help);
            $crate::Endpoint::<$api>::new(route, handler).into()
        }
    )*};
    ($api:ty => $endpoint:ty) => {
        $crate::endpoint_constructors! {
            @each $api => $endpoint;
            /// GET, served by any node. The handler's body is parsed from the query.
            get: Read;
            /// LIST, served by any node. The pattern ends in a slash (`keys/`) in an engine, but
            /// not in a system route.
            list: List;
            /// SCAN, a recursive LIST.
            scan: Scan;
            /// POST or PUT, served by the leader.
            post: Write;
            /// PATCH, served by the leader.
            patch: Patch;
            /// DELETE, served by the leader.
            delete: Delete;
        }
    };
}

endpoint_constructors!(EngineApi => Endpoint);

impl<A: Api> Endpoint<A> {
    /// Serves `route` with `handler`, whose body type documents the route's fields.
    pub fn new<I: HandlerInput, R: IntoResponse<A::Response>>(
        route: Route,
        handler: impl for<'a> Handler<'a, I, R, A>,
    ) -> Self {
        let reads = route.operations.iter().all(|operation| operation.reads());
        Self {
            route: Route { bodies: I::BODIES, ..route },
            handler: handler::boxed(handler),
            effects: None,
            access: if reads { Access::Read } else { Access::Write },
            purpose: None,
            lowercase: false,
            head: false,
            keeps_null: false,
            response_schema: R::schema,
            creates: None,
        }
    }

    /// Parses the body, if the handler takes one, and runs the handler.
    pub fn call<'a>(&self, cx: A::Context<'a>) -> Handling<'a, A> {
        (self.handler)(Argument(cx))
    }

    /// Declares the route's effects. A route without them gets [`Effects::unknown`].
    pub fn does(self, effects: Effects) -> Self {
        Self { effects: Some(effects), ..self }
    }

    /// The route's declaration, if it has one.
    pub fn effects(&self) -> Option<&Effects> {
        self.effects.as_ref()
    }

    /// Serves the route without a token.
    pub fn public(self) -> Self {
        Self { route: self.route.public(), ..self }
    }

    /// Requires the `sudo` capability.
    pub fn sudo(self) -> Self {
        Self { route: self.route.sudo(), ..self }
    }

    /// Lets writes to one path run concurrently. Use it where each writes its own rows, as logins
    /// do.
    pub fn concurrent(self) -> Self {
        Self { route: self.route.concurrent(), ..self }
    }

    /// Documents the body type of a handler that parses the body itself, to borrow from it or to
    /// run other checks first. For a read, `T` declares the query parameters.
    pub fn body<T: JsonSchema>(self) -> Self {
        Self { route: self.route.body::<T>(), ..self }
    }

    /// Documents a body that is parsed as both `T` and `U`. The handler's argument may be either.
    pub fn bodies<T: JsonSchema, U: JsonSchema>(self) -> Self {
        let bodies = const { &[BodyFields::schema::<T>(), BodyFields::schema::<U>()] };
        Self { route: Route { bodies, ..self.route }, ..self }
    }
}

impl Endpoint {
    /// Serves the route on any node. If the handler writes after all, the request runs again on the
    /// leader.
    pub fn read_only(self) -> Self {
        Self { access: Access::Read, ..self }
    }

    /// Serves a GET on the leader, because it writes or issues a lease.
    pub fn writes(self) -> Self {
        Self { access: Access::Write, ..self }
    }

    /// Marks a route that deletes or revokes, so that it works on a full disk as a DELETE does.
    pub fn removes(self) -> Self {
        Self { purpose: Some(Purpose::Removal), ..self }
    }

    /// Marks a route as [`Purpose::Control`], so that it works on a full disk.
    pub fn controls(self) -> Self {
        Self { purpose: Some(Purpose::Control), ..self }
    }

    /// Lets a GET route serve HEAD too. See [`Context::is_head`](crate::Context::is_head).
    pub fn head(self) -> Self {
        Self { head: true, ..self }
    }

    /// Passes `null` to the handler unchanged, although the route also has a GET.
    pub fn keeps_null(self) -> Self {
        Self { keeps_null: true, ..self }
    }

    /// Requires the `create` capability instead of `update` while the storage path `row`, such as
    /// `keys/:name`, does not exist.
    pub fn creates(self, row: &'static str) -> Self {
        Self { route: self.route.creates(), creates: Some(Existence::Row(row)), ..self }
    }

    /// Requires the `create` capability instead of `update` unless `exists` returns true.
    pub fn creates_unless(self, exists: ExistsHook) -> Self {
        Self { route: self.route.creates(), creates: Some(Existence::Hook(exists)), ..self }
    }

    /// Converts the path to lower case before the policy check, for every operation on this pattern.
    pub fn lowercase(self) -> Self {
        Self { lowercase: true, ..self }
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

    /// The route with its body schemas generated in advance, so that requests take no lock. The
    /// schemas are never freed.
    pub(super) fn describe(&self) -> Route {
        let bodies: Vec<_> = self.route.bodies.iter().map(|body| body.resolve()).collect();
        Route { bodies: bodies.leak(), ..self.route }
    }
}

impl<A: Api> AsRef<Route> for Endpoint<A> {
    fn as_ref(&self) -> &Route {
        &self.route
    }
}

impl<A: Api> AsMut<Route> for Endpoint<A> {
    fn as_mut(&mut self) -> &mut Route {
        &mut self.route
    }
}
