//! Managed keys of type `awskms`.
//!
//! AWS rotates an asymmetric key by pointing its alias to a new key. The version of a key that an alias
//! names is therefore its key ID.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use conclave_cloud::Error;
use conclave_cloud::aws::{Credentials, Identity, Source};
use conclave_signer::internal::{Data, DeviceKey, Plaintext};
use conclave_x509::{Algorithm, Hash, KeyType, PublicKey};
use futures::lock::Mutex;
use serde_json::{Value, json};

use super::unnamed::{Unnamed, UnnamedKeys};
use super::{Client, DEFAULT_REGION};
use crate::remote::{
    Fields, Found, GENERATION_WAIT_MAX, Outcome, Service, Shape, bad_public_key, digest_bits,
    identifier, is_host_label, unavailable, unsupported,
};
use crate::{binary, plaintext};

pub(crate) struct AwsKey {
    client: Client,
    region: String,
    /// An alias, a key ID, or the ARN of either.
    name: String,
    shape: Shape,
    unnamed: Unnamed,
}

impl AwsKey {
    pub(crate) fn new(fields: &Fields<'_>, unnamed: &UnnamedKeys) -> Result<Self, String> {
        let name = key_name(fields)?;
        let is_ambient = ["access_key", "secret_key", "session_token"]
            .iter()
            .all(|it| fields.get(it).is_empty());
        let source = if is_ambient {
            fields.allow_node_credentials("'access_key' and 'secret_key'")?;
            Source::Ambient
        } else {
            let (access, secret) = (fields.required("access_key")?, fields.required("secret_key")?);
            Source::Keys(Credentials::new(access, secret, fields.get("session_token")))
        };
        let of_arn = name.strip_prefix("arn:").and_then(|arn| arn.split(':').nth(2));
        let region = fields.optional("region").or(of_arn).unwrap_or_default();
        let region = fields.cloud.setting(region, &["AWS_REGION", "AWS_DEFAULT_REGION"]);
        let region = region.unwrap_or_else(|| DEFAULT_REGION.into());
        // The host `kms.s3.amazonaws.com` would be someone's bucket.
        if !is_host_label(&region) || region.to_lowercase().contains("s3") {
            return Err("'region', or the region in 'kms_key', is not an AWS region".into());
        }
        let shape = Shape::parse(fields, &fields.get("key_type").to_lowercase())?;
        if matches!(shape, Shape::Aes(Some(..256))) {
            return Err("'key_bits' must be 256 for an AES key".into());
        }
        let client = Client {
            cloud: fields.cloud.clone(),
            endpoint: fields.url("endpoint")?.unwrap_or_default(),
            identity: Identity::new(source).in_region(&region),
            role: fields.optional("role_arn").map(|arn| (arn.to_owned(), String::new())),
            session: Some(Mutex::default()),
        };
        Ok(Self { client, region, name, shape, unnamed: unnamed.of(fields.settings) })
    }

    async fn call(&self, operation: &str, body: Value) -> Result<Value, Error> {
        let target = format!("TrentService.{operation}");
        let response = Box::pin(self.client.call(&self.region, &target, &body)).await;
        response.map_err(|error| error.context(operation))
    }

    /// Repeats a call that names a new key, until the key has been replicated.
    async fn call_with_retries(&self, operation: &str, body: Value) -> Result<Value, Error> {
        let attempt = || self.call(operation, body.clone());
        self.client.cloud.retry(GENERATION_WAIT_MAX, |error| error.code == NOT_FOUND, attempt).await
    }

    /// The `KeyId` of a version. A key of another account needs its ARN.
    fn key_id(&self, version: &str) -> String {
        match self.name.split_once(":alias/") {
            _ if version.is_empty() => self.name.clone(),
            Some((account, _)) => format!("{account}:key/{version}"),
            None => version.to_owned(),
        }
    }

    /// The body of `Encrypt` or `Decrypt`. CloudTrail logs the encryption context, so it holds only a
    /// digest of the associated data.
    fn cipher_request(&self, key: &DeviceKey, field: &str, value: &[u8], data: &[u8]) -> Value {
        let mut body = json!({"KeyId": self.key_id(&key.version), field: STANDARD.encode(value)});
        if key.public_key.is_some() {
            body["EncryptionAlgorithm"] = "RSAES_OAEP_SHA_256".into();
        } else if !data.is_empty() {
            let digest = hex::encode(Hash::Sha256.digest(data));
            body["EncryptionContext"] = json!({"associated_data_sha256": digest});
        }
        body
    }
}

impl Service for AwsKey {
    async fn find(&self, version: &str) -> Outcome<Option<Found>> {
        let response = match self.call("DescribeKey", json!({"KeyId": self.key_id(version)})).await
        {
            Err(error) if error.code == NOT_FOUND => return Ok(None),
            response => response?,
        };
        let metadata = &response["KeyMetadata"];
        let (state, spec) = (identifier(metadata, "KeyState")?, identifier(metadata, "KeySpec")?);
        if !matches!(state, "Enabled" | "Updating") {
            return Err(unavailable(format!("the key's state in AWS KMS is {state}")));
        }
        let version =
            if self.name.contains("alias/") { identifier(metadata, "KeyId")? } else { "" };
        let usage = identifier(metadata, "KeyUsage")?;
        let (signs, decrypts) = (usage == "SIGN_VERIFY", usage == "ENCRYPT_DECRYPT");
        if !signs && !decrypts {
            return Err(unsupported(format!("a key for {usage} can neither sign nor encrypt")));
        }
        let mut key = DeviceKey { version: version.to_owned(), ..DeviceKey::default() };
        if spec != SYMMETRIC {
            let response =
                self.call("GetPublicKey", json!({"KeyId": self.key_id(version)})).await?;
            let der = binary(&response, "PublicKey")?;
            let public_key = PublicKey::from_der(&der).map_err(|_| bad_public_key())?;
            let curve = public_key.key_type().filter(|key_type| key_type.name() == "ec");
            (key.public_key, key.only_algorithm) =
                (Some(public_key), curve.map(KeyType::algorithm));
        }
        self.shape.check(key.public_key.as_ref(), spec)?;
        Ok(Some(Found { key, signs, decrypts }))
    }

