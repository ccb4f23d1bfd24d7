//! A blocking client of the HTTP API.

use std::path::Path;
use std::time::Duration;

use serde_json::Value;
use ureq::http::{Request, Response};
use ureq::tls::{Certificate, RootCerts, TlsConfig};

/// Sends requests to one server. Paths are relative to `/v1/`.
#[derive(Clone)]
pub struct Api {
    /// The server's URL.
    pub address: String,
    token: String,
    agent: ureq::Agent,
}

impl Api {
    /// A client that trusts only `ca_file`. An empty token is not sent.
    ///
    /// # Panics
    /// If `ca_file` holds no certificate.
    pub fn new(address: &str, token: &str, ca_file: Option<&Path>) -> Self {
        let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
        let pem = ca_file.map(|file| std::fs::read(file).expect("the CA file is readable"));
        let root = pem.map(|pem| Certificate::from_pem(&pem).expect("a CA certificate"));
        let tls = TlsConfig::builder().root_certs(RootCerts::new_with_certs(root.as_slice()));
        let config = ureq::Agent::config_builder()
            .tls_config(tls.build())
            .proxy(None)
            .http_status_as_error(false)
            .allow_non_standard_methods(true)
            .timeout_global(Some(Duration::from_secs(120)));
        Self { address: address.into(), token: token.into(), agent: config.build().into() }
    }

    /// The same client with another token.
    #[must_use]
    pub fn with_token(&self, token: &str) -> Self {
        Self { token: token.into(), ..self.clone() }
    }

    /// Sends a GET that must succeed, and returns the whole response body.
    #[track_caller]
    pub fn get(&self, path: &str) -> Value {
        self.ok("GET", path, Value::Null)
    }

    /// Sends a POST that must succeed, and returns the whole response body.
    #[track_caller]
    pub fn post(&self, path: &str, body: Value) -> Value {
        self.ok("POST", path, body)
    }

    /// Sends a request and returns the whole response body.
    ///
    /// # Panics
    /// Unless the status is 2xx.
    #[track_caller]
    pub fn ok(&self, method: &str, path: &str, body: Value) -> Value {
        let (status, response) = self.request(method, path, body);
        assert!((200..300).contains(&status), "{method} {path}: {status} {response}");
        response
    }

    /// Returns the status and the JSON body; status 0 and the error if there was no response.
    pub fn request(&self, method: &str, path: &str, body: Value) -> (u16, Value) {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let subtype = if method == "PATCH" { "merge-patch+json" } else { "json" };
        let content_type = format!("application/{subtype}");
        match self.raw(method, path, &[("content-type", &content_type)], body.as_bytes()) {
            Ok(response) => {
                let json = serde_json::from_slice(response.body()).unwrap_or_default();
                (response.status().as_u16(), json)
            }
            Err(error) => (0, error.to_string().into()),
        }
    }

    /// Sends any headers and body.
    ///
    /// # Errors
    /// There was no complete response.
    pub fn raw(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> Result<Response<Vec<u8>>, ureq::Error> {
        let token = (!self.token.is_empty()).then_some(("x-vault-token", self.token.as_str()));
        let mut request = Request::builder().method(method);
        for (name, value) in headers.iter().chain(&token) {
            request = request.header(*name, *value);
        }
        let request = request.uri(format!("{}/v1/{path}", self.address)).body(body)?;
        let (head, mut body) = self.agent.run(request)?.into_parts();
        Ok(Response::from_parts(head, body.with_config().read_to_vec()?))
    }
}
