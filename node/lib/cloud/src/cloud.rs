//! HTTP requests to a provider, with retries.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use http::header::{AUTHORIZATION, CONTENT_LENGTH, CONTENT_TYPE, RETRY_AFTER};
use http::{Method, Request, Response};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;

use crate::Error;

/// A pending HTTP response of any status.
pub type Exchange<'a> = BoxFuture<'a, Result<Response<Bytes>, Error>>;

/// The HTTP client and clock below a [`Cloud`].
pub trait Transport: Send + Sync + 'static {
    /// Sends a request to a provider's API.
    fn http(&self, request: Request<Bytes>) -> Exchange<'_>;

    /// Sends a request to a metadata service, without a proxy and without following redirects.
    fn metadata(&self, request: Request<Bytes>) -> Exchange<'_>;

    /// The wall clock in Unix milliseconds.
    fn now_ms(&self) -> u64;

    /// Waits between two attempts.
    fn sleep(&self, duration: Duration) -> BoxFuture<'_, ()>;
}

/// A process's access to cloud providers. Clones share the transport.
#[derive(Clone)]
pub struct Cloud {
    transport: Arc<dyn Transport>,
    environment: Option<Arc<BTreeMap<String, String>>>,
    retries_max: u32,
    backoff: (Duration, Duration),
    /// How long a throttled request is retried.
    patience: Duration,
}

impl Cloud {
    /// Uses `transport` and the process environment.
    pub fn over(transport: impl Transport) -> Self {
        Self {
            transport: Arc::new(transport),
            environment: None,
            retries_max: u32::MAX,
            backoff: (BACKOFF_MIN, BACKOFF_MAX),
            patience: THROTTLING_PATIENCE,
        }
    }

    /// Limits the retries of [`send`](Self::send). A negative count leaves only the time limit.
    #[must_use]
    pub fn with_max_retries(self, count: i64) -> Self {
        Self { retries_max: count.try_into().unwrap_or(u32::MAX), ..self }
    }

    /// Sets the first and the longest delay between attempts. Zero selects the default. With a
    /// first delay, a request is retried for 30 seconds instead of five.
    #[must_use]
    pub fn with_backoff(self, first: Duration, longest: Duration) -> Self {
        let longest = if longest.is_zero() { first.max(BACKOFF_MAX) } else { longest };
        let patience = if first.is_zero() { THROTTLING_PATIENCE } else { CUSTOM_BACKOFF_PATIENCE };
        Self { backoff: (first.max(BACKOFF_MIN), longest.max(BACKOFF_MIN)), patience, ..self }
    }