    async fn generate(&self) -> Outcome<Option<Found>> {
        if !self.name.starts_with("alias/") {
            return Err(unsupported("to generate a key, 'kms_key' must be alias/NAME or not set"));
        }
        let (spec, usage) = match self.shape.to_generate()? {
            None => (SYMMETRIC.to_owned(), "ENCRYPT_DECRYPT"),
            Some(KeyType::Rsa(bits)) => (format!("RSA_{bits}"), "SIGN_VERIFY"),
            Some(KeyType::Ed25519) => ("ECC_NIST_EDWARDS25519".to_owned(), "SIGN_VERIFY"),
            Some(curve) => (format!("ECC_NIST_P{}", curve.bits()), "SIGN_VERIFY"),
        };
        let mut unnamed = self.unnamed.lock().await;
        let id = match &*unnamed {
            Some(id) => id.clone(),
            None => {
                let description = format!("Conclave managed key {}", self.name);
                let body = json!({"KeySpec": spec, "KeyUsage": usage, "Description": description});
                let response = self.call("CreateKey", body).await?;
                unnamed.insert(identifier(&response["KeyMetadata"], "KeyId")?.to_owned()).clone()
            }
        };
        let alias = json!({"AliasName": self.name, "TargetKeyId": id});
        match self.call_with_retries("CreateAlias", alias).await {
            Ok(_) => *unnamed = None,
            // Another node was faster, and its key is used.
            Err(error) if error.code == "AlreadyExistsException" => {}
            Err(error) => {
                return Err(error.context(&format!("the new key {id} has no alias")).into());
            }
        }
        drop(unnamed);
        self.call_with_retries("DescribeKey", json!({"KeyId": self.name})).await?;
        self.find("").await
    }

    async fn sign(
        &self,
        key: &DeviceKey,
        algorithm: Algorithm,
        data: Data<'_>,
    ) -> Outcome<Vec<u8>> {
        let (kind, message) = match (data, algorithm.hash()) {
            (Data::Message(bytes), _) if (1..=MESSAGE_BYTES_MAX).contains(&bytes.len()) => {
                ("RAW", bytes.into())
            }
            (_, Some(hash)) => ("DIGEST", data.digest(hash)),
            (_, None) => {
                let cause = format!("AWS KMS signs 1 to {MESSAGE_BYTES_MAX} bytes with Ed25519");
                return Err(unsupported(cause));
            }
        };
        let algorithm = match algorithm {
            Algorithm::Rsa(hash) => format!("RSASSA_PKCS1_V1_5_SHA_{}", digest_bits(hash)),
            Algorithm::RsaPss(hash) => format!("RSASSA_PSS_SHA_{}", digest_bits(hash)),
            Algorithm::Ecdsa(hash) => format!("ECDSA_SHA_{}", digest_bits(hash)),
            Algorithm::Ed25519 => "ED25519_SHA_512".to_owned(),
        };
        let body = json!({
            "KeyId": self.key_id(&key.version), "SigningAlgorithm": algorithm,
            "MessageType": kind, "Message": STANDARD.encode(message),
        });
        Ok(binary(&self.call("Sign", body).await?, "Signature")?)
    }

    async fn encrypt(&self, key: &DeviceKey, plaintext: &[u8], data: &[u8]) -> Outcome<Vec<u8>> {
        if plaintext.len() > MESSAGE_BYTES_MAX {
            return Err(unsupported(format!("AWS KMS encrypts at most {MESSAGE_BYTES_MAX} bytes")));
        }
        let body = self.cipher_request(key, "Plaintext", plaintext, data);
        Ok(binary(&self.call("Encrypt", body).await?, "CiphertextBlob")?)
    }

    async fn decrypt(
        &self,
        key: &DeviceKey,
        ciphertext: &[u8],
        data: &[u8],
    ) -> Outcome<Option<Plaintext>> {
        if ciphertext.len() > CIPHERTEXT_BYTES_MAX {
            return Ok(None);
        }
        let body = self.cipher_request(key, "CiphertextBlob", ciphertext, data);
        let rejections = ["InvalidCiphertextException", "IncorrectKeyException"];
        Ok(plaintext(self.call("Decrypt", body).await, "Plaintext", &rejections)?)
    }
}

/// `kms_key`, or an alias that no other namespace's key has by default.
fn key_name(fields: &Fields<'_>) -> Result<String, String> {
    let settings = fields.settings;
    let name = match fields.optional("kms_key") {
        Some(name) => name.to_owned(),
        None if settings.namespace_path.is_empty() => format!("alias/conclave-{}", settings.name),
        None => format!("alias/conclave-{}-{}", hex::encode(settings.namespace_id), settings.name),
    };
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b":/_-".contains(&byte);
    if name.len() > KEY_NAME_BYTES_MAX || !name.bytes().all(is_allowed) {
        return Err("'kms_key' must be an alias, key ID or ARN, of letters, digits and :/_-".into());
    }
    Ok(name)
}

const SYMMETRIC: &str = "SYMMETRIC_DEFAULT";
const NOT_FOUND: &str = "NotFoundException";
const MESSAGE_BYTES_MAX: usize = 4096;
const CIPHERTEXT_BYTES_MAX: usize = 6144;
const KEY_NAME_BYTES_MAX: usize = 2048;
