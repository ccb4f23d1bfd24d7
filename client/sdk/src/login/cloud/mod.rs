//! Logins with the identity that a cloud provider gave this machine.

pub(super) mod aws;
pub(super) mod azure;
pub(super) mod gcp;

use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use conclave_cloud::{Cloud, Error as CloudError, Exchange, Transport};
use http::Request;
use serde_json::Value;

use super::{Credentials, Pending, invalid};
use crate::{ConnectOptions, runtime};

struct Http;

impl Transport for Http {
    fn http(&self, request: Request<Bytes>) -> Exchange<'_> {
        fetch(request, ConnectOptions::default().with_proxy_from_environment())
    }

    fn metadata(&self, request: Request<Bytes>) -> Exchange<'_> {
        fetch(request, ConnectOptions::default())
    }

    #[expect(clippy::disallowed_methods, reason = "providers compare signatures with real time")]
    fn now_ms(&self) -> u64 {
        let since_epoch = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
        since_epoch.unwrap_or_default().as_secs() * 1000
    }

    fn sleep(&self, duration: Duration) -> Pin<Box<dyn Future<Output = ()> + Send + '_>> {
        Box::pin(runtime::sleep(duration))
    }
}

fn fetch(request: Request<Bytes>, options: ConnectOptions) -> Exchange<'static> {
    Box::pin(async move {
        let response = super::http::fetch(request, options).await;
        response.map_err(|error| CloudError::other(error.to_string()))
    })
}

/// Turns a function that builds a login's body into a method's credentials.
fn gather<'a, F>(body: impl FnOnce(Cloud) -> F) -> Pending<'a>
where
    F: Future<Output = Result<Value, CloudError>> + Send + 'a,
{
    let body = body(Cloud::over(Http));
    Box::pin(async move { body.await.map(Credentials::body).map_err(|e| invalid(e.message)) })
}
