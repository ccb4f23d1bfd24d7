//! The context and response types of a route table.

use crate::{Context, Request, Response};

/// What the handlers of a route table receive and return. Engines use [`EngineApi`], and the core
/// implements it for the system routes.
pub trait Api: 'static {
    /// A handler's first argument.
    type Context<'a>;

    /// What a handler's result is converted to.
    type Response: Send + 'static;

    /// The request from which a handler's body is parsed.
    fn request<'c>(cx: &'c Self::Context<'_>) -> &'c Request;
}

/// The [`Api`] of secrets engines and auth methods.
#[non_exhaustive]
pub enum EngineApi {}

impl Api for EngineApi {
    type Context<'a> = Context<'a>;
    type Response = Response;

    fn request<'c>(cx: &'c Self::Context<'_>) -> &'c Request {
        cx.request
    }
}
