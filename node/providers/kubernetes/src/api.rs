//! A client of the Kubernetes API server.

use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use conclave_mount::{Context, EngineError, ErrorCode, Network, TlsOptions, redact};
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE};
use http::{HeaderValue, Method, Request, StatusCode, Uri};
use serde_json::Value;

use crate::document::trim;

/// How a mount reaches the API server.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Connection {
    /// A URL, or a host with an optional port. Empty for the cluster in which the node runs.
    #[prost(string, tag = "1")]
    pub(crate) host: String,
    #[prost(string, tag = "2")]
    pub(crate) ca_pem: String,
    #[prost(string, tag = "3")]
    pub(crate) bearer: String,
    /// Whether to ignore the CA and token of the node's pod.
    #[prost(bool, tag = "4")]
    pub(crate) disable_local: bool,
}

impl Connection {
    /// Validates the settings without connecting. `bearer_field` is the token's name in the request.
    pub(crate) fn check(&self, bearer_field: &str) -> Result<(), EngineError> {
        self.url()?;
        if !self.ca_pem.is_empty() && !self.ca_pem.contains("-----BEGIN CERTIFICATE-----") {
            return Err(EngineError::invalid("kubernetes_ca_cert contains no PEM certificate"));
        }
        let header = HeaderValue::from_str(trim(&self.bearer)).map(drop);
        header.map_err(|_| EngineError::invalid(format!("{bearer_field} must be a single line")))
    }

    /// Whether only the system's CAs could verify a private IP address, which no public CA certifies.
    pub(crate) fn lacks_private_ca(&self) -> bool {
        let uri = self.url().ok().and_then(|url| url.parse::<Uri>().ok());
        let uri = uri.filter(|uri| uri.scheme_str() == Some("https"));
        let address = uri.and_then(|uri| uri.host()?.parse::<Ipv4Addr>().ok());
        self.disable_local && self.ca_pem.is_empty() && address.is_some_and(|ip| ip.is_private())
    }

    /// Reads the pod's files each time, because the kubelet rotates them.
    pub(crate) fn open(&self, cx: &Context<'_>) -> Result<Api, EngineError> {
        let or_local = |configured: &str, file: &str, allowed: bool| {
            let local = (configured.is_empty() && !self.disable_local && allowed).then_some(file);
            trim(local.and_then(pod_file).as_deref().unwrap_or(configured)).to_owned()
        };
        let ca_pem = or_local(&self.ca_pem, "ca.crt", true);
        Ok(Api {
            // A tenant could otherwise have the node's token sent to a server of their own.
            bearer: or_local(&self.bearer, "token", cx.is_root_namespace()),
            url: self.url()?,
            tls: TlsOptions { ca_pem, ..TlsOptions::default() },
            network: cx.network().clone(),
        })
    }

    fn url(&self) -> Result<String, EngineError> {
        let url = match self.host.trim().trim_end_matches('/') {
            "" => local_url()?,
            url if url.contains("://") => url.to_owned(),
            host => format!("https://{host}"),
        };
        match url.parse::<Uri>() {
            Ok(uri) if matches!(uri.scheme_str(), Some("http" | "https")) => Ok(url),
            _ => Err(EngineError::invalid("kubernetes_host must be a host, host:port or HTTP URL")),
        }
    }
}

/// An API server and the credentials for it.
pub(crate) struct Api {
    /// Empty if the mount has no token.
    pub(crate) bearer: String,
    url: String,
    tls: TlsOptions,
    network: Arc<dyn Network>,
}

impl Api {
    pub(crate) async fn get(&self, path: &str) -> Result<Value, EngineError> {
        self.send(Method::GET, path, None).await?.success()
    }

    pub(crate) async fn create(&self, path: &str, object: &Value) -> Result<Value, EngineError> {
        self.send(Method::POST, path, Some(object)).await?.success()
    }

    /// Every name in `path` must have passed [`is_name`].
    pub(crate) async fn send(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<ApiResponse, EngineError> {
        let request = Request::builder()
            .method(method)
            .uri(format!("{}{path}", self.url))
            .header(ACCEPT, "application/json")
            .header(CONTENT_TYPE, "application/json")
            .header(AUTHORIZATION, format!("Bearer {}", self.bearer))
            .body(Bytes::from(body.map(Value::to_string).unwrap_or_default()))
            .map_err(|_| EngineError::invalid("the token contains invalid characters"))?;
        let response = self.network.http(request, &self.tls).await?;
        let reviewed = body.and_then(|body| body["spec"]["token"].as_str()).unwrap_or_default();
        let body: Value = serde_json::from_slice(response.body()).unwrap_or_default();
        let reason = body["message"].as_str().filter(|_| body["kind"] == "Status");
        let reason = reason.map(|reason| redact(reason, [self.bearer.as_str(), reviewed]));
        Ok(ApiResponse { status: response.status(), body, reason })
    }
}

/// A response with any status.
pub(crate) struct ApiResponse {
    pub(crate) status: StatusCode,
    body: Value,
    /// The message of a `Status` object, without the tokens that were sent.
    reason: Option<String>,
}

impl ApiResponse {
    /// The object, or an error with the reason that Kubernetes gave.
    pub(crate) fn success(self) -> Result<Value, EngineError> {
        let code = match self.status.as_u16() {
            200..300 if self.body.is_object() => return Ok(self.body),
            429 => ErrorCode::Busy,
            400..500 => ErrorCode::InvalidRequest,
            _ => ErrorCode::Internal,
        };
        let reason = self.reason.as_deref().unwrap_or("the response is not a Kubernetes object");
        let message = format!("the Kubernetes API server returned {}: {reason:.500}", self.status);
        Err(EngineError::new(code, message))
    }
}

/// Whether this can name a namespace or service account. Such a name is safe as a URL segment.
pub(crate) fn is_name(name: &str) -> bool {
    let alphanumeric = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    name.len() <= NAME_BYTES_MAX
        && name.starts_with(alphanumeric)
        && name.ends_with(alphanumeric)
        && name.chars().all(|c| alphanumeric(c) || c == '-' || c == '.')
}

/// The API server of the cluster in which the node runs.
pub(crate) fn local_url() -> Result<String, EngineError> {
    let names = ["KUBERNETES_SERVICE_HOST", "KUBERNETES_SERVICE_PORT_HTTPS"];
    match names.map(std::env::var) {
        [Ok(host), Ok(port)] if host.contains(':') => Ok(format!("https://[{host}]:{port}")),
        [Ok(host), Ok(port)] => Ok(format!("https://{host}:{port}")),
        _ => Err(EngineError::invalid(format!(
            "kubernetes_host is required unless the node has the variables {}",
            names.join(" and ")
        ))),
    }
}

/// The files are in a memory volume, so reading does not block.
fn pod_file(name: &str) -> Option<String> {
    let directory = std::env::var_os("CONCLAVE_KUBERNETES_SERVICE_ACCOUNT_DIR")
        .unwrap_or_else(|| "/var/run/secrets/kubernetes.io/serviceaccount".into());
    let bytes = std::fs::read(PathBuf::from(directory).join(name)).ok()?;
    Some(String::from_utf8_lossy(&bytes).into_owned())
}

const NAME_BYTES_MAX: usize = 253;
