//! `seal "gcpckms"`: `encrypt` and `decrypt` with a symmetric Cloud KMS key.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use conclave_cloud::gcp::{Identity, Source};
use conclave_cloud::{Error, escape, text};
use conclave_seal::{Ciphertext, KeyService};
use serde_json::{Value, json};

use super::Client;
use crate::{Decrypted, Encrypted, Settings, binary, boxed, plaintext};

pub(crate) struct CloudKms {
    client: Client,
    key_url: String,
}

impl CloudKms {
    pub(crate) fn new(settings: &Settings<'_>) -> Result<Self, String> {
        let source = match settings.optional("credentials", &["GOOGLE_CREDENTIALS"]) {
            None => Ok(Source::Ambient),
            Some(setting) => Source::from_setting(&setting),
        };
        let source = source.map_err(|error| format!("`credentials`: {error}"))?;
        let public = format!("https://cloudkms.{}", source.universe_domain(&settings.cloud));
        let segment = |key, variable| settings.required(key, &[variable]).map(|text| escape(&text));
        let key_url = format!(
            "{}/v1/projects/{}/locations/{}/keyRings/{}/cryptoKeys/{}",
            settings.url("endpoint", &[])?.unwrap_or(public),
            segment("project", "GOOGLE_PROJECT")?,
            segment("region", "GOOGLE_REGION").as_deref().unwrap_or("global"),
            segment("key_ring", "GCPCKMS_WRAPPER_KEY_RING")?,
            segment("crypto_key", "GCPCKMS_WRAPPER_CRYPTO_KEY")?,
        );
        let client = Client { cloud: settings.cloud.clone(), identity: Identity::new(source) };
        Ok(Self { client, key_url })
    }

    async fn call(&self, method: &str, body: Value) -> Result<Value, Error> {
        self.client.call(&format!("{}:{method}", self.key_url), Some(&body)).await
    }
}

impl KeyService for CloudKms {
    fn encrypt<'a>(&'a self, key: &'a [u8; 32]) -> Encrypted<'a> {
        boxed(async move {
            let response = self.call("encrypt", json!({"plaintext": STANDARD.encode(key)})).await?;
            let key_id = text(&response, "name")?.to_owned();
            Ok(Ciphertext { key_id, bytes: binary(&response, "ciphertext")? })
        })
    }

    fn decrypt<'a>(&'a self, ciphertext: &'a Ciphertext) -> Decrypted<'a> {
        boxed(async move {
            let body = json!({"ciphertext": STANDARD.encode(&ciphertext.bytes)});
            plaintext(self.call("decrypt", body).await, "plaintext", &["INVALID_ARGUMENT"])
        })
    }
}
