//! The operator's endpoint: its settings, and signed calls to it.

use std::sync::Arc;

use conclave_mount::{
    Context, EngineError, ErrorCode, Hint, Lease, Network, RevocationInputs, Storage, TlsOptions,
};
use conclave_provider::{Secret, Setting, existing, require, settings, webhook};
use serde_json::{Map, Value};

settings! {
    pub(crate) struct Config, ConfigRequest {
        /// The endpoint's HTTPS URL. Plain HTTP is accepted on loopback.
        url: String = 1,
        /// PEM certificates to trust instead of the system's.
        #[schemars(transform = Hint::Pem)]
        ca_cert: String = 2,
    }
    secret {
        /// The key that signs requests; at least 32 characters.
        #[schemars(transform = Hint::Secret)]
        signing_secret: Secret = 3,
    }
}

pub(crate) async fn configure(mut cx: Context<'_>, body: ConfigRequest) -> Result<(), EngineError> {
    let mut config: Config = cx.load("config")?.unwrap_or_default();
    config.update(body)?;
    let is_usable = webhook::is_protected(&config.url);
    require!(is_usable, "'url' must be an https URL without a password");
    require!(config.signing_secret.len() >= 32, "'signing_secret' needs at least 32 characters");
    let is_pem = config.ca_cert.contains("BEGIN CERTIFICATE");
    require!(is_pem || config.ca_cert.is_empty(), "'ca_cert' must hold PEM certificates");
    cx.store("config", &config)
}

/// Names the only row that a revocation reads, so that a lease can be revoked after a forced
/// promotion has lost its mount or the endpoint's settings.
pub(crate) fn revocation_inputs(
    _: &Lease,
    storage: &mut dyn Storage,
) -> Result<RevocationInputs, EngineError> {
    RevocationInputs::of(storage, "config", |config: Config| config.url)
}

pub(crate) struct Endpoint {
    config: Config,
    network: Arc<dyn Network>,
    now_s: u64,
}

impl Endpoint {
    pub(crate) fn load(cx: &mut Context<'_>) -> Result<Self, EngineError> {
        let config = existing(cx, "config")?;
        Ok(Self { config, network: cx.network().clone(), now_s: cx.wall_time_ms() / 1000 })
    }

    /// Sends `body` with its signature. A retry has the same `id`. Returns the credential: the
    /// username and password sent, and the response's `data`.
    pub(crate) async fn call(
        &self,
        id: &str,
        body: Value,
    ) -> Result<Map<String, Value>, EngineError> {
        let Config { url, signing_secret, .. } = &self.config;
        let request = webhook::request(url, signing_secret, (id, self.now_s), &body)?;
        let tls = TlsOptions { ca_pem: self.config.ca_cert.clone(), ..TlsOptions::default() };
        let response = self.network.http(request, &tls).await?;
        // The body of an error may repeat the password, so only the status is reported.
        let failed = |what| EngineError::new(ErrorCode::Internal, format!("the webhook {what}"));
        if !response.status().is_success() {
            return Err(failed(format!("returned {} to {}", response.status(), body["operation"])));
        }
        if response.body().len() > RESPONSE_BYTES_MAX {
            return Err(failed(format!("returned more than {RESPONSE_BYTES_MAX} bytes")));
        }
        let returned: Value = serde_json::from_slice(response.body()).unwrap_or_default();
        let sent = ["username", "password"].map(|name| (name.to_owned(), body[name].clone()));
        let mut credential = Map::from_iter(sent);
        credential.extend(returned["data"].as_object().cloned().unwrap_or_default());
        credential.retain(|_, value| !value.is_null());
        Ok(credential)
    }
}

const RESPONSE_BYTES_MAX: usize = 256 << 10;
