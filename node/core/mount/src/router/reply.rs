//! What a handler can return.

use std::marker::PhantomData;

use schemars::JsonSchema;
use serde::Serialize;
use serde_json::Value;

use crate::{EngineError, Login, NewLease, Response, schema};

/// A handler's result: `()` for 204, [`Json`], [`Reply`], [`Login`], [`Raw`](crate::Raw) or an
/// untyped [`Response`]. `T` is the response type of its [`Api`](super::Api).
pub trait IntoResponse<T = Response>: 'static {
    /// Converts the handler's result into a response.
    ///
    /// # Errors
    /// The data cannot be serialised.
    fn into_response(self) -> Result<T, EngineError>;

    /// The JSON schema of the response's `data`.
    fn schema() -> Option<Value> {
        None
    }
}

/// The response's `data`.
pub struct Json<T>(pub T);

/// A response with data of type `T` and perhaps a lease or warnings.
#[must_use]
pub struct Reply<T>(Response, PhantomData<fn() -> T>);

impl<T: Serialize> Reply<T> {
    /// A response with this data.
    ///
    /// # Errors
    /// The data cannot be serialised.
    pub fn new(data: &T) -> Result<Self, EngineError> {
        Ok(Self(Response::json(data)?, PhantomData))
    }

    /// A response without data yet. The action that creates the leased credential supplies it
    /// later.
    pub(crate) fn pending(lease: NewLease) -> Self {
        Self(Response::empty().with_lease(lease), PhantomData)
    }

    /// Attaches a lease.
    pub fn with_lease(self, lease: NewLease) -> Self {
        Self(self.0.with_lease(lease), PhantomData)
    }

    /// Sets the HTTP status.
    pub fn with_status(mut self, status: u16) -> Self {
        self.0.status = Some(status);
        self
    }

    /// Adds warnings.
    pub fn with_warnings(mut self, warnings: impl IntoIterator<Item = String>) -> Self {
        self.0.warnings.extend(warnings);
        self
    }
}

impl IntoResponse for () {
    fn into_response(self) -> Result<Response, EngineError> {
        Ok(Response::empty())
    }
}

impl IntoResponse for Response {
    fn into_response(self) -> Result<Response, EngineError> {
        Ok(self)
    }
}

impl IntoResponse for Login {
    fn into_response(self) -> Result<Response, EngineError> {
        Ok(Response { login: Some(Box::new(self)), ..Response::default() })
    }
}

impl<T: Serialize + JsonSchema + 'static> IntoResponse for Json<T> {
    fn into_response(self) -> Result<Response, EngineError> {
        Response::json(&self.0)
    }

    fn schema() -> Option<Value> {
        Some(schema::of::<T>())
    }
}

impl<T: JsonSchema + 'static> IntoResponse for Reply<T> {
    fn into_response(self) -> Result<Response, EngineError> {
        Ok(self.0)
    }

    fn schema() -> Option<Value> {
        Some(schema::of::<T>())
    }
}
