//! The route table of the system API, in the notation of an engine's `Router`.
//!
//! Rows and lookup are those of engines. Handlers get a [`Context`] with the kernel and the whole
//! transaction, where an engine is confined to its mount.

mod context;

use conclave_mount::Route;
use futures::future::{BoxFuture, FutureExt, ready};

use crate::system_route::{Effect, Exists, SystemRoute, TokenRule};
use crate::{Error, Operation, Response};

pub use context::Context;

/// An operation on a system path, with its help text and handler.
#[must_use]
pub struct Endpoint {
    pub(crate) route: SystemRoute,
    pub(crate) handler: Box<dyn for<'a> Fn(&'a mut Context<'a>) -> Handling<'a> + Send + Sync>,
}

macro_rules! constructors {
    ($($(#[$doc:meta])* $name:ident: $operation:ident;)*) => {$(
        $(#[$doc])*
        pub fn $name<Form>(
            pattern: &'static str,
            help: &'static str,
            handler: impl for<'a> Handler<'a, Form>,
        ) -> Endpoint {
            Endpoint::new(Route::new(pattern, &[Operation::$operation], help), handler)
        }
    )*};
}

constructors! {
    /// GET, served by any node.
    get: Read;
    /// LIST, served by any node. The pattern has no slash at its end.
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

impl Endpoint {
    fn new<Form>(route: Route, handler: impl for<'a> Handler<'a, Form>) -> Self {
        let effect = if route.operations[0].reads() { Effect::Read } else { Effect::Write };
        Self {
            route: SystemRoute::new(route, effect),
            handler: Box::new(move |cx| handler.call(cx)),
        }
    }

    /// Serves it on any node, because it writes nothing.
    pub fn read_only(mut self) -> Self {
        self.route.effect = Effect::Read;
        self
    }

    /// Serves a GET on the leader.
    pub fn writes(mut self) -> Self {
        self.route.effect = Effect::Write;
        self
    }

    /// Serves it on the receiving node, whose own state it reads.
    pub fn node_read(mut self) -> Self {
        self.route.effect = Effect::NodeRead;
        self
    }

    /// Serves it on the receiving node, on which it acts.
    pub fn node_action(mut self) -> Self {
        self.route.effect = Effect::NodeAction;
        self
    }

    /// Serves it on the leader, where it acts outside the request's transaction.
    pub fn cluster_action(mut self) -> Self {
        self.route.effect = Effect::ClusterAction;
        self
    }

    /// Makes it a stream, which the node serves after the pipeline has admitted the caller.
    pub fn streams(mut self) -> Self {
        self.route.effect = Effect::Stream;
        self
    }

    /// Serves it without a token.
    pub fn public(mut self) -> Self {
        self.route.route.public = true;
        self
    }

    /// Serves it without a token, but authorizes a token that is sent.
    pub fn token_optional(mut self) -> Self {
        self.route.token = TokenRule::Optional;
        self
    }

    /// Serves it without a token if the node allows that for key ceremonies.
    pub fn public_if_configured(mut self) -> Self {
        self.route.token = TokenRule::UnlessCeremoniesArePublic;
        self
    }

    /// Requires the `sudo` capability.
    pub fn sudo(mut self) -> Self {
        self.route.route.sudo = true;
        self
    }

    /// Lets writes to one path run concurrently, because each writes its own rows.
    pub fn concurrent(mut self) -> Self {
        self.route.route.apart = true;
        self
    }

    /// Leaves the token's use count unchanged. The route must bound its own use of storage.
    pub fn uncounted(mut self) -> Self {
        self.route.is_uncounted = true;
        self
    }

    /// Documents the request body.
    pub fn takes(mut self, bodies: &'static [conclave_mount::BodyFields]) -> Self {
        self.route.route.bodies = bodies;
        self
    }

    /// Requires `create` instead of `update` while the name in the path does not exist.
    pub fn creates(mut self, exists: Exists) -> Self {
        self.route.route.creates = true;
        self.route.exists = Some(exists);
        self
    }
}

impl AsRef<Route> for Endpoint {
    fn as_ref(&self) -> &Route {
        &self.route
    }
}

/// `fn(&mut Context<'_>) -> Result<Response, Error>`, with or without `async`. `Form` is inferred.
pub trait Handler<'a, Form>: Send + Sync + 'static {
    /// Calls the function.
    fn call(&self, cx: &'a mut Context<'a>) -> Handling<'a>;
}

/// A handler's future.
pub type Handling<'a> = BoxFuture<'a, Result<Response, Error>>;

/// The form of a handler that does not wait.
pub enum Immediate {}

/// The form of an `async` handler.
pub enum Async {}

impl<'a, F> Handler<'a, Immediate> for F
where
    F: Fn(&'a mut Context<'a>) -> Result<Response, Error> + Send + Sync + 'static,
{
    fn call(&self, cx: &'a mut Context<'a>) -> Handling<'a> {
        ready(self(cx)).boxed()
    }
}

impl<'a, F, Output> Handler<'a, Async> for F
where
    F: Fn(&'a mut Context<'a>) -> Output + Send + Sync + 'static,
    Output: Future<Output = Result<Response, Error>> + Send + 'a,
{
    fn call(&self, cx: &'a mut Context<'a>) -> Handling<'a> {
        self(cx).boxed()
    }
}
