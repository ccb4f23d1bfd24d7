//! Managed keys of type `azurekeyvault`.
//!
//! The ciphertext of a symmetric key is `IV (12 bytes) || tag (16 bytes) || AES-GCM ciphertext`.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use conclave_cloud::azure::{Environment, Identity, Source};
use conclave_cloud::{Error, escape, text};
use conclave_signer::internal::{Data, DeviceKey, Plaintext};
use conclave_x509::{Algorithm, KeyType, PublicKey};
use serde_json::{Value, json};

use super::Client;
use crate::formats::ecdsa_der;
use crate::remote::{
    Fields, Found, Outcome, Service, Shape, bad_public_key, digest_bits, identifier, is_host_label,
    is_identifier, mismatch, unavailable, unsupported,
};
use crate::{binary, plaintext};

pub(crate) struct AzureKey {
    client: Client,
    /// Empty for the newest.
    version: String,
    shape: Shape,
    /// Whether `key_type` ends with `-HSM`.
    needs_hsm: bool,
}

impl AzureKey {
    pub(crate) fn new(fields: &Fields<'_>) -> Result<Self, String> {
        let environment = Environment::named(&fields.cloud, fields.get("environment"))
            .map_err(|error| error.message)?;
        let vaults = &environment.key_vault_suffix;
        let domain = fields.optional("resource").unwrap_or(vaults);
        let domain = domain.trim_start_matches("https://").trim_end_matches('/');
        if !domain.split('.').all(is_host_label) {
            return Err(format!("'resource' must be a domain, such as {vaults}"));
        }
        let source = if let Some(secret) = fields.optional("client_secret") {
            fields.segment("tenant_id").and(fields.required("client_id"))?;
            Source::Secret(secret.to_owned())
        } else {
            fields.allow_node_credentials("'client_secret'")?;
            let hsms = vaults.replacen("vault", "managedhsm", 1);
            if domain != vaults && domain != hsms {
                return Err(format!(
                    "with the node's credentials, 'resource' must be {vaults} or {hsms}"
                ));
            }
            Source::Ambient
        };
        let base = match fields.url("endpoint")? {
            Some(endpoint) => endpoint,
            None => match fields.required("vault_name")? {
                name if is_host_label(name) => format!("https://{name}.{domain}"),
                _ => return Err("'vault_name' may have only letters, digits and hyphens".into()),
            },
        };
        let version = fields.get("key_version").to_owned();
        if !version.is_empty() && !is_identifier(&version) {
            return Err("'key_version' must be the last segment of the key's identifier".into());
        }
        let key_type = fields.get("key_type").to_lowercase();
        let family = key_type.strip_suffix("-hsm").unwrap_or(&key_type);
        if !matches!(family, "" | "rsa" | "ec" | "ecdsa" | "oct" | "aes") {
            return Err("'key_type' must be RSA-HSM, EC-HSM, oct-HSM, RSA or EC".into());
        }
        let (tenant, client) = (fields.get("tenant_id"), fields.get("client_id"));
        let client = Client {
            cloud: fields.cloud.clone(),
            identity: Identity::new(&environment.authority, tenant, client, source),
            resource: format!("https://{domain}"),
            key_url: format!("{base}/keys/{}", fields.segment("key_name")?),
        };
        let (shape, needs_hsm) = (Shape::parse(fields, family)?, family != key_type);
        Ok(Self { client, version, shape, needs_hsm })
    }

    async fn call(&self, key: &DeviceKey, operation: &str, body: Value) -> Result<Value, Error> {
        self.client.call(&format!("/{}/{operation}", escape(&key.version)), Some(&body)).await
    }

    /// Reads a key bundle.
    fn describe(&self, bundle: &Value) -> Outcome<Found> {
        let jwk = &bundle["key"];
        let version = text(jwk, "kid")?.rsplit('/').next().filter(|version| is_identifier(version));
        let version = version.ok_or_else(|| unavailable("'kid' in the response is malformed"))?;
        if bundle["attributes"]["enabled"] == false {
            return Err(unavailable(format!("version {version} of the key is disabled in Azure")));
        }
        let kind = identifier(jwk, "kty")?;
        let family = kind.strip_suffix("-HSM").unwrap_or(kind);
        if self.needs_hsm && family == kind {
            return Err(mismatch("key_type", kind));
        }
        let public_key = match family {
            "RSA" => PublicKey::rsa(&binary(jwk, "n")?, &binary(jwk, "e")?).map(Some),
            "EC" => point(jwk).map(|(curve, point)| PublicKey::new(curve, &point))?.map(Some),
            "oct" => Ok(None),
            _ => return Err(unsupported(format!("the key's type {kind} is not supported"))),
        };
        let public_key = public_key.map_err(|_| bad_public_key())?;
        let key_type = public_key.as_ref().and_then(PublicKey::key_type);
        let size = key_type.map(|it| format!(" with {} bits", it.bits())).unwrap_or_default();
        self.shape.check(public_key.as_ref(), &format!("{kind}{size}"))?;
        let only_algorithm = key_type.filter(|_| family == "EC").map(KeyType::algorithm);
        let allows = |name| jwk["key_ops"].as_array().is_none_or(|all| all.contains(&json!(name)));
        let key = DeviceKey { public_key, version: version.to_owned(), only_algorithm };
        Ok(Found { key, signs: allows("sign"), decrypts: allows("decrypt") })
    }

