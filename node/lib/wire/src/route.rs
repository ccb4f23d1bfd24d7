//! A route with the types of its request and response.

use std::collections::BTreeMap;
use std::marker::PhantomData;

use serde::Serialize;
use serde_json::Value;

/// One operation on a path pattern. The handler and all callers name the same constant, so they
/// agree on the path and on both types. `()` stands for no body.
pub struct Route<Request, Response> {
    /// The operation.
    pub method: Method,
    /// The path, in which `:name` is one segment and `*name` the rest.
    pub pattern: &'static str,
    types: PhantomData<fn(Request) -> Response>,
}

/// The operation of a [`Route`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Method {
    /// GET. The request's fields are sent in the query.
    Get,
    /// LIST. The request's fields are sent in the query.
    List,
    /// POST or PUT.
    Post,
    /// PATCH.
    Patch,
    /// DELETE.
    Delete,
}

/// A request that is ready to be sent, and the type of its response.
pub struct Call<Response> {
    /// The operation.
    pub method: Method,
    /// The path, without a trailing slash for a LIST.
    pub path: String,
    /// The request's fields: an object, or `null` if it has none.
    pub parameters: Value,
    response: PhantomData<fn() -> Response>,
}

impl<Request, Response> Route<Request, Response> {
    /// Describes a route.
    pub const fn new(method: Method, pattern: &'static str) -> Self {
        Self { method, pattern, types: PhantomData }
    }

    /// The path with `names` in place of the pattern's parameters.
    ///
    /// # Panics
    /// If the pattern has another number of parameters.
    pub fn path(&self, names: &[&str]) -> String {
        let mut names = names.iter();
        let fill = |segment: &'static str| match segment.starts_with([':', '*']) {
            true => *names.next().expect("each parameter has a name"),
            false => segment,
        };
        let path = Vec::from_iter(self.pattern.split('/').map(fill)).join("/");
        assert!(names.next().is_none(), "each name has a parameter");
        path
    }

    /// Builds a request to [`Self::path`]. Fields that are `None` are left out.
    ///
    /// # Panics
    /// As [`Self::path`].
    pub fn call(&self, names: &[&str], request: &Request) -> Call<Response>
    where
        Request: Serialize,
    {
        let mut parameters = serde_json::to_value(request).expect("a request has string keys");
        if let Some(fields) = parameters.as_object_mut() {
            fields.retain(|_, value| !value.is_null());
        }
        Call { method: self.method, path: self.path(names), parameters, response: PhantomData }
    }
}

impl<Response> Call<Response> {
    /// The query of a GET or LIST, in which a list is separated by commas. It is empty for others.
    pub fn query(&self) -> BTreeMap<String, String> {
        let fields = self.parameters.as_object().filter(|_| self.reads()).into_iter().flatten();
        fields.map(|(name, value)| (name.clone(), query_text(value))).collect()
    }

    /// The body of a request that is not a GET or LIST, if it has fields.
    pub fn body(&self) -> Option<&Value> {
        Some(&self.parameters).filter(|it| !it.is_null() && !self.reads())
    }

    fn reads(&self) -> bool {
        matches!(self.method, Method::Get | Method::List)
    }
}

fn query_text(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Array(items) => Vec::from_iter(items.iter().map(query_text)).join(","),
        other => other.to_string(),
    }
}
