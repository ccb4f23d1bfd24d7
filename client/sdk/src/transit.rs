//! Typed calls for the transit secrets engine.

use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD, Engine};
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;
use zeroize::Zeroizing;

use crate::value::deserialize;
use crate::{Client, Error, SecretBytes, SecretString};

/// A transit secrets engine, returned by [`Client::transit`]. It does the base64 encoding.
#[derive(Debug, Clone)]
pub struct Transit {
    client: Client,
    mount: String,
    context: Option<SecretString>,
}

impl Client {
    /// Returns a handle for the transit engine at `mount`.
    pub fn transit(&self, mount: &str) -> Transit {
        Transit { client: self.clone(), mount: mount.trim_matches('/').to_owned(), context: None }
    }
}

impl Transit {
    /// Sets the context that a derived key requires.
    pub fn with_context(self, context: &[u8]) -> Self {
        Self { context: Some(encode(context)), ..self }
    }

    /// Encrypts with the latest version of `key`.
    pub async fn encrypt(&self, key: &str, plaintext: &[u8]) -> Result<String, Error> {
        self.call("encrypt", key, &[("plaintext", encode(plaintext).expose())], "ciphertext").await
    }

    /// Decrypts the result of [`Self::encrypt`].
    pub async fn decrypt(&self, key: &str, ciphertext: &str) -> Result<SecretBytes, Error> {
        let encoded: SecretString =
            self.call("decrypt", key, &[("ciphertext", ciphertext)], "plaintext").await?;
        let plaintext = BASE64_STANDARD.decode(encoded.expose());
        let invalid = |_| Error::Answer { message: "the plaintext is not base64".into() };
        Ok(SecretBytes(Zeroizing::new(plaintext.map_err(invalid)?)))
    }

    /// Re-encrypts with the latest version of `key`, without revealing the plaintext.
    pub async fn rewrap(&self, key: &str, ciphertext: &str) -> Result<String, Error> {
        self.call("rewrap", key, &[("ciphertext", ciphertext)], "ciphertext").await
    }

    /// Signs `input` with the key's default algorithm.
    pub async fn sign(&self, key: &str, input: &[u8]) -> Result<String, Error> {
        self.call("sign", key, &[("input", encode(input).expose())], "signature").await
    }

    /// Returns whether `signature` is valid for `input`.
    pub async fn verify(&self, key: &str, input: &[u8], signature: &str) -> Result<bool, Error> {
        let input = encode(input);
        self.call("verify", key, &[("input", input.expose()), ("signature", signature)], "valid")
            .await
    }

    /// Returns the field `output` of the response.
    async fn call<T: DeserializeOwned>(
        &self,
        operation: &str,
        key: &str,
        fields: &[(&str, &str)],
        output: &str,
    ) -> Result<T, Error> {
        let context = self.context.as_ref().map(|context| ("context", context.expose()));
        let body: BTreeMap<_, _> = fields.iter().copied().chain(context).collect();
        let response =
            self.client.write(&format!("{}/{operation}/{key}", self.mount), &body).await?;
        let fields: BTreeMap<&str, &RawValue> =
            serde_json::from_slice(&response.data).unwrap_or_default();
        let missing = || Error::Answer { message: format!("the field {output:?} is missing") };
        deserialize(fields.get(output).ok_or_else(missing)?.get().as_bytes())
    }
}

fn encode(bytes: &[u8]) -> SecretString {
    BASE64_STANDARD.encode(bytes).into()
}
