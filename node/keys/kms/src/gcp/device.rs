//! Managed keys of type `gcpckms`. Each version of a key has one algorithm.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use conclave_cloud::gcp::{Identity, Source};
use conclave_cloud::{Error, escape, text};
use conclave_signer::internal::{Data, DeviceKey, Plaintext};
use conclave_x509::Algorithm::{self, Ecdsa, Ed25519, Rsa, RsaPss};
use conclave_x509::Hash::{Sha256, Sha384, Sha512};
use serde_json::{Value, json};

use super::Client;
use crate::remote::{
    Fields, Found, GENERATION_WAIT_MAX, Outcome, Service, digest_bits, identifier, is_host_label,
    mismatch, public_key_from_pem, unavailable, unsupported,
};
use crate::{binary, plaintext};

pub(crate) struct GcpKey {
    client: Client,
    /// The URL of the key ring's keys.
    keys_url: String,
    name: String,
    version: String,
    /// In upper case, as the API has it.
    algorithm: Option<String>,
    protection_level: Option<String>,
}

/// What a key's algorithm does.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Symmetric,
    Decrypt,
    Sign(Algorithm),
}

impl GcpKey {
    pub(crate) fn new(fields: &Fields<'_>) -> Result<Self, String> {
        let source = source(fields)?;
        let domain = source.universe_domain(&fields.cloud);
        if !domain.split('.').all(is_host_label) {
            return Err("'universe_domain' in 'credentials' is not a domain".into());
        }
        let keys_url = format!(
            "{}/v1/projects/{}/locations/{}/keyRings/{}/cryptoKeys",
            fields.url("endpoint")?.unwrap_or_else(|| format!("https://cloudkms.{domain}")),
            fields.segment("project")?,
            Fields::encode("region", fields.optional("region").unwrap_or("global"))?,
            fields.segment("key_ring")?,
        );
        let algorithm = fields.optional("algorithm").map(|name| match &*name.to_uppercase() {
            "SYMMETRIC_ENCRYPTION" => "GOOGLE_SYMMETRIC_ENCRYPTION".to_owned(),
            name => name.to_owned(),
        });
        if algorithm.as_deref().is_some_and(|name| purpose(name).is_none()) {
            return Err("'algorithm' is not supported; use one such as ec_sign_p256_sha256".into());
        }
        let protection_level = fields.optional("protection_level").map(str::to_uppercase);
        if protection_level.as_deref().is_some_and(|level| !PROTECTION_LEVELS.contains(&level)) {
            return Err(format!(
                "'protection_level' must be one of {}",
                PROTECTION_LEVELS.join(", ")
            ));
        }
        Ok(Self {
            client: Client { cloud: fields.cloud.clone(), identity: Identity::new(source) },
            keys_url,
            name: fields.segment("crypto_key")?,
            version: fields.number("crypto_key_version")?.unwrap_or(1).to_string(),
            algorithm,
            protection_level,
        })
    }

    fn version_url(&self, version: &str) -> String {
        format!("{}/{}/cryptoKeyVersions/{}", self.keys_url, self.name, escape(version))
    }

    /// Calls a method of a version, for which an invalid argument is the caller's fault.
    async fn call(&self, key: &DeviceKey, method: &str, body: Value) -> Outcome<Value> {
        let url = format!("{}:{method}", self.version_url(&key.version));
        match self.client.call(&url, Some(&body)).await {
            Err(error) if error.code == INVALID_ARGUMENT => Err(unsupported(error.message)),
            response => Ok(response?),
        }
    }

    async fn await_generation(&self) -> Result<(), Error> {
        let attempt = || async {
            let version = self.client.call(&self.version_url(&self.version), None).await?;
            if version["state"] != PENDING {
                return Ok(());
            }
            let mut error = Error::other("Cloud KMS is still generating the key");
            error.code = PENDING.into();
            Err(error)
        };
        self.client.cloud.retry(GENERATION_WAIT_MAX, |error| error.code == PENDING, attempt).await
    }
}

impl Service for GcpKey {
    async fn find(&self, version: &str) -> Outcome<Option<Found>> {
        let version = if version.is_empty() { &self.version } else { version };
        let url = self.version_url(version);
        let response = match self.client.call(&url, None).await {
            Err(error) if error.code == "NOT_FOUND" => return Ok(None),
            response => response?,
        };
        let (state, algorithm) =
            (identifier(&response, "state")?, identifier(&response, "algorithm")?);
        if state != "ENABLED" {
            return Err(unavailable(format!(
                "the state of version {version} in Cloud KMS is {state}"
            )));
        }
        for (field, wanted, actual) in [
            ("algorithm", &self.algorithm, algorithm),
            ("protection_level", &self.protection_level, identifier(&response, "protectionLevel")?),
        ] {
            if wanted.as_ref().is_some_and(|wanted| wanted != actual) {
                return Err(mismatch(field, actual));
            }
        }
        let Some(purpose) = purpose(algorithm) else {
            return Err(unsupported(format!("the key's algorithm {algorithm} is not supported")));
        };
        let mut key = DeviceKey { version: version.to_owned(), ..DeviceKey::default() };
        if purpose != Purpose::Symmetric {
            let response = self.client.call(&format!("{url}/publicKey"), None).await?;
            key.public_key = Some(public_key_from_pem(text(&response, "pem")?)?);
        }
        if let Purpose::Sign(algorithm) = purpose {
            key.only_algorithm = Some(algorithm);
        }
        let signs = key.only_algorithm.is_some();
        Ok(Some(Found { key, signs, decrypts: !signs }))
    }