    /// The API does not report the size of a symmetric key.
    fn aes_bits(&self) -> u32 {
        if let Shape::Aes(Some(bits)) = self.shape { bits } else { 256 }
    }

    fn gcm_request(&self, value: &[u8], data: &[u8]) -> Value {
        let algorithm = format!("A{}GCM", self.aes_bits());
        let mut body = json!({"alg": algorithm, "value": BASE64.encode(value)});
        if !data.is_empty() {
            body["aad"] = BASE64.encode(data).into();
        }
        body
    }
}

impl Service for AzureKey {
    async fn find(&self, version: &str) -> Outcome<Option<Found>> {
        let path = match if version.is_empty() { &self.version } else { version } {
            "" => String::new(),
            version => format!("/{}", escape(version)),
        };
        match self.client.call(&path, None).await {
            Err(error) if error.code == "KeyNotFound" => Ok(None),
            response => self.describe(&response?).map(Some),
        }
    }

    async fn generate(&self) -> Outcome<Option<Found>> {
        if !self.version.is_empty() {
            return Err(unsupported("the key has no such 'key_version'"));
        }
        let suffix = if self.needs_hsm { "-HSM" } else { "" };
        let mut body = match self.shape.to_generate()? {
            None => json!({
                "kty": "oct-HSM", "key_size": self.aes_bits(), "key_ops": ["encrypt", "decrypt"],
            }),
            Some(KeyType::Rsa(bits)) => json!({
                "kty": format!("RSA{suffix}"), "key_size": bits,
                "key_ops": ["sign", "verify", "encrypt", "decrypt"],
            }),
            Some(curve) => json!({
                "kty": format!("EC{suffix}"), "crv": format!("P-{}", curve.bits()),
                "key_ops": ["sign", "verify"],
            }),
        };
        body["attributes"] = json!({"exportable": false});
        self.describe(&self.client.call("/create", Some(&body)).await?).map(Some)
    }

    async fn sign(
        &self,
        key: &DeviceKey,
        algorithm: Algorithm,
        data: Data<'_>,
    ) -> Outcome<Vec<u8>> {
        let (scheme, hash) = match algorithm {
            Algorithm::Rsa(hash) => ("RS", hash),
            Algorithm::RsaPss(hash) => ("PS", hash),
            Algorithm::Ecdsa(hash) => ("ES", hash),
            Algorithm::Ed25519 => return Err(unsupported("Azure does not sign with Ed25519")),
        };
        let (name, digest) = (format!("{scheme}{}", digest_bits(hash)), data.digest(hash));
        let body = json!({"alg": name, "value": BASE64.encode(digest)});
        let signature = binary(&self.call(key, "sign", body).await?, "value")?;
        if scheme != "ES" {
            return Ok(signature);
        }
        ecdsa_der(&signature)
            .ok_or_else(|| unavailable("the signature in the response is malformed"))
    }

    async fn encrypt(&self, key: &DeviceKey, plaintext: &[u8], data: &[u8]) -> Outcome<Vec<u8>> {
        let response = match self.call(key, "encrypt", self.gcm_request(plaintext, data)).await {
            Err(error) if error.code == BAD_PARAMETER || error.status == 413 => {
                return Err(unsupported(error.message));
            }
            response => response?,
        };
        let [iv, tag, value] = ["iv", "tag", "value"].map(|field| binary(&response, field));
        let parts = [iv?, tag?, value?];
        if parts.each_ref().map(Vec::len) != [IV_BYTES, TAG_BYTES, plaintext.len()] {
            return Err(unavailable("the ciphertext in the response is malformed"));
        }
        Ok(parts.concat())
    }

    async fn decrypt(
        &self,
        key: &DeviceKey,
        ciphertext: &[u8],
        data: &[u8],
    ) -> Outcome<Option<Plaintext>> {
        let body = if key.public_key.is_some() {
            json!({"alg": "RSA-OAEP-256", "value": BASE64.encode(ciphertext)})
        } else if let Some((iv, rest)) = ciphertext.split_at_checked(IV_BYTES)
            && let Some((tag, value)) = rest.split_at_checked(TAG_BYTES)
        {
            let mut body = self.gcm_request(value, data);
            (body["iv"], body["tag"]) = (BASE64.encode(iv).into(), BASE64.encode(tag).into());
            body
        } else {
            return Ok(None);
        };
        match self.call(key, "decrypt", body).await {
            Err(error) if error.status == 413 => Ok(None),
            response => Ok(plaintext(response, "value", &[BAD_PARAMETER])?),
        }
    }
}

/// The curve and the uncompressed point of a JSON Web Key, whose coordinates may lack leading zeros.
fn point(jwk: &Value) -> Outcome<(KeyType, Vec<u8>)> {
    let curve = match identifier(jwk, "crv")? {
        "P-256" => KeyType::P256,
        "P-384" => KeyType::P384,
        "P-521" => KeyType::P521,
        other => return Err(unsupported(format!("the key's curve {other} is not supported"))),
    };
    let mut point = vec![4];
    for coordinate in [binary(jwk, "x")?, binary(jwk, "y")?] {
        let padding = (curve.bits().div_ceil(8) as usize).checked_sub(coordinate.len());
        point.extend(std::iter::repeat_n(0, padding.ok_or_else(bad_public_key)?).chain(coordinate));
    }
    Ok((curve, point))
}

const BAD_PARAMETER: &str = "BadParameter";
const IV_BYTES: usize = 12;
const TAG_BYTES: usize = 16;
