//! Managed keys of type `transit`. Ciphertexts and signatures are returned without their prefix.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use conclave_base::TlsOptions;
use conclave_cloud::{Error, text};
use conclave_ports::Clock;
use conclave_signer::internal::{Data, DeviceKey, Plaintext};
use conclave_x509::{Algorithm, KeyType, PublicKey};
use serde_json::{Value, json};

use super::{Client, NO_SUCH_KEY};
use crate::remote::{
    Fields, Found, Outcome, Service, bad_public_key, digest_bits, identifier, mismatch,
    public_key_from_pem, unavailable, unsupported,
};
use crate::{binary, plaintext};

pub(crate) struct TransitKey {
    client: Client,
    tls: TlsOptions,
    version: Option<u32>,
    key_type: Option<String>,
    clock: Arc<dyn Clock>,
    /// The monotonic time from which the token is due for renewal.
    renewal_time: Mutex<Duration>,
}

impl TransitKey {
    pub(crate) fn new(fields: &Fields<'_>) -> Result<Self, String> {
        let key_type = fields.optional("key_type").map(str::to_lowercase);
        if key_type
            .as_deref()
            .is_some_and(|it| !SYMMETRIC.contains(&it) && !ASYMMETRIC.contains(&it))
        {
            let (signing, symmetric) = (ASYMMETRIC.join(", "), SYMMETRIC.join(", "));
            return Err(format!("'key_type' must be one of {signing}, {symmetric}"));
        }
        for field in ["token", "namespace"] {
            http::HeaderValue::from_str(fields.get(field))
                .map_err(|_| format!("'{field}' has characters that HTTP does not allow"))?;
        }
        let mount = fields.optional("mount_path").unwrap_or("transit").trim_matches('/');
        let mount = mount.split('/').map(|segment| Fields::encode("mount_path", segment));
        let client = Client {
            network: fields.settings.network.clone(),
            address: fields.url("address")?.ok_or("'address' is required")?,
            token: fields.required("token")?.to_owned().into(),
            namespace: fields.get("namespace").to_owned(),
            mount: mount.collect::<Result<Vec<_>, _>>()?.join("/"),
            key: fields.segment("key_name")?,
            renews: fields.get("disable_renewal") != "true",
        };
        Ok(Self {
            client,
            tls: tls(fields)?,
            version: fields.number("key_version")?,
            key_type,
            clock: fields.settings.ports.clock.clone(),
            renewal_time: Mutex::default(),
        })
    }

    /// A failed renewal is repeated with the next lookup. It is no outage while the token is valid.
    async fn renew_if_due(&self) {
        let time = || self.renewal_time.lock().unwrap_or_else(PoisonError::into_inner);
        let now = self.clock.monotonic();
        if !self.client.renews || now < *time() {
            return;
        }
        if let Ok(interval) = self.client.renew(&self.tls).await {
            *time() = interval.map_or(Duration::MAX, |interval| now + interval);
        }
    }

    /// Calls an operation with the key's version, and decodes `vault:vVERSION:BASE64` in `field`.
    async fn produce(
        &self,
        key: &DeviceKey,
        (operation, field): (&str, &str),
        mut body: Value,
    ) -> Outcome<Vec<u8>> {
        body["key_version"] = key.version.parse::<u32>().ok().into();
        let data = match self.client.call(operation, Some(&body), &self.tls).await {
            Err(error) if error.status == 413 => return Err(unsupported(error.message)),
            response => response?,
        };
        let encoded = text(&data, field)?.strip_prefix(&prefix(key));
        let bytes = encoded.and_then(|encoded| STANDARD.decode(encoded).ok());
        bytes.ok_or_else(|| {
            unavailable(format!("'{field}' in the response is not of the pinned version"))
        })
    }
}

impl Service for TransitKey {
    const ENCRYPTS_EMPTY: bool = true;

    async fn find(&self, version: &str) -> Outcome<Option<Found>> {
        self.renew_if_due().await;
        let data = match self.client.call("keys", None, &self.tls).await {
            Err(error) if error.code == NO_SUCH_KEY => return Ok(None),
            response => response?,
        };
        let kind = identifier(&data, "type")?;
        if self.key_type.as_ref().is_some_and(|wanted| wanted != kind) {
            return Err(mismatch("key_type", kind));
        }
        if data["derived"] == true {
            return Err(unsupported("a transit key with 'derived' is not supported"));
        }
        let version =
            match (version, self.version.map(u64::from).or(data["latest_version"].as_u64())) {
                ("", Some(number)) => number.to_string(),
                ("", None) => return Err(unavailable("the response has no 'latest_version'")),
                (version, _) => version.to_owned(),
            };
        let Some(entry) = data["keys"].get(&version) else {
            let cause = format!("the transit key has no version {version}, or has archived it");
            return Err(unavailable(cause));
        };
        let public_key = match kind {
            _ if SYMMETRIC.contains(&kind) => None,
            "ed25519" => {
                let bytes = binary(entry, "public_key")?;
                Some(PublicKey::new(KeyType::Ed25519, &bytes).map_err(|_| bad_public_key())?)
            }
            _ if ASYMMETRIC.contains(&kind) => {
                Some(public_key_from_pem(text(entry, "public_key")?)?)
            }
            _ => return Err(unsupported(format!("the key's type {kind} is not supported"))),
        };
        let signs = public_key.is_some();
        let key = DeviceKey { public_key, version, only_algorithm: None };
        Ok(Some(Found { key, signs, decrypts: !signs || kind.starts_with("rsa") }))
    }

