//! A blocking client of the HTTP API.

use std::io;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::Value;

use crate::{Response, Retrying, Stream, exchange};

/// Sends requests to one server, each on a new connection. It follows no redirect, and repeats a
/// request only through [`retrying`](Self::retrying).
///
/// A path is relative to `/v1/` unless it starts with a slash. It is sent without escaping.
#[derive(Clone)]
pub struct Api {
    /// The server's URL, such as `https://127.0.0.1:8200`.
    pub address: String,
    token: String,
    headers: Vec<(String, String)>,
    ca_file: Option<PathBuf>,
}

impl Api {
    /// A client that trusts only `ca_file`. HTTPS needs that file and the feature `tls`. An empty
    /// token is not sent.
    pub fn new(address: &str, token: &str, ca_file: Option<&Path>) -> Self {
        let ca_file = ca_file.map(Path::to_owned);
        Self { address: address.into(), token: token.into(), headers: Vec::new(), ca_file }
    }

    /// The same client with another token.
    #[must_use]
    pub fn with_token(&self, token: &str) -> Self {
        Self { token: token.into(), ..self.clone() }
    }

    /// The same client in a namespace.
    #[must_use]
    pub fn with_namespace(&self, namespace: &str) -> Self {
        self.with_header("x-vault-namespace", namespace)
    }

    /// The same client with one more header in every request.
    #[must_use]
    pub fn with_header(&self, name: &str, value: &str) -> Self {
        let mut api = self.clone();
        api.headers.push((name.into(), value.into()));
        api
    }

    /// The token, which may be empty.
    pub fn token(&self) -> &str {
        &self.token
    }

    /// The file with the CA that this client trusts.
    pub fn ca_file(&self) -> Option<&Path> {
        self.ca_file.as_deref()
    }

    /// The server's `host:port`.
    pub fn authority(&self) -> &str {
        self.address.split_once("://").map_or(&self.address, |(_, authority)| authority)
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

    /// Sends a request and returns the whole response body.
    ///
    /// # Panics
    /// Unless the status is exactly `expected`.
    #[track_caller]
    pub fn expect(&self, expected: u16, method: &str, path: &str, body: Value) -> Value {
        let (status, response) = self.request(method, path, body);
        assert_eq!(status, expected, "{method} {path}: {response}");
        response
    }

    /// Returns the status and the JSON body; status 0 and the error if there was no response.
    pub fn request(&self, method: &str, path: &str, body: Value) -> (u16, Value) {
        match self.send(method, path, &body) {
            Ok(response) => (response.status, response.json()),
            Err(error) => (0, error.to_string().into()),
        }
    }

    /// The server's metrics in Prometheus format; empty if there was no response.
    pub fn metrics(&self) -> String {
        let response = self.send_raw("GET", "sys/metrics?format=prometheus", &[], b"");
        response.map(|response| response.text().into_owned()).unwrap_or_default()
    }

    /// A client that repeats a request after a connection error or one of these statuses.
    pub fn retrying<'a>(&'a self, statuses: &'a [u16]) -> Retrying<'a> {
        Retrying { api: self, statuses }
    }

    /// Sends a JSON body, or no body for `null`.
    ///
    /// # Errors
    /// There was no complete response.
    pub fn send(&self, method: &str, path: &str, body: &Value) -> io::Result<Response> {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let subtype = if method == "PATCH" { "merge-patch+json" } else { "json" };
        let content_type = format!("application/{subtype}");
        self.send_raw(method, path, &[("content-type", &content_type)], body.as_bytes())
    }

    /// Sends any headers and body.
    ///
    /// # Errors
    /// There was no complete response.
    pub fn send_raw(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> io::Result<Response> {
        let headers = [headers, &[("connection", "close")]].concat();
        exchange(self.connect()?, &self.encode(method, path, &headers, body))
    }

    /// The bytes of a request that keeps its connection open, for [`exchange`] or another transport.
    pub fn encode(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> Vec<u8> {
        let prefix = if path.starts_with('/') { "" } else { "/v1/" };
        let mut head =
            format!("{method} {prefix}{path} HTTP/1.1\r\nhost: {}\r\n", self.authority());
        let token = (!self.token.is_empty()).then_some(("x-vault-token", self.token.as_str()));
        let own = self.headers.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        for (name, value) in own.chain(token).chain(headers.iter().copied()) {
            head += &format!("{name}: {value}\r\n");
        }
        head += &format!("content-length: {}\r\n\r\n", body.len());
        [head.as_bytes(), body].concat()
    }

    /// Opens a connection. Each read or write on it times out after two minutes.
    ///
    /// # Errors
    /// The server is unreachable, or it uses HTTPS and this client cannot.
    pub fn connect(&self) -> io::Result<Box<dyn Stream>> {
        let stream = TcpStream::connect(self.authority())?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(IO_TIMEOUT))?;
        stream.set_write_timeout(Some(IO_TIMEOUT))?;
        match self.ca_file() {
            _ if !self.address.starts_with("https:") => Ok(Box::new(stream)),
            #[cfg(feature = "tls")]
            Some(ca_file) => crate::tls::connect(stream, ca_file),
            _ => Err(io::Error::other("HTTPS needs a CA file and the test kit's feature `tls`")),
        }
    }
}

const IO_TIMEOUT: Duration = Duration::from_secs(120);
