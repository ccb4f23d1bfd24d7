//! AWS KMS, Google Cloud KMS, the keys of Azure Key Vault and a transit engine, with real cryptography.

mod aws;
mod azure;
mod google;
mod material;
mod transit;

use std::collections::BTreeMap;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value, json};

use crate::server::text;
use crate::{Request, Signer};
use material::Material;

/// The four services and their token endpoints, at one address and with one set of keys.
#[derive(Default)]
pub struct KeyServices {
    /// Each request so far: its AWS operation, or its method and path.
    pub log: Vec<String>,
    /// Replaces every response except an access token.
    pub response: Option<(u16, Value)>,
    /// Replaces the next response whose entry in the log contains this text.
    pub failure: Option<(&'static str, u16, Value)>,
    /// Whether all keys are disabled.
    pub is_disabled: bool,
    /// The keys by name. In AWS, the name is an alias and each version is a key.
    keys: BTreeMap<String, Key>,
    /// The AWS keys that have no alias yet, by ID.
    unnamed: BTreeMap<String, Key>,
}

struct Key {
    /// The request that created it.
    template: Value,
    /// The number of lookups for which it is still being generated.
    pending: u32,
    versions: Vec<Material>,
}

impl KeyServices {
    /// The secret key, client secret and token that the services accept.
    pub const SECRET: &str = "canary-secret-of-the-key-services";

    /// A Google service account's key file, for the server at `url`.
    pub fn key_file(url: &str) -> String {
        let file = json!({
            "type": "service_account", "client_email": "keys@app.iam.gserviceaccount.com",
            "private_key": Signer::default().private_pem(), "token_uri": format!("{url}/token"),
        });
        file.to_string()
    }

    /// Serves a request. It fits [`Fake::start`](crate::Fake::start).
    pub fn respond(&mut self, request: &Request) -> (u16, Value) {
        let operation = request.get("x-amz-target").trim_start_matches("TrentService.");
        let entry = match [operation, request.get("Action")].concat() {
            name if name.is_empty() => format!("{} {}", request.method, request.path),
            name => name,
        };
        let failure = self.failure.take_if(|(part, ..)| entry.contains(*part));
        self.log.push(entry);
        if let Some((_, status, body)) = failure {
            return (status, body);
        }
        let grant = |token| (200, json!({"access_token": token, "expires_in": 3599}));
        match request.path.as_str() {
            "token" if !request.get("assertion").is_empty() => grant(Self::SECRET),
            "tenant/oauth2/v2.0/token" if request.get("client_secret") == Self::SECRET => {
                grant(request.get("scope"))
            }
            path if path.ends_with("token") => (401, json!({"error": "invalid_client"})),
            _ if self.response.is_some() => self.response.clone().unwrap_or_default(),
            "" => self.aws(operation, request),
            path if path.starts_with("keys/") => self.azure(request),
            path if path.starts_with("v1/projects/") => self.google(request),
            _ => self.transit(request),
        }
    }

    /// The request that created each key, by name.
    pub fn templates(&self) -> BTreeMap<String, Value> {
        self.keys.iter().map(|(name, key)| (name.clone(), key.template.clone())).collect()
    }

    /// Adds a version to every key.
    pub fn rotate(&mut self) {
        for key in self.keys.values_mut() {
            key.versions.push(key.versions[0].another());
        }
    }

    /// Replaces the material of every version.
    pub fn swap(&mut self) {
        for version in self.keys.values_mut().flat_map(|key| &mut key.versions) {
            *version = version.another();
        }
    }
}

impl Key {
    /// `kind` is the provider's name for the type.
    fn new(template: &Value, kind: &str) -> Option<Self> {
        Some(Self { template: template.clone(), pending: 0, versions: vec![Material::new(kind)?] })
    }

    /// Versions count from 1.
    fn version(&self, number: &str) -> Option<&Material> {
        self.versions.get(number.parse::<usize>().ok()?.checked_sub(1)?)
    }
}

fn decode(value: &Value) -> Option<Vec<u8>> {
    BASE64_STANDARD.decode(text(value)).ok()
}

fn encode(bytes: &[u8]) -> String {
    BASE64_STANDARD.encode(bytes)
}
