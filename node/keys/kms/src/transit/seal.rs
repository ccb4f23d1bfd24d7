//! `seal "transit"`: the transit engine of another Conclave, Vault or OpenBao cluster.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use conclave_base::{Network, TlsOptions};
use conclave_cloud::{Error, escape, text};
use conclave_seal::{Ciphertext, KeyService};
use futures::future::BoxFuture;
use serde_json::{Value, json};
use zeroize::Zeroizing;

use super::Client;
use crate::{Decrypted, Encrypted, Settings, boxed, plaintext};

pub(crate) struct Transit {
    client: Client,
    key_id_prefix: String,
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
        let remote = Client {
            network,
            address: address.ok_or("`address` is missing")?,
            token: client("token", "TOKEN").unwrap_or_default().trim().to_owned().into(),
            namespace: client("namespace", "NAMESPACE").unwrap_or_default(),
            mount: mount.trim_matches('/').split('/').map(escape).collect::<Vec<_>>().join("/"),
            key: escape(&settings.required("key_name", &["TRANSIT_WRAPPER_KEY_NAME"])?),
            renews: settings.config.get("disable_renewal") != "true",
        };
        let transit = Self {
            client: remote,
            key_id_prefix: settings.config.get("key_id_prefix").to_owned(),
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
        self.client.call(operation, Some(&body), &self.read_tls()?).await
    }
}

impl KeyService for Transit {
    fn encrypt<'a>(&'a self, key: &'a [u8; 32]) -> Encrypted<'a> {
        boxed(async move {
            let data = self.call("encrypt", json!({"plaintext": STANDARD.encode(key)})).await?;
            let ciphertext = text(&data, "ciphertext")?;
            let version = ciphertext.split(':').nth(1).unwrap_or_default();
            let key_id = format!("{}{}:{version}", self.key_id_prefix, self.client.key);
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
            if !self.client.renews || self.client.token.is_empty() {
                return Ok(None);
            }
            self.client.renew(&self.read_tls()?).await
        })
    }
}

/// Each key with its variable.
const TLS_FILES: [(&str, &str); 3] = [
    ("tls_ca_cert", "CACERT"),
    ("tls_client_cert", "CLIENT_CERT"),
    ("tls_client_key", "CLIENT_KEY"),
];
