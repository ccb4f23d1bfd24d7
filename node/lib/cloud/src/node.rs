//! A [`Cloud`] over a node's outbound network.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD};
use bytes::Bytes;
use conclave_base::{EngineError, ErrorCode, Network, TlsOptions, redact};
use conclave_ports::Ports;
use futures::future::{BoxFuture, FutureExt, TryFutureExt};
use http::Request;
use percent_encoding::percent_decode;
use serde_json::Value;
use zeroize::Zeroizing;

use crate::{Cloud, Error, Exchange, Transport};

impl Cloud {
    /// Uses a node's network and clock, and trusts the system's certificate authorities.
    pub fn new(network: Arc<dyn Network>, ports: Ports) -> Self {
        Self::with_tls(network, ports, TlsOptions::default())
    }

    /// Like [`new`](Self::new), with other TLS settings.
    pub fn with_tls(network: Arc<dyn Network>, ports: Ports, tls: TlsOptions) -> Self {
        Self::over(Node { network, ports, tls })
    }
}

struct Node {
    network: Arc<dyn Network>,
    ports: Ports,
    tls: TlsOptions,
}

impl Transport for Node {
    fn http(&self, request: Request<Bytes>) -> Exchange<'_> {
        self.network.http(request, &self.tls).map_err(|error| Error::other(error.message)).boxed()
    }

    fn metadata(&self, request: Request<Bytes>) -> Exchange<'_> {
        self.network.metadata(request).map_err(|error| Error::other(error.message)).boxed()
    }

    fn now_ms(&self) -> u64 {
        self.ports.clock.wall_ms()
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'_, ()> {
        self.ports.clock.sleep(duration)
    }
}

impl From<Error> for EngineError {
    fn from(error: Error) -> Self {
        let rejected = (400..500).contains(&error.status) && !error.is_throttling();
        let code = if rejected { ErrorCode::InvalidRequest } else { ErrorCode::Internal };
        Self::new(code, error.message)
    }
}

/// Removes the credentials and keys that `request` carried from texts of its response.
pub(crate) fn without_credentials(texts: [&str; 2], request: &Request<Bytes>) -> [String; 2] {
    let mut sent = Zeroizing::new(Vec::<Vec<u8>>::new());
    for value in SECRET_HEADERS.iter().filter_map(|name| request.headers().get(*name)) {
        // The token or signature follows the scheme and the other parameters.
        let value = value.as_bytes().rsplit(|byte| *byte == b' ').next().unwrap_or_default();
        sent.push(value.strip_prefix(b"Signature=").unwrap_or(value).to_vec());
    }
    for field in request.body().split(|byte| *byte == b'&') {
        let value = |name: &&str| field.strip_prefix(name.as_bytes())?.strip_prefix(b"=");
        sent.extend(
            SECRET_FIELDS.iter().find_map(value).map(|value| percent_decode(value).collect()),
        );
    }
    let json: Value = serde_json::from_slice(request.body()).unwrap_or_default();
    for key in KEY_FIELDS.iter().filter_map(|name| json[name].as_str()) {
        sent.push(key.into());
        sent.extend(BASE64_STANDARD.decode(key).or_else(|_| BASE64_URL_SAFE_NO_PAD.decode(key)));
    }
    texts.map(|text| redact(text, sent.iter()))
}

const SECRET_HEADERS: [&str; 4] =
    ["authorization", "x-amz-security-token", "x-aws-ec2-metadata-token", "x-identity-header"];
const SECRET_FIELDS: [&str; 6] = [
    "assertion",
    "client_assertion",
    "client_secret",
    "refresh_token",
    "subject_token",
    "WebIdentityToken",
];
/// Where the key services of AWS, Google and Azure take the key to encrypt.
const KEY_FIELDS: [&str; 3] = ["Plaintext", "plaintext", "value"];