    /// Replaces the process environment. A metadata service is then contacted only if one of these
    /// variables gives its address.
    #[must_use]
    pub fn with_environment<'a>(self, pairs: impl IntoIterator<Item = (&'a str, &'a str)>) -> Self {
        let pairs = pairs.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned()));
        Self { environment: Some(Arc::new(pairs.collect())), ..self }
    }

    /// An environment variable, unless it is unset or empty.
    pub fn variable(&self, name: &str) -> Option<String> {
        let value = match &self.environment {
            Some(environment) => environment.get(name).cloned(),
            None => std::env::var(name).ok(),
        };
        value.filter(|value| !value.is_empty())
    }

    /// `configured`, or the first of `variables` that is set if it is empty.
    pub fn setting(&self, configured: &str, variables: &[&str]) -> Option<String> {
        if configured.is_empty() {
            return variables.iter().find_map(|name| self.variable(name));
        }
        Some(configured.to_owned())
    }

    /// The wall clock in Unix milliseconds.
    pub fn now_ms(&self) -> u64 {
        self.transport.now_ms()
    }

    /// Sends a request. It is retried while it is throttled, and after a server error unless it is
    /// a POST, which may have taken effect.
    ///
    /// # Errors
    /// There was no response, or its status was not 2xx.
    pub async fn send(&self, request: Request<Bytes>) -> Result<Response<Bytes>, Error> {
        self.exchange(request, |request| self.transport.http(request)).await
    }

    /// Calls a JSON API with a bearer token, if that is not empty. An empty response is `null`.
    ///
    /// # Errors
    /// As [`send`](Self::send), or the response is not JSON.
    pub async fn json(
        &self,
        method: Method,
        url: &str,
        bearer: &str,
        body: Option<&Value>,
    ) -> Result<Value, Error> {
        let mut request = Request::builder().method(method).uri(url);
        if !bearer.is_empty() {
            request = request.header(AUTHORIZATION, format!("Bearer {bearer}"));
        }
        if body.is_some() {
            request = request.header(CONTENT_TYPE, "application/json");
        }
        let body = body.map(Value::to_string).unwrap_or_default();
        parse_json(self.send(request.body(body.into())?).await?.body())
    }

    /// Repeats `attempt` with exponential back-off while its error is `transient`, waiting at most
    /// `patience` in total. Providers take some seconds to replicate a new object.
    ///
    /// # Errors
    /// The last attempt's.
    pub async fn retry<T, F: Future<Output = Result<T, Error>>>(
        &self,
        mut patience: Duration,
        mut transient: impl FnMut(&Error) -> bool,
        attempt: impl Fn() -> F,
    ) -> Result<T, Error> {
        let (mut backoff, backoff_max) = self.backoff;
        loop {
            let error = match attempt().await {
                Err(error) if transient(&error) => error,
                outcome => return outcome,
            };
            let jitter = Duration::from_millis(self.now_ms() % 100);
            let delay = error.retry_after.max(backoff) + jitter;
            patience = patience.checked_sub(delay).ok_or(error)?;
            self.transport.sleep(delay).await;
            backoff = backoff_max.min(backoff * 2);
        }
    }

    /// The standard address of a metadata service, which a replaced environment does not have.
    pub(crate) fn default_metadata_address(&self, address: &str) -> Result<String, Error> {
        if self.environment.is_some() { Err(metadata_is_off()) } else { Ok(address.to_owned()) }
    }

    /// The request's host must be a constant or come from the environment.
    pub(crate) async fn metadata(&self, request: http::request::Builder) -> Result<String, Error> {
        let switch = self.variable("CONCLAVE_CLOUD_METADATA").unwrap_or_default().to_lowercase();
        if !matches!(switch.as_str(), "" | "on" | "true" | "1") {
            return Err(metadata_is_off());
        }
        let request = request.body(Bytes::new())?;
        let response = self.exchange(request, |request| self.transport.metadata(request)).await?;
        Ok(String::from_utf8_lossy(response.body()).into_owned())
    }

    async fn exchange<'a>(
        &self,
        mut request: Request<Bytes>,
        send: impl Fn(Request<Bytes>) -> Exchange<'a>,
    ) -> Result<Response<Bytes>, Error> {
        if request.body().is_empty() && matches!(*request.method(), Method::POST | Method::PUT) {
            request.headers_mut().insert(CONTENT_LENGTH, 0.into());
        }
        let (repeatable, mut retries) = (request.method().is_idempotent(), 0..self.retries_max);
        let transient = |error: &Error| {
            (error.is_throttling() || repeatable && error.status >= 500) && retries.next().is_some()
        };
        let attempt = || async {
            let response = send(request.clone()).await?;
            if response.status().is_success() {
                return Ok(response);
            }
            let header = response.headers().get(RETRY_AFTER);
            let seconds = header.and_then(|value| value.to_str().ok()?.parse::<u32>().ok());
            let retry_after = Duration::from_secs(seconds.unwrap_or(0).into());
            Err(Error { retry_after, ..Error::from_response(&request, &response) })
        };
        self.retry(self.patience, transient, attempt).await
    }
}

/// Percent-encodes a path segment or a query value.
pub fn escape(text: &str) -> String {
    const RESERVED: &AsciiSet =
        &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    utf8_percent_encode(text, RESERVED).to_string()
}

/// Encodes a form or a query, without the fields whose value is empty.
pub fn form(fields: &[(&str, &str)]) -> String {
    let fields = fields.iter().filter(|(_, value)| !value.is_empty());
    let fields = fields.map(|(name, value)| format!("{name}={}", escape(value)));
    fields.collect::<Vec<_>>().join("&")
}

/// A required string field of a provider's JSON.
///
/// # Errors
/// The field is missing or empty.
pub fn text<'a>(object: &'a Value, field: &str) -> Result<&'a str, Error> {
    let text = object[field].as_str().filter(|text| !text.is_empty());
    text.ok_or_else(|| Error::other(format!("the provider's JSON has no '{field}'")))
}

pub(crate) fn post_form(url: &str, form: &str) -> Result<Request<Bytes>, Error> {
    let request = Request::post(url).header(CONTENT_TYPE, "application/x-www-form-urlencoded");
    Ok(request.body(form.replace("%20", "+").into())?)
}

pub(crate) fn parse_json(body: &[u8]) -> Result<Value, Error> {
    if body.is_empty() {
        return Ok(Value::Null);
    }
    serde_json::from_slice(body).map_err(|_| Error::other("the provider's response is not JSON"))
}

pub(crate) fn metadata_is_off() -> Error {
    Error::other("metadata lookups are switched off")
}

const BACKOFF_MIN: Duration = Duration::from_millis(200);
const BACKOFF_MAX: Duration = Duration::from_secs(3);
const THROTTLING_PATIENCE: Duration = Duration::from_secs(5);
const CUSTOM_BACKOFF_PATIENCE: Duration = Duration::from_secs(30);