    async fn generate(&self) -> Outcome<Option<Found>> {
        if self.version != "1" {
            return Err(unsupported("the key has no such 'crypto_key_version'"));
        }
        let purpose = match self.algorithm.as_deref().and_then(purpose) {
            None => return Err(unsupported("set 'algorithm' to generate a key")),
            Some(Purpose::Symmetric) => "ENCRYPT_DECRYPT",
            Some(Purpose::Decrypt) => "ASYMMETRIC_DECRYPT",
            Some(Purpose::Sign(_)) => "ASYMMETRIC_SIGN",
        };
        let level = self.protection_level.as_deref().unwrap_or("HSM");
        let template = json!({"algorithm": self.algorithm, "protectionLevel": level});
        let body = json!({"purpose": purpose, "versionTemplate": template});
        let url = format!("{}?cryptoKeyId={}", self.keys_url, self.name);
        match self.client.call(&url, Some(&body)).await {
            Err(error) if error.code == INVALID_ARGUMENT => return Err(unsupported(error.message)),
            Err(error) if error.code != "ALREADY_EXISTS" => return Err(error.into()),
            // If another node was faster, its key is used.
            _ => self.await_generation().await?,
        }
        self.find("").await
    }

    async fn sign(
        &self,
        key: &DeviceKey,
        algorithm: Algorithm,
        data: Data<'_>,
    ) -> Outcome<Vec<u8>> {
        let input = STANDARD.encode(data.input(algorithm));
        let body = match algorithm.hash() {
            Some(hash) => json!({"digest": {format!("sha{}", digest_bits(hash)): input}}),
            None => json!({"data": input}),
        };
        Ok(binary(&self.call(key, "asymmetricSign", body).await?, "signature")?)
    }

    async fn encrypt(&self, key: &DeviceKey, plaintext: &[u8], data: &[u8]) -> Outcome<Vec<u8>> {
        let body = json!({
            "plaintext": STANDARD.encode(plaintext),
            "additionalAuthenticatedData": STANDARD.encode(data),
        });
        Ok(binary(&self.call(key, "encrypt", body).await?, "ciphertext")?)
    }

    async fn decrypt(
        &self,
        key: &DeviceKey,
        ciphertext: &[u8],
        data: &[u8],
    ) -> Outcome<Option<Plaintext>> {
        let mut body = json!({"ciphertext": STANDARD.encode(ciphertext)});
        let url = if key.public_key.is_some() {
            format!("{}:asymmetricDecrypt", self.version_url(&key.version))
        } else {
            // The ciphertext names its version.
            body["additionalAuthenticatedData"] = STANDARD.encode(data).into();
            format!("{}/{}:decrypt", self.keys_url, self.name)
        };
        let response = self.client.call(&url, Some(&body)).await;
        Ok(plaintext(response, "plaintext", &[INVALID_ARGUMENT])?)
    }
}

/// A file on the node holds the node's credentials. Inline JSON must not name such a file.
fn source(fields: &Fields<'_>) -> Result<Source, String> {
    let setting = fields.get("credentials");
    if setting.contains('{') {
        return match Source::from_json(setting) {
            Ok(source @ (Source::Key(_) | Source::User(_))) => Ok(source),
            Ok(_) => Err("the JSON in 'credentials' must not refer to a file on the node".into()),
            Err(error) => Err(format!("invalid 'credentials': {error}")),
        };
    }
    fields.allow_node_credentials("'credentials' to the JSON of a service account key")?;
    if setting.is_empty() {
        return Ok(Source::Ambient);
    }
    // Reading a device or a pipe might never end.
    let is_small_file = std::fs::metadata(setting)
        .is_ok_and(|file| file.is_file() && (1..=CREDENTIALS_BYTES_MAX).contains(&file.len()));
    if !is_small_file {
        return Err("'credentials' is neither JSON nor a credentials file on this node".into());
    }
    Source::from_setting(setting).map_err(|error| format!("invalid 'credentials': {error}"))
}

fn purpose(algorithm: &str) -> Option<Purpose> {
    let parts: Vec<_> = algorithm.split('_').collect();
    Some(match parts[..] {
        ["GOOGLE" | "EXTERNAL", "SYMMETRIC", "ENCRYPTION"] => Purpose::Symmetric,
        ["RSA", "DECRYPT", "OAEP", "2048" | "3072" | "4096", "SHA256"] => Purpose::Decrypt,
        ["RSA", "SIGN", "PKCS1", "2048" | "3072" | "4096", "SHA256"] => Purpose::Sign(Rsa(Sha256)),
        ["RSA", "SIGN", "PKCS1", "4096", "SHA512"] => Purpose::Sign(Rsa(Sha512)),
        ["RSA", "SIGN", "PSS", "2048" | "3072" | "4096", "SHA256"] => Purpose::Sign(RsaPss(Sha256)),
        ["RSA", "SIGN", "PSS", "4096", "SHA512"] => Purpose::Sign(RsaPss(Sha512)),
        ["EC", "SIGN", "P256", "SHA256"] => Purpose::Sign(Ecdsa(Sha256)),
        ["EC", "SIGN", "P384", "SHA384"] => Purpose::Sign(Ecdsa(Sha384)),
        ["EC", "SIGN", "ED25519"] => Purpose::Sign(Ed25519),
        _ => return None,
    })
}

const PROTECTION_LEVELS: [&str; 5] =
    ["HSM", "SOFTWARE", "HSM_SINGLE_TENANT", "EXTERNAL", "EXTERNAL_VPC"];
const PENDING: &str = "PENDING_GENERATION";
const INVALID_ARGUMENT: &str = "INVALID_ARGUMENT";
const CREDENTIALS_BYTES_MAX: u64 = 64 << 10;
