//! JSON requests to an identity provider.

use bytes::Bytes;
use conclave_mount::{Network, TlsOptions};
use http::header::{ACCEPT, AUTHORIZATION};
use http::request::Builder;
use http::{Request, StatusCode};
use serde_json::Value;

/// An HTTP client for one provider. Its errors never quote a response.
#[derive(Clone, Copy)]
pub(crate) struct Client<'a> {
    pub(crate) network: &'a dyn Network,
    /// Empty for the system's roots.
    pub(crate) ca_pem: &'a str,
}

impl Client<'_> {
    pub(crate) async fn get(self, url: &str) -> Result<Value, String> {
        self.json(Request::get(url), String::new()).await
    }

    /// The JSON object of a successful response.
    pub(crate) async fn json(self, request: Builder, body: String) -> Result<Value, String> {
        match self.send(request, body).await? {
            (status, _) if !status.is_success() => {
                Err(format!("the server responded with {status}"))
            }
            (_, document) if document.is_object() => Ok(document),
            _ => Err("the response is not a JSON object".into()),
        }
    }

    /// The status and the body, which is `null` unless it is JSON.
    pub(crate) async fn send(
        self,
        request: Builder,
        body: String,
    ) -> Result<(StatusCode, Value), String> {
        let request = request.header(ACCEPT, "application/json, application/jwk-set+json");
        let request = request.body(Bytes::from(body)).map_err(|_| "invalid URL or header")?;
        let tls = TlsOptions { ca_pem: self.ca_pem.to_owned(), ..TlsOptions::default() };
        let response = self.network.http(request, &tls).await.map_err(|error| error.message)?;
        let body = response.body();
        let body = body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(body);
        Ok((response.status(), serde_json::from_slice(body).unwrap_or_default()))
    }
}

pub(crate) fn bearer(request: Builder, access_token: &str) -> Builder {
    request.header(AUTHORIZATION, format!("Bearer {access_token}"))
}
