//! The transit engine of another Conclave, Vault or OpenBao cluster: the client that the seal and
//! managed keys share.

mod device;
mod seal;

use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use conclave_base::{Network, TlsOptions, redact};
use conclave_cloud::Error;
use http::Method;
use serde_json::{Value, json};
use zeroize::Zeroizing;

pub(crate) use device::TransitKey;
pub(crate) use seal::Transit;

struct Client {
    network: Arc<dyn Network>,
    address: String,
    /// Empty behind a proxy that adds the token.
    token: Zeroizing<String>,
    namespace: String,
    mount: String,
    key: String,
    renews: bool,
}

impl Client {
    /// Calls `MOUNT/OPERATION/KEY`, and returns the response's `data`.
    async fn call(
        &self,
        operation: &str,
        body: Option<&Value>,
        tls: &TlsOptions,
    ) -> Result<Value, Error> {
        let path = format!("{}/{operation}/{}", self.mount, self.key);
        Ok(self.send(&path, body, tls).await?["data"].clone())
    }

    /// Renews the token, and returns when to renew it again; `None` if that is of no use.
    async fn renew(&self, tls: &TlsOptions) -> Result<Option<Duration>, Error> {
        let ttl = match self.send("auth/token/renew-self", Some(&json!({})), tls).await {
            // The token is not renewable.
            Err(error) if error.status == 400 => return Ok(None),
            response => response?["auth"]["lease_duration"].as_u64().filter(|ttl| *ttl > 0),
        };
        Ok(ttl.map(|ttl| RENEWAL_INTERVAL_MAX.min(Duration::from_secs(ttl) / 3)))
    }

    /// Sends a POST, or a GET if there is no body.
    async fn send(
        &self,
        path: &str,
        body: Option<&Value>,
        tls: &TlsOptions,
    ) -> Result<Value, Error> {
        let method = if body.is_some() { Method::POST } else { Method::GET };
        let mut request =
            http::Request::builder().method(method).uri(format!("{}/v1/{path}", self.address));
        for (name, value) in [
            ("content-type", "application/json"),
            ("x-vault-request", "true"),
            ("x-vault-token", &self.token),
            ("x-vault-namespace", &self.namespace),
        ] {
            if !value.is_empty() {
                request = request.header(name, value);
            }
        }
        let request = request.body(body.map(Value::to_string).unwrap_or_default().into())?;
        let response =
            self.network.http(request, tls).await.map_err(|error| Error::other(error.message))?;
        let key = body.and_then(|body| body["plaintext"].as_str()).unwrap_or_default();
        let (status, body) = (
            response.status(),
            serde_json::from_slice::<Value>(response.body()).unwrap_or_default(),
        );
        if status.is_success() {
            return Ok(body);
        }
        let decoded = Zeroizing::new(STANDARD.decode(key).unwrap_or_default());
        let sent = [self.token.as_bytes(), key.as_bytes(), &decoded];
        let detail = redact(body["errors"][0].as_str().unwrap_or_default(), sent);
        let mut error = Error::other(format!("{path} returned {}: {detail}", status.as_u16()));
        error.status = status.as_u16();
        if error.status == 404 && body["errors"] == json!([]) {
            error.code = NO_SUCH_KEY.into();
        }
        Err(error)
    }
}

/// The code of a 404 from the engine itself. That of a missing mount has a message.
const NO_SUCH_KEY: &str = "NoSuchKey";
const RENEWAL_INTERVAL_MAX: Duration = Duration::from_secs(24 * 3600);
