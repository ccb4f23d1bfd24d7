//! The route table of the system API, built from the endpoint types of engines.
//!
//! A handler is `fn(&mut Context<'_>) -> Result<Response, Error>`, with or without `async`, and
//! optionally with a request body as its second argument. Its [`Context`] has the kernel and the
//! whole transaction, whereas an engine is confined to its mount.

mod context;
mod steps;
pub(crate) mod typed;

use conclave_mount::effects::Effects;
use conclave_mount::{Api, Class, IntoResponse, Purpose, Route};
use schemars::JsonSchema;

use crate::system_route::{Effect, Exists, SystemRoute, TokenRule};
use crate::{Error, Response};

pub use context::Context;
pub(crate) use steps::StepRunner;

/// An engine's endpoint with the options that only system routes have.
#[must_use]
pub struct Endpoint {
    pub(crate) base: conclave_mount::Endpoint<SystemApi>,
    effect: Effect,
    purpose: Purpose,
    token: TokenRule,
    is_uncounted: bool,
    exists: Option<Exists>,
    pub(crate) stores_settings: bool,
}

conclave_mount::endpoint_constructors!(SystemApi => Endpoint);

impl Endpoint {
    /// Declares the route's effects. Objects have full paths, such as `sys/policies/acl/*name`.
    pub fn does(self, effects: Effects) -> Self {
        Self { base: self.base.does(effects), ..self }
    }

    /// Lets any node serve the route, because it writes nothing.
    pub fn read_only(self) -> Self {
        Self { effect: Effect::Read, ..self }
    }

    /// Marks a GET route as a write, so that the leader serves it.
    pub fn writes(self) -> Self {
        Self { effect: Effect::Write, ..self }
    }

    /// Marks the route as reading node-local state, so that it is never forwarded.
    pub fn node_read(self) -> Self {
        Self { effect: Effect::NodeRead, ..self }
    }

    /// Marks the route as acting on the receiving node, so that it is never forwarded.
    pub fn node_action(self) -> Self {
        Self { effect: Effect::NodeAction, ..self }
    }

    /// Marks the route as acting outside the request's transaction. The leader serves it.
    pub fn cluster_action(self) -> Self {
        Self { effect: Effect::ClusterAction, ..self }
    }

    /// Marks a route whose handler acts through [`Context::send`], which checks the caller's
    /// policies for each step. Any token may call it, unless a rule denies its path. The handler
    /// must not write to its transaction, and must be safe to repeat.
    pub fn composite(self) -> Self {
        let effect = if self.effect == Effect::Write { Effect::ClusterAction } else { self.effect };
        Self { effect, token: TokenRule::NeedsNoGrant, ..self }
    }

    /// Marks the route as a stream, which the node serves after the pipeline has authorized it.
    pub fn streams(self) -> Self {
        Self { effect: Effect::Stream, ..self }
    }

    /// Marks the route as [`Purpose::Removal`], so that it works on a full disk.
    pub fn removes(self) -> Self {
        Self { purpose: Purpose::Removal, ..self }
    }

    /// Marks the route as [`Purpose::Control`], so that it works on a full disk.
    pub fn controls(self) -> Self {
        Self { purpose: Purpose::Control, ..self }
    }

    /// Marks the route as [`Purpose::Login`], so that it works on a full disk.
    pub fn logs_in(self) -> Self {
        Self { purpose: Purpose::Login, ..self }
    }

    /// Makes the token optional. A token that is sent is still authorized.
    pub fn token_optional(self) -> Self {
        Self { token: TokenRule::Optional, ..self }
    }

    /// Requires no token if the node is configured to allow unauthenticated key ceremonies.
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

    /// Treats `null` as a field's empty value. See [`Route::with_nulls_emptied`].
    pub fn stores_settings(self) -> Self {
        Self { stores_settings: true, ..self }
    }

    /// Serves the route without a token.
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

    /// Documents the body of a handler that parses it itself, for example after other checks.
    pub fn body<T: JsonSchema>(self) -> Self {
        Self { base: self.base.body::<T>(), ..self }
    }

    /// Documents a body that is parsed as both `T` and `U`. The handler's argument may be either.
    pub fn bodies<T: JsonSchema, U: JsonSchema>(self) -> Self {
        Self { base: self.base.bodies::<T, U>(), ..self }
    }

    pub(crate) fn route(&self) -> SystemRoute {
        let Self { effect, purpose, token, is_uncounted, exists, .. } = *self;
        let route = *self.as_ref();
        let route = if effect == Effect::Stream { route } else { route.with_complete_fields() };
        let effects = self.base.effects().copied();
        SystemRoute { route, effects, effect, purpose, token, is_uncounted, exists }
    }
}

impl From<conclave_mount::Endpoint<SystemApi>> for Endpoint {
    fn from(base: conclave_mount::Endpoint<SystemApi>) -> Self {
        let effect = if base.as_ref().operations[0].reads() { Effect::Read } else { Effect::Write };
        let purpose = Purpose::of(Class::Secret, base.as_ref().operations[0], false);
        let token = TokenRule::Required;
        Self {
            base,
            effect,
            purpose,
            token,
            is_uncounted: false,
            exists: None,
            stores_settings: false,
        }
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
