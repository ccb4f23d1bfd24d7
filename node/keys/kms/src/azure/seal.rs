//! `seal "azurekeyvault"`: `wrapkey` and `unwrapkey` with an RSA key in a key vault or managed HSM.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use conclave_cloud::azure::{Environment, Identity, Source};
use conclave_cloud::{Error, escape, text};
use conclave_seal::{Ciphertext, KeyService};
use serde_json::{Value, json};

use super::Client;
use crate::{Decrypted, Encrypted, Settings, binary, boxed, plaintext};

pub(crate) struct KeyVault(Client);

impl KeyVault {
    pub(crate) fn new(settings: &Settings<'_>) -> Result<Self, String> {
        let get = |key, variable| settings.optional(key, &[variable]).unwrap_or_default();
        let environment =
            Environment::named(&settings.cloud, &get("environment", "AZURE_ENVIRONMENT"))
                .map_err(|error| format!("`environment`: {error}"))?;
        let domain = settings
            .optional("resource", &["AZURE_AD_RESOURCE"])
            .unwrap_or(environment.key_vault_suffix);
        let domain = domain.trim_start_matches("https://").trim_end_matches('/');
        let base = match settings.url("endpoint", &[])? {
            Some(endpoint) => endpoint,
            None => {
                let name =
                    settings.required("vault_name", &["AZUREKEYVAULT_WRAPPER_VAULT_NAME"])?;
                format!("https://{}.{domain}", escape(&name))
            }
        };
        let key = settings.required("key_name", &["AZUREKEYVAULT_WRAPPER_KEY_NAME"])?;
        let source =
            settings.optional("client_secret", &[]).map_or(Source::Ambient, Source::Secret);
        let (tenant, client) =
            (get("tenant_id", "AZURE_TENANT_ID"), get("client_id", "AZURE_CLIENT_ID"));
        Ok(Self(Client {
            cloud: settings.cloud.clone(),
            identity: Identity::new(&environment.authority, &tenant, &client, source),
            resource: format!("https://{domain}"),
            key_url: format!("{base}/keys/{}", escape(&key)),
        }))
    }

    async fn call(&self, operation: &str, value: &[u8]) -> Result<Value, Error> {
        let body = json!({"alg": "RSA-OAEP-256", "value": URL_SAFE_NO_PAD.encode(value)});
        self.0.call(&format!("/{operation}"), Some(&body)).await
    }
}

impl KeyService for KeyVault {
    fn encrypt<'a>(&'a self, key: &'a [u8; 32]) -> Encrypted<'a> {
        boxed(async move {
            // Without a version in the path, the latest is used.
            let response = self.call("wrapkey", key).await?;
            let version = text(&response, "kid")?.rsplit('/').next().unwrap_or_default();
            Ok(Ciphertext { key_id: version.to_owned(), bytes: binary(&response, "value")? })
        })
    }

    fn decrypt<'a>(&'a self, ciphertext: &'a Ciphertext) -> Decrypted<'a> {
        boxed(async move {
            let Ciphertext { key_id: version, bytes } = ciphertext;
            if !version.bytes().all(|byte| byte.is_ascii_alphanumeric()) {
                return Ok(None);
            }
            plaintext(
                self.call(&format!("{version}/unwrapkey"), bytes).await,
                "value",
                &["BadParameter"],
            )
        })
    }
}
