//! The route table of the system API, built from the endpoint types of engines.
//!
//! A handler is `fn(&mut Context<'_>) -> Result<Response, Error>`, with or without `async`, and
//! optionally with a request body as its second argument. Its [`Context`] has the kernel and the
//! whole transaction, whereas an engine is confined to its mount.

mod context;

use conclave_mount::{Api, IntoResponse, Route};
use schemars::JsonSchema;

use crate::system_route::{Effect, Exists, SystemRoute, TokenRule};
use crate::{Error, Response};

pub use context::Context;

/// An engine's endpoint with the options that only system routes have.
#[must_use]
pub struct Endpoint {
    pub(crate) base: conclave_mount::Endpoint<SystemApi>,
    effect: Effect,
    token: TokenRule,
    is_uncounted: bool,
    exists: Option<Exists>,
}

conclave_mount::endpoint_constructors!(SystemApi => Endpoint);

impl Endpoint {
    /// Serves it on any node, because it writes nothing.
    pub fn read_only(self) -> Self {
        Self { effect: Effect::Read, ..self }
    }

    /// Serves a GET on the leader.
    pub fn writes(self) -> Self {
        Self { effect: Effect::Write, ..self }
    }

    /// Serves it on the receiving node, whose own state it reads.
    pub fn node_read(self) -> Self {
        Self { effect: Effect::NodeRead, ..self }
    }

    /// Serves it on the receiving node, on which it acts.
    pub fn node_action(self) -> Self {
        Self { effect: Effect::NodeAction, ..self }
    }

    /// Serves it on the leader, where it acts outside the request's transaction.
    pub fn cluster_action(self) -> Self {
        Self { effect: Effect::ClusterAction, ..self }
    }

    /// Makes it a stream, which the node serves after the pipeline has admitted the caller.
    pub fn streams(self) -> Self {
        Self { effect: Effect::Stream, ..self }
    }

    /// Serves it without a token, but authorizes a token that is sent.
    pub fn token_optional(self) -> Self {
        Self { token: TokenRule::Optional, ..self }
    }

    /// Serves it without a token if the node allows that for key ceremonies.
    pub fn public_if_configured(self) -> Self {
        Self { token: TokenRule::UnlessCeremoniesArePublic, ..self }
    }

    /// Leaves the token's use count unchanged. The route must bound its own use of storage.
    pub fn uncounted(self) -> Self {
        Self { is_uncounted: true, ..self }
    }

    /// Requires `create` instead of `update` while the name in the path does not exist.
    pub fn creates(mut self, exists: Exists) -> Self {
        self.base.as_mut().creates = true;
        Self { exists: Some(exists), ..self }
    }

    /// Serves it without a token.
    pub fn public(self) -> Self {
        Self { base: self.base.public(), ..self }
    }

    /// Requires the `sudo` capability.
    pub fn sudo(self) -> Self {
        Self { base: self.base.sudo(), ..self }
    }

    /// Lets writes to one path run concurrently, because each writes its own rows.
    pub fn concurrent(self) -> Self {
        Self { base: self.base.concurrent(), ..self }
    }

    /// Documents a body that the handler parses itself, such as after other checks.
    pub fn body<T: JsonSchema>(self) -> Self {
        Self { base: self.base.body::<T>(), ..self }
    }

    /// Documents a body that is parsed as both `T` and `U`. The handler's argument may be either.
    pub fn bodies<T: JsonSchema, U: JsonSchema>(self) -> Self {
        Self { base: self.base.bodies::<T, U>(), ..self }
    }

    pub(crate) fn route(&self) -> SystemRoute {
        let Self { effect, token, is_uncounted, exists, .. } = *self;
        SystemRoute { route: *self.as_ref(), effect, token, is_uncounted, exists }
    }
}

impl From<conclave_mount::Endpoint<SystemApi>> for Endpoint {
    fn from(base: conclave_mount::Endpoint<SystemApi>) -> Self {
        let effect = if base.as_ref().operations[0].reads() { Effect::Read } else { Effect::Write };
        Self { base, effect, token: TokenRule::Required, is_uncounted: false, exists: None }
    }
}

impl AsRef<Route> for Endpoint {
    fn as_ref(&self) -> &Route {
        self.base.as_ref()
    }
}

/// The context and response types of system handlers.
#[non_exhaustive]
pub enum SystemApi {}

impl Api for SystemApi {
    type Context<'a> = &'a mut Context<'a>;
    type Response = Response;

    fn request<'c>(cx: &'c Self::Context<'_>) -> &'c conclave_mount::Request {
        cx.request
    }
}

impl IntoResponse<Self> for Response {
    fn into_response(self) -> Result<Self, Error> {
        Ok(self)
    }
}
