//! Key services for auto-unseal: AWS KMS, Azure Key Vault, Google Cloud KMS, PKCS#11 and transit.
//!
//! Each implements [`KeyService`] for one type of `seal` block. A service encrypts random 32-byte
//! keys and never sees the root key; `conclave-seal` combines and authenticates the results. An
//! address always comes from the configuration, never from the seal record.

mod aws;
mod azure;
mod gcp;
mod pkcs11;
mod transit;

mod devices;
mod formats;
mod remote;

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use conclave_base::Network;
use conclave_cloud::{Cloud, Error};
use conclave_ports::Ports;
use conclave_seal::{Ciphertext, KeyService, KeyServiceConfig, Plaintext};
use futures::future::{BoxFuture, FutureExt, TryFutureExt};
use serde_json::Value;

/// Items for the other crates of this workspace. They are outside the compatibility promise.
#[doc(hidden)]
pub mod internal {
    pub use crate::devices::KeyDevices;
    pub use crate::pkcs11::{Pkcs11Library, enable_pkcs11_processes};
}

/// Creates the client for a `seal` block, without contacting the service.
///
/// # Errors
/// A message that names a missing or invalid setting.
pub fn key_service(
    config: &KeyServiceConfig,
    network: Arc<dyn Network>,
    ports: Ports,
) -> Result<Arc<dyn KeyService>, String> {
    let settings = Settings { config, cloud: Cloud::new(network.clone(), ports.clone()) };
    Ok(match config.kind() {
        "awskms" => Arc::new(aws::AwsKms::new(&settings)?),
        "azurekeyvault" => Arc::new(azure::KeyVault::new(&settings)?),
        "gcpckms" => Arc::new(gcp::CloudKms::new(&settings)?),
        "pkcs11" => Arc::new(pkcs11::Hsm::new(&settings, ports)?),
        "transit" => Arc::new(transit::Transit::new(&settings, network)?),
        other => return Err(format!("unknown seal type {other:?}")),
    })
}

/// A `seal` block, with the provider's own environment variables as defaults.
struct Settings<'a> {
    config: &'a KeyServiceConfig,
    cloud: Cloud,
}

impl Settings<'_> {
    fn optional(&self, key: &str, variables: &[&str]) -> Option<String> {
        self.cloud.setting(self.config.get(key), variables)
    }

    fn required(&self, key: &str, variables: &[&str]) -> Result<String, String> {
        self.optional(key, variables).ok_or_else(|| format!("`{key}` is missing"))
    }

    /// A base URL without a trailing slash. The default scheme is HTTPS.
    fn url(&self, key: &str, variables: &[&str]) -> Result<Option<String>, String> {
        let Some(text) = self.optional(key, variables) else { return Ok(None) };
        let scheme = if text.contains("://") { "" } else { "https://" };
        let url = format!("{scheme}{}", text.trim().trim_end_matches('/'));
        match url.parse::<http::Uri>().as_ref().map(http::Uri::scheme_str) {
            Ok(Some("http" | "https")) => Ok(Some(url)),
            _ => Err(format!("`{key}` must be an HTTP or HTTPS URL")),
        }
    }
}

type Encrypted<'a> = BoxFuture<'a, Result<Ciphertext, String>>;
type Decrypted<'a> = BoxFuture<'a, Result<Option<Plaintext>, String>>;

fn boxed<'a, T>(
    call: impl Future<Output = Result<T, Error>> + Send + 'a,
) -> BoxFuture<'a, Result<T, String>> {
    call.map_err(|error| error.message).boxed()
}

/// The plaintext in `field`, or `None` if the error has one of the `rejections` as its code.
fn plaintext(
    response: Result<Value, Error>,
    field: &str,
    rejections: &[&str],
) -> Result<Option<Plaintext>, Error> {
    match response {
        Err(error) if rejections.contains(&error.code.as_str()) => Ok(None),
        response => Ok(Some(binary(&response?, field)?.into())),
    }
}

/// Decodes a field in either base64 alphabet.
fn binary(object: &Value, field: &str) -> Result<Vec<u8>, Error> {
    let text = conclave_cloud::text(object, field)?;
    let bytes =
        STANDARD.decode(text).or_else(|_| URL_SAFE_NO_PAD.decode(text.trim_end_matches('=')));
    bytes.map_err(|_| Error::other(format!("'{field}' in the response is not base64")))
}
