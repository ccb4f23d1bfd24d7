//! The function signatures that a route table accepts.

use futures::future::{BoxFuture, FutureExt, ready};
use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::{IntoResponse, schema};
use crate::{Context, EngineError, IssuedLogin, Lease, Renewal, Response};

/// `async fn(Context<'_>) -> Result<R, EngineError>`, or the same with a request body as the second
/// argument. The body derives `Deserialize` and `JsonSchema`; its doc comments become the help.
pub trait Handler<'a, I, R>: Send + Sync + 'static {
    /// Parses the request and calls the function.
    fn call(&self, cx: Context<'a>) -> BoxFuture<'a, Result<Response, EngineError>>;
}

impl<'a, F, Output, R> Handler<'a, (), R> for F
where
    F: Fn(Context<'a>) -> Output + Send + Sync + 'static,
    Output: Future<Output = Result<R, EngineError>> + Send + 'a,
    R: IntoResponse,
{
    fn call(&self, cx: Context<'a>) -> BoxFuture<'a, Result<Response, EngineError>> {
        self(cx).map(|reply| reply?.into_response()).boxed()
    }
}

impl<'a, F, Body, Output, R> Handler<'a, (Body,), R> for F
where
    F: Fn(Context<'a>, Body) -> Output + Send + Sync + 'static,
    Body: DeserializeOwned,
    Output: Future<Output = Result<R, EngineError>> + Send + 'a,
    R: IntoResponse,
{
    fn call(&self, cx: Context<'a>) -> BoxFuture<'a, Result<Response, EngineError>> {
        match cx.request.parameters() {
            Ok(body) => self(cx, body).map(|reply| reply?.into_response()).boxed(),
            Err(error) => ready(Err(error)).boxed(),
        }
    }
}

/// `async fn(Context<'_>, &Lease) -> Result<(), EngineError>`.
pub trait LeaseHandler<'a>: Send + Sync + 'static {
    /// Calls the function.
    fn call(&self, cx: Context<'a>, lease: &'a Lease) -> BoxFuture<'a, Result<(), EngineError>>;
}

impl<'a, F, Output> LeaseHandler<'a> for F
where
    F: Fn(Context<'a>, &'a Lease) -> Output + Send + Sync + 'static,
    Output: Future<Output = Result<(), EngineError>> + Send + 'a,
{
    fn call(&self, cx: Context<'a>, lease: &'a Lease) -> BoxFuture<'a, Result<(), EngineError>> {
        self(cx, lease).boxed()
    }
}

/// `async fn(Context<'_>, &IssuedLogin) -> Result<Renewal, EngineError>`.
pub trait RenewalHandler<'a>: Send + Sync + 'static {
    /// Calls the function.
    fn call(&self, cx: Context<'a>, login: &'a IssuedLogin) -> Renewing<'a>;
}

impl<'a, F, Output> RenewalHandler<'a> for F
where
    F: Fn(Context<'a>, &'a IssuedLogin) -> Output + Send + Sync + 'static,
    Output: Future<Output = Result<Renewal, EngineError>> + Send + 'a,
{
    fn call(&self, cx: Context<'a>, login: &'a IssuedLogin) -> Renewing<'a> {
        self(cx, login).boxed()
    }
}

pub(super) type Renewing<'a> = BoxFuture<'a, Result<Renewal, EngineError>>;

/// A handler's arguments after the context: none, or a body.
pub trait Input {
    /// The body's JSON schema.
    fn schema() -> Option<Value>;
}

impl Input for () {
    fn schema() -> Option<Value> {
        None
    }
}

impl<Body: JsonSchema> Input for (Body,) {
    fn schema() -> Option<Value> {
        Some(schema::of::<Body>())
    }
}

pub(super) type BoxedHandler =
    Box<dyn for<'a> Fn(Context<'a>) -> BoxFuture<'a, Result<Response, EngineError>> + Send + Sync>;

pub(super) fn boxed<I, R>(handler: impl for<'a> Handler<'a, I, R>) -> BoxedHandler {
    Box::new(move |cx| handler.call(cx))
}
