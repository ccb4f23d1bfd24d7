//! The function signatures that a route table accepts.

use std::marker::PhantomData;

use futures::future::{BoxFuture, FutureExt, ready};
use schemars::JsonSchema;
use serde::de::DeserializeOwned;

use super::{Api, EngineApi, IntoResponse};
use crate::{BodyFields, Context, EngineError, IssuedLogin, Lease, Renewal};

/// `fn(Context<'_>) -> Result<R, EngineError>`, with or without `async`. An optional second argument
/// is the request body. It derives `Deserialize` and `JsonSchema`; its doc comments become the help.
pub trait Handler<'a, I, R, A: Api = EngineApi>: Send + Sync + 'static {
    /// Parses the request and calls the function.
    fn call(&self, cx: A::Context<'a>) -> Handling<'a, A>;
}

pub(super) type Handling<'a, A> = BoxFuture<'a, Result<<A as Api>::Response, EngineError>>;

impl<'a, A: Api, F, Output, R> Handler<'a, (), R, A> for F
where
    F: Fn(A::Context<'a>) -> Output + Send + Sync + 'static,
    Output: Future<Output = Result<R, EngineError>> + Send + 'a,
    R: IntoResponse<A::Response>,
{
    fn call(&self, cx: A::Context<'a>) -> Handling<'a, A> {
        self(cx).map(|reply| reply?.into_response()).boxed()
    }
}

impl<'a, A: Api, F, Body, Output, R> Handler<'a, (Body,), R, A> for F
where
    F: Fn(A::Context<'a>, Body) -> Output + Send + Sync + 'static,
    Body: DeserializeOwned,
    Output: Future<Output = Result<R, EngineError>> + Send + 'a,
    R: IntoResponse<A::Response>,
{
    fn call(&self, cx: A::Context<'a>) -> Handling<'a, A> {
        match A::request(&cx).parameters() {
            Ok(body) => self(cx, body).map(|reply| reply?.into_response()).boxed(),
            Err(error) => ready(Err(error)).boxed(),
        }
    }
}

impl<'a, A: Api, F, R> Handler<'a, Immediate<()>, R, A> for F
where
    F: Fn(A::Context<'a>) -> Result<R, EngineError> + Send + Sync + 'static,
    R: IntoResponse<A::Response>,
{
    fn call(&self, cx: A::Context<'a>) -> Handling<'a, A> {
        ready(self(cx).and_then(R::into_response)).boxed()
    }
}

impl<'a, A: Api, F, Body, R> Handler<'a, Immediate<(Body,)>, R, A> for F
where
    F: Fn(A::Context<'a>, Body) -> Result<R, EngineError> + Send + Sync + 'static,
    Body: DeserializeOwned,
    R: IntoResponse<A::Response>,
{
    fn call(&self, cx: A::Context<'a>) -> Handling<'a, A> {
        let body = A::request(&cx).parameters();
        ready(body.and_then(|body| self(cx, body)?.into_response())).boxed()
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

/// A handler's arguments after the context: none, or a body. The compiler infers it.
pub trait HandlerInput {
    /// The fields of the body, if there is one.
    const BODIES: &'static [BodyFields];
}

impl HandlerInput for () {
    const BODIES: &'static [BodyFields] = &[];
}

impl<Body: JsonSchema> HandlerInput for (Body,) {
    const BODIES: &'static [BodyFields] = &[BodyFields::schema::<Body>()];
}

/// The input of a handler that is not `async`.
pub struct Immediate<I>(PhantomData<I>);

impl<I: HandlerInput> HandlerInput for Immediate<I> {
    const BODIES: &'static [BodyFields] = I::BODIES;
}

/// The input of a handler that suits a route with the request type `Body`.
pub trait Takes<Body>: HandlerInput {}

impl<Body> Takes<Body> for () {}
impl<Body: JsonSchema> Takes<Body> for (Body,) {}
impl<Body, I: Takes<Body>> Takes<Body> for Immediate<I> {}

pub(super) type BoxedHandler<A = EngineApi> =
    Box<dyn for<'a> Fn(Argument<'a, A>) -> Handling<'a, A> + Send + Sync>;

/// Wraps the context, because a `dyn Fn` cannot take its lifetime from an associated type.
pub(super) struct Argument<'a, A: Api>(pub(super) A::Context<'a>);

pub(super) fn boxed<A: Api, I, R>(handler: impl for<'a> Handler<'a, I, R, A>) -> BoxedHandler<A> {
    Box::new(move |Argument(cx)| handler.call(cx))
}
