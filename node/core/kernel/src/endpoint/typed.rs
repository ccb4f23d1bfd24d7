//! Serves and calls the routes whose request and response types are in `conclave-routes`.

use std::marker::PhantomData;

use conclave_mount::internal::Takes;
use conclave_mount::{Handler, IntoResponse};
use conclave_wire::internal::{Call, Method, Route};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::{Context, Endpoint, SystemApi};
use crate::{Error, Operation, Response};

/// Serves `route` with a handler that takes its request type, or no body, and returns its response
/// type.
pub fn typed<Body, Shown: 'static, I: Takes<Body>>(
    route: Route<Body, Shown>,
    help: &'static str,
    handler: impl for<'a> Handler<'a, I, Data<Shown>, SystemApi>,
) -> Endpoint {
    let route = conclave_mount::Route::new(route.pattern, operations(route.method), help);
    conclave_mount::Endpoint::<SystemApi>::new(route, handler).into()
}

/// A response whose `data` is a `T`.
#[must_use]
pub struct Data<T>(Response, PhantomData<fn() -> T>);

impl<T: Serialize> Data<T> {
    /// A response with this data.
    ///
    /// # Errors
    /// The data cannot be serialized.
    pub fn new(data: &T) -> Result<Self, Error> {
        Ok(Self(Response::json(data)?, PhantomData))
    }
}

impl<T> Data<T> {
    /// A response without data, which has the status 204 unless it gets warnings.
    pub fn empty() -> Self {
        Self(Response::empty(), PhantomData)
    }

    /// Adds warnings.
    pub fn with_warnings(mut self, warnings: impl IntoIterator<Item = String>) -> Self {
        self.0.warnings.extend(warnings);
        self
    }

    /// Takes everything but the data from `rest`, such as `has_more` or a token.
    pub fn with(self, rest: Response) -> Self {
        Self(Response { data: self.0.data, ..rest }, PhantomData)
    }
}

impl<T: 'static> IntoResponse<Response> for Data<T> {
    fn into_response(self) -> Result<Response, Error> {
        Ok(self.0)
    }
}

impl<'a> Context<'a> {
    /// [`Self::send`] for a typed route. A response without data gives the type's default.
    #[doc(hidden)]
    pub fn send_typed<T: DeserializeOwned + Default>(
        &self,
        call: Call<T>,
    ) -> impl Future<Output = Result<T, Error>> + Send + use<'a, T> {
        let response = self.send_request(self.typed_step(&call));
        async move { data_of(&response.await?) }
    }

    /// The request that [`Self::send_typed`] sends.
    #[doc(hidden)]
    pub fn typed_step<T>(&self, call: &Call<T>) -> crate::Request {
        let body = call.body().cloned().unwrap_or(Value::Null);
        let step = self.step(operations(call.method)[0], &call.path, body);
        crate::Request { query: call.query(), ..step }
    }
}

/// Parses the data of a typed route's response. A response without data gives the type's default.
///
/// # Errors
/// The data is of another type.
pub fn data_of<T: DeserializeOwned + Default>(response: &Response) -> Result<T, Error> {
    let data =
        response.data.as_ref().map_or_else(|| Ok(T::default()), |it| serde_json::from_slice(it));
    data.map_err(|_| Error::internal("a response does not have its route's type"))
}

const fn operations(method: Method) -> &'static [Operation] {
    match method {
        Method::Get => &[Operation::Read],
        Method::List => &[Operation::List],
        Method::Post => &[Operation::Write],
        Method::Patch => &[Operation::Patch],
        Method::Delete => &[Operation::Delete],
    }
}