    /// The request leaves an existing key as it is.
    async fn generate(&self) -> Outcome<Option<Found>> {
        if self.version.is_some_and(|version| version != 1) {
            return Err(unsupported("the key has no such 'key_version'"));
        }
        let Some(key_type) = &self.key_type else {
            return Err(unsupported("set 'key_type' to generate a key"));
        };
        let body = json!({"type": key_type, "exportable": false, "allow_plaintext_backup": false});
        self.client.call("keys", Some(&body), &self.tls).await?;
        self.find("").await
    }

    async fn sign(
        &self,
        key: &DeviceKey,
        algorithm: Algorithm,
        data: Data<'_>,
    ) -> Outcome<Vec<u8>> {
        let mut body = match algorithm {
            Algorithm::Rsa(_) => json!({"signature_algorithm": "pkcs1v15"}),
            Algorithm::RsaPss(_) => json!({"signature_algorithm": "pss", "salt_length": "hash"}),
            Algorithm::Ecdsa(_) | Algorithm::Ed25519 => json!({}),
        };
        body["input"] = STANDARD.encode(data.input(algorithm)).into();
        if let Some(hash) = algorithm.hash() {
            body["prehashed"] = true.into();
            body["hash_algorithm"] = format!("sha2-{}", digest_bits(hash)).into();
        }
        self.produce(key, ("sign", "signature"), body).await
    }

    async fn encrypt(&self, key: &DeviceKey, plaintext: &[u8], data: &[u8]) -> Outcome<Vec<u8>> {
        let body = with_associated_data(json!({"plaintext": STANDARD.encode(plaintext)}), data);
        self.produce(key, ("encrypt", "ciphertext"), body).await
    }

    async fn decrypt(
        &self,
        key: &DeviceKey,
        ciphertext: &[u8],
        data: &[u8],
    ) -> Outcome<Option<Plaintext>> {
        let ciphertext = prefix(key) + &STANDARD.encode(ciphertext);
        let body = with_associated_data(json!({"ciphertext": ciphertext}), data);
        match self.client.call("decrypt", Some(&body), &self.tls).await {
            Err(error) if is_rejection(&error) => Ok(None),
            Ok(data) if data["plaintext"] == "" => Ok(Some(Plaintext::default())),
            response => Ok(plaintext(response, "plaintext", &[])?),
        }
    }
}

fn tls(fields: &Fields<'_>) -> Result<TlsOptions, String> {
    let pem = |field: &str, label: &str| match fields.get(field) {
        text if text.is_empty() || text.contains(&format!("{label}-----")) => Ok(text.to_owned()),
        _ => Err(format!("'{field}' must hold a {} in PEM", label.to_lowercase())),
    };
    let tls = TlsOptions {
        ca_pem: pem("tls_ca_cert", "CERTIFICATE")?,
        client_certificate_pem: pem("tls_client_cert", "CERTIFICATE")?,
        client_key_pem: pem("tls_client_key", "PRIVATE KEY")?,
        server_name: fields.get("tls_server_name").to_owned(),
        skip_verify: fields.get("tls_skip_verify") == "true",
        ..TlsOptions::default()
    };
    if tls.client_certificate_pem.is_empty() != tls.client_key_pem.is_empty() {
        return Err("set both 'tls_client_cert' and 'tls_client_key', or neither".into());
    }
    Ok(tls)
}

fn prefix(key: &DeviceKey) -> String {
    format!("vault:v{}:", key.version)
}

fn with_associated_data(mut body: Value, data: &[u8]) -> Value {
    if !data.is_empty() {
        body["associated_data"] = STANDARD.encode(data).into();
    }
    body
}

/// Whether the ciphertext is invalid. For an RSA key, Vault reports that with status 500.
fn is_rejection(error: &Error) -> bool {
    matches!(error.status, 400 | 413)
        || error.status == 500 && error.message.contains("RSA decrypt")
}

const ASYMMETRIC: [&str; 7] =
    ["rsa-2048", "rsa-3072", "rsa-4096", "ecdsa-p256", "ecdsa-p384", "ecdsa-p521", "ed25519"];
/// They all authenticate associated data.
const SYMMETRIC: [&str; 4] =
    ["aes128-gcm96", "aes256-gcm96", "chacha20-poly1305", "xchacha20-poly1305"];
