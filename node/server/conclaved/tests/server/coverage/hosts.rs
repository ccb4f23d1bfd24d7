//! A network without sockets. It has a webhook and a stub of Google Cloud, and refuses the rest.

use std::net::SocketAddr;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use bytes::Bytes;
use conclave_fakes::{Request, SecretStore, Webhook};
use conclave_mount::{EngineError, ErrorCode, Network, TlsOptions};
use futures::future::{BoxFuture, FutureExt, ready};
use serde_json::{Value, json};

#[derive(Default)]
pub(super) struct Hosts {
    /// Serves [`WEBHOOK`].
    pub(super) webhook: Mutex<Webhook>,
    calls: AtomicUsize,
}

impl Hosts {
    /// The number of requests and name look-ups so far.
    pub(super) fn calls(&self) -> usize {
        self.calls.load(Relaxed)
    }

    /// Counts a call. A sample must name its servers, and never rely on a default address.
    fn count(&self, host: &str) -> usize {
        assert!(host.ends_with(".test"), "an engine called {host}");
        self.calls.fetch_add(1, Relaxed)
    }

    fn respond(&self, sent: &http::Request<Bytes>) -> Result<http::Response<Bytes>, EngineError> {
        let (host, uri) = (sent.uri().host().unwrap(), sent.uri().to_string());
        let number = self.count(host);
        let headers = sent.headers().iter().map(|(name, it)| (name.as_str(), it.to_str().unwrap()));
        let request = Request::new(sent.method().as_str(), &uri, headers, sent.body());
        let (status, json) = match host {
            _ if uri.starts_with(WEBHOOK) => self.webhook.lock().unwrap().respond(&request),
            _ if host.ends_with(GOOGLE_DOMAIN) => (200, google(number)),
            _ => return Err(unreachable_host()),
        };
        Ok(http::Response::builder().status(status).body(request.response(json).1.into()).unwrap())
    }
}

impl Network for Hosts {
    fn resolve<'a>(
        &'a self,
        host: &'a str,
        _: u16,
    ) -> BoxFuture<'a, Result<Vec<SocketAddr>, EngineError>> {
        self.count(host);
        ready(Err(unreachable_host())).boxed()
    }

    fn http<'a>(
        &'a self,
        request: http::Request<Bytes>,
        _: &'a TlsOptions,
    ) -> BoxFuture<'a, Result<http::Response<Bytes>, EngineError>> {
        ready(self.respond(&request)).boxed()
    }
}

/// One response that serves as an access token, a service account, a new key and an empty list.
fn google(number: usize) -> Value {
    json!({
        "access_token": "token", "expires_in": 3600,
        "email": GOOGLE_ACCOUNT, "uniqueId": "2", "projectId": "shop",
        "name": format!("keys/{number}"),
    })
}

fn unreachable_host() -> EngineError {
    EngineError::new(ErrorCode::Unavailable, UNREACHABLE)
}

pub(super) const UNREACHABLE: &str = "no route to the host";
pub(super) const WEBHOOK: &str = "https://hook.test";
pub(super) const GOOGLE_DOMAIN: &str = "google.test";
pub(super) const GOOGLE_ACCOUNT: &str = "app@shop.iam.gserviceaccount.com";
