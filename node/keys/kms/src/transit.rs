//! `seal "transit"`: the transit engine of another Conclave, Vault or OpenBao cluster.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use conclave_base::{Network, TlsOptions, redact};
use conclave_cloud::{Error, escape, text};
use conclave_seal::{Ciphertext, KeyService};
use futures::future::BoxFuture;
use serde_json::{Value, json};
use zeroize::Zeroizing;

use crate::{Decrypted, Encrypted, Settings, boxed, plaintext};

pub(crate) struct Transit {
    network: Arc<dyn Network>,
    address: String,
    /// Empty behind a proxy that adds the token.
    token: Zeroizing<String>,
    namespace: String,
    mount: String,
    key: String,
    key_id_prefix: String,
    renews: bool,
    tls: TlsOptions,
    /// The files of [`TLS_FILES`]. They are read for each request, so that they can be renewed.
    tls_files: [Option<String>; 3],
}

impl Transit {
    pub(crate) fn new(settings: &Settings<'_>, network: Arc<dyn Network>) -> Result<Self, String> {
        let client = |key, variable| {
            let names = ["CONCLAVE", "BAO", "VAULT"].map(|prefix| format!("{prefix}_{variable}"));
            settings.optional(key, &names.each_ref().map(String::as_str))
        };
        let address = settings.url("address", &["CONCLAVE_ADDR", "BAO_ADDR", "VAULT_ADDR"])?;
        let mount = settings.required("mount_path", &["TRANSIT_WRAPPER_MOUNT_PATH"])?;
        let skip_verify =
            client("tls_skip_verify", "SKIP_VERIFY").unwrap_or_default().to_lowercase();
        let transit = Self {
            network,
            address: address.ok_or("`address` is missing")?,
            token: client("token", "TOKEN").unwrap_or_default().trim().to_owned().into(),
            namespace: client("namespace", "NAMESPACE").unwrap_or_default(),
            mount: mount.trim_matches('/').split('/').map(escape).collect::<Vec<_>>().join("/"),
            key: escape(&settings.required("key_name", &["TRANSIT_WRAPPER_KEY_NAME"])?),
            key_id_prefix: settings.config.get("key_id_prefix").to_owned(),
            renews: settings.config.get("disable_renewal") != "true",
            tls: TlsOptions {
                server_name: client("tls_server_name", "TLS_SERVER_NAME").unwrap_or_default(),
                skip_verify: matches!(skip_verify.as_str(), "true" | "t" | "1"),
                ..TlsOptions::default()
            },
            tls_files: TLS_FILES.map(|(key, variable)| client(key, variable)),
        };
        transit.read_tls().map_err(|error| error.message)?;
        Ok(transit)
    }

    fn read_tls(&self) -> Result<TlsOptions, Error> {
        let read = |index: usize| {
            let Some(path) = &self.tls_files[index] else { return Ok(String::new()) };
            let unreadable = |error| Error::other(format!("`{}`: {error}", TLS_FILES[index].0));
            let bytes = std::fs::read(path).map(Zeroizing::new).map_err(unreadable)?;
            Ok::<_, Error>(String::from_utf8_lossy(&bytes).into_owned())
        };
        Ok(TlsOptions {
            ca_pem: read(0)?,
            client_certificate_pem: read(1)?,
            client_key_pem: read(2)?,
            ..self.tls.clone()
        })
    }

    async fn call(&self, operation: &str, body: Value) -> Result<Value, Error> {
        let response = self.post(&format!("{}/{operation}/{}", self.mount, self.key), body).await?;
        Ok(response["data"].clone())
    }

    async fn post(&self, path: &str, body: Value) -> Result<Value, Error> {
        let mut request = http::Request::post(format!("{}/v1/{path}", self.address));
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
        let (request, tls) = (request.body(body.to_string().into())?, self.read_tls()?);
        let response =
            self.network.http(request, &tls).await.map_err(|error| Error::other(error.message))?;
        let key = body["plaintext"].as_str().unwrap_or_default();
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
        Err(error)
    }
}

impl KeyService for Transit {
    fn encrypt<'a>(&'a self, key: &'a [u8; 32]) -> Encrypted<'a> {
        boxed(async move {
            let data = self.call("encrypt", json!({"plaintext": STANDARD.encode(key)})).await?;
            let ciphertext = text(&data, "ciphertext")?;
            let version = ciphertext.split(':').nth(1).unwrap_or_default();
            let key_id = format!("{}{}:{version}", self.key_id_prefix, self.key);
            Ok(Ciphertext { key_id, bytes: ciphertext.into() })
        })
    }

    fn decrypt<'a>(&'a self, ciphertext: &'a Ciphertext) -> Decrypted<'a> {
        boxed(async move {
            let body = json!({"ciphertext": String::from_utf8_lossy(&ciphertext.bytes)});
            match self.call("decrypt", body).await {
                Err(error) if error.status == 400 => Ok(None),
                response => plaintext(response, "plaintext", &[]),
            }
        })
    }

    fn renew(&self) -> BoxFuture<'_, Result<Option<Duration>, String>> {
        boxed(async move {
            if !self.renews || self.token.is_empty() {
                return Ok(None);
            }
            let ttl = match self.post("auth/token/renew-self", json!({})).await {
                // The token is not renewable.
                Err(error) if error.status == 400 => return Ok(None),
                response => response?["auth"]["lease_duration"].as_u64().filter(|ttl| *ttl > 0),
            };
            Ok(ttl.map(|ttl| RENEWAL_INTERVAL_MAX.min(Duration::from_secs(ttl) / 3)))
        })
    }
}

/// Each key with its variable.
const TLS_FILES: [(&str, &str); 3] = [
    ("tls_ca_cert", "CACERT"),
    ("tls_client_cert", "CLIENT_CERT"),
    ("tls_client_key", "CLIENT_KEY"),
];
const RENEWAL_INTERVAL_MAX: Duration = Duration::from_secs(24 * 3600);
