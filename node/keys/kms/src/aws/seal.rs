//! `seal "awskms"`: `Encrypt` and `Decrypt` with a symmetric KMS key.

use std::sync::OnceLock;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use conclave_cloud::aws::{self, Credentials, Identity, Source};
use conclave_cloud::{Assertion, Error, text};
use conclave_seal::{Ciphertext, KeyService};
use serde_json::{Value, json};

use super::{Client, DEFAULT_REGION};
use crate::{Decrypted, Encrypted, Settings, binary, boxed, plaintext};

pub(crate) struct AwsKms {
    client: Client,
    /// Empty if neither the settings nor the environment name one.
    region: String,
    /// The region of the profile or instance, once a call has succeeded.
    discovered_region: OnceLock<String>,
    key_id: String,
}

impl AwsKms {
    pub(crate) fn new(settings: &Settings<'_>) -> Result<Self, String> {
        let get = |key| settings.config.get(key);
        let key_id = settings.required("kms_key_id", &["AWSKMS_WRAPPER_KEY_ID"])?;
        let region = match (get("region"), key_id.strip_prefix("arn:")) {
            ("", Some(arn)) => arn.split(':').nth(2).unwrap_or_default(),
            (region, _) => region,
        };
        let variables = ["AWS_REGION", "AWS_DEFAULT_REGION"];
        let region = settings.cloud.setting(region, &variables).unwrap_or_default();
        let endpoint = settings.url("endpoint", &["AWS_KMS_ENDPOINT"])?.unwrap_or_default();
        let mut role = settings
            .optional("role_arn", &[])
            .map(|arn| (arn, get("role_session_name").to_owned()));
        let (file, profile) = (get("shared_creds_filename"), get("shared_creds_profile"));
        let source = if !get("access_key").is_empty() || !get("secret_key").is_empty() {
            let [access, secret] =
                ["access_key", "secret_key"].map(|key| settings.required(key, &[]));
            Source::Keys(Credentials::new(&access?, &secret?, get("session_token")))
        } else if let Some(path) = settings.optional("web_identity_token_file", &[]) {
            let (role_arn, session_name) = role.take().ok_or("`role_arn` is missing")?;
            let token = Assertion::File(path);
            Source::WebIdentity { role_arn, session_name, token, endpoint: String::new() }
        } else if !file.is_empty() || !profile.is_empty() {
            Source::Profile { file: file.to_owned(), name: profile.to_owned() }
        } else {
            Source::Ambient
        };
        let (cloud, identity) = (settings.cloud.clone(), Identity::new(source).in_region(&region));
        let client = Client { cloud, endpoint, identity, role, session: None };
        Ok(Self { client, region, discovered_region: OnceLock::new(), key_id })
    }

    /// Without a configured region, the key is in the machine's region or else in us-east-1.
    async fn call(&self, target: &str, body: Value) -> Result<Value, Error> {
        // First, so that an unreachable metadata service times out only once.
        self.client.identity.credentials(&self.client.cloud).await?;
        if !self.region.is_empty() {
            return self.client.call(&self.region, target, &body).await;
        }
        let region = match self.discovered_region.get() {
            Some(region) => region.clone(),
            None => aws::discover_region(&self.client.cloud)
                .await
                .unwrap_or_else(|| DEFAULT_REGION.into()),
        };
        let response = match self.client.call(&region, target, &body).await {
            Err(error) if region != DEFAULT_REGION && KEY_IS_ELSEWHERE.contains(&&*error.code) => {
                self.client.call(DEFAULT_REGION, target, &body).await.or(Err(error))
            }
            outcome => outcome,
        };
        response.inspect(|_| _ = self.discovered_region.set(region))
    }
}

impl KeyService for AwsKms {
    fn encrypt<'a>(&'a self, key: &'a [u8; 32]) -> Encrypted<'a> {
        boxed(async move {
            let body = json!({"KeyId": self.key_id, "Plaintext": STANDARD.encode(key)});
            let response = self.call("TrentService.Encrypt", body).await?;
            // The replicas of a multi-region key share this part of their ARNs.
            let key_id =
                text(&response, "KeyId")?.rsplit('/').next().unwrap_or_default().to_owned();
            Ok(Ciphertext { key_id, bytes: binary(&response, "CiphertextBlob")? })
        })
    }

    /// The ciphertext names its own key, so it still decrypts after an alias has been repointed.
    fn decrypt<'a>(&'a self, ciphertext: &'a Ciphertext) -> Decrypted<'a> {
        boxed(async move {
            let body = json!({"CiphertextBlob": STANDARD.encode(&ciphertext.bytes)});
            let response = self.call("TrentService.Decrypt", body).await;
            plaintext(response, "Plaintext", &["InvalidCiphertextException"])
        })
    }
}

/// The errors of a region that does not have the key. The last is that of a VPC endpoint which
/// belongs to another region.
const KEY_IS_ELSEWHERE: [&str; 4] = [
    "NotFoundException",
    "InvalidCiphertextException",
    "AccessDeniedException",
    "InvalidSignatureException",
];
