//! Service account keys.
//!
//! A key that Google generates has no label, so after a crash it could not be told from others. Key
//! pairs are therefore generated here and uploaded: the certificate identifies the key.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use conclave_cloud::{Error, text};
use conclave_mount::{Context, EngineError};
use conclave_provider::Secret;
use prost::Message;
use rcgen::{CertificateParams, DnType, KeyPair, PKCS_RSA_SHA256};
use serde_json::Value;

use crate::client::{Client, items};

/// The public part of a key, uploaded or not.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct PublicKey {
    /// The service account's path in the IAM API.
    #[prost(string, tag = "1")]
    pub(crate) account: String,
    /// In PEM.
    #[prost(string, tag = "2")]
    pub(crate) certificate: String,
    /// Empty until the upload is known to have succeeded.
    #[prost(string, tag = "3")]
    pub(crate) id: String,
}

/// Generates an RSA-2048 key for an account. The private key is in PKCS #8 PEM.
pub(crate) async fn generate(
    cx: &mut Context<'_>,
    account: String,
) -> Result<(PublicKey, Secret), EngineError> {
    let generate = || -> Result<_, rcgen::Error> {
        let pair = KeyPair::generate_for(&PKCS_RSA_SHA256)?;
        let mut parameters = CertificateParams::default();
        // Google publishes the certificate, so it names nothing.
        parameters.distinguished_name.push(DnType::CommonName, "unused");
        Ok((parameters.self_signed(&pair)?.pem(), Secret(pair.serialize_pem())))
    };
    let work = move || generate().map_err(|error| EngineError::internal(error.to_string()));
    let (certificate, private) = cx.once((), cx.blocking(work)).await?;
    Ok((PublicKey { account, certificate, id: String::new() }, private))
}

impl PublicKey {
    /// Returns the key's ID.
    pub(crate) async fn upload(&self, client: &Client) -> Result<String, Error> {
        let body = serde_json::json!({"publicKeyData": BASE64_STANDARD.encode(&self.certificate)});
        key_id(&client.post("iam", &format!("{}/keys:upload", self.account), &body).await?)
    }

    /// Like [`upload`](Self::upload), for a step that may have run before.
    pub(crate) async fn ensure(&self, client: &Client) -> Result<String, Error> {
        match self.find(client).await? {
            Some(id) => Ok(id),
            None => self.upload(client).await,
        }
    }

    pub(crate) async fn delete(&self, client: &Client) -> Result<(), Error> {
        match self.find(client).await.or_else(Error::ignore_not_found) {
            Ok(Some(id)) => client.delete(&format!("{}/keys/{id}", self.account)).await,
            Err(Error { status: 403, .. }) if client.is_gone(&self.account).await => Ok(()),
            outcome => outcome.map(drop),
        }
    }

    async fn find(&self, client: &Client) -> Result<Option<String>, Error> {
        if !self.id.is_empty() {
            return Ok(Some(self.id.clone()));
        }
        // The key of an imported account can be unknown.
        if self.certificate.is_empty() {
            return Ok(None);
        }
        // An account has at most ten keys, so the list has no pages.
        let keys =
            client.get("iam", &format!("{}/keys?keyTypes=USER_MANAGED", self.account)).await?;
        let unfolded = |pem: &str| pem.split_whitespace().collect::<String>();
        for key in items(&keys["keys"]) {
            let id = key_id(key)?;
            let path = format!("{}/keys/{id}?publicKeyType=TYPE_X509_PEM_FILE", self.account);
            let key = client.get("iam", &path).await.or_else(Error::ignore_not_found)?;
            let pem = BASE64_STANDARD.decode(key["publicKeyData"].as_str().unwrap_or_default());
            let pem = pem.unwrap_or_default();
            if unfolded(&String::from_utf8_lossy(&pem)) == unfolded(&self.certificate) {
                return Ok(Some(id));
            }
        }
        Ok(None)
    }
}

fn key_id(key: &Value) -> Result<String, Error> {
    Ok(text(key, "name")?.rsplit('/').next().unwrap_or_default().to_owned())
}
