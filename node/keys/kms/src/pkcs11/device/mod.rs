//! The node's side of a managed key on a PKCS#11 token. It never loads the library.
//!
//! Messages are hashed here, and RSA encryption uses the pinned public key. An AES-GCM ciphertext is
//! `length of the nonce: u8 || nonce || encrypted data || tag`.

mod fields;
mod libraries;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use conclave_signer::internal::{Call, Data, Device, DeviceKey, Fault, Plaintext};
use conclave_supervisor::Client;
use conclave_x509::{Algorithm, Hash, KeyType, PublicKey};
use prost::Message as _;
use zeroize::Zeroizing;

use super::messages::{Operation, Outcome, Request, Response};
use crate::formats::{ecdsa_der, rsa_oaep_encrypt};
pub(super) use fields::check_key;
pub(crate) use libraries::Libraries;
use libraries::Login;
pub use libraries::Pkcs11Library;

struct TokenKey {
    client: Client,
    /// The library's name.
    library: String,
    login: Arc<Login>,
    oaep_hash: Hash,
    /// Set once the token has decrypted with `oaep_hash`.
    can_decrypt: AtomicBool,
}

impl Device for TokenKey {
    fn find<'a>(&'a self, _version: &'a str) -> Call<'a, Option<DeviceKey>> {
        Box::pin(async move {
            let found = self.call(Operation::Find, Vec::new(), &[]).await?;
            found.map(|der| self.describe(&der)).transpose()
        })
    }

    fn generate(&self) -> Call<'_, DeviceKey> {
        Box::pin(async move {
            let der = self.call(Operation::Generate, Vec::new(), &[]).await?;
            self.describe(&der.ok_or_else(|| self.invalid_response())?)
        })
    }

    fn sign<'a>(
        &'a self,
        key: &'a DeviceKey,
        algorithm: Algorithm,
        data: Data<'a>,
    ) -> Call<'a, Vec<u8>> {
        Box::pin(async move {
            let (operation, mut input) = Operation::signing(algorithm, &data.input(algorithm));
            // ECDSA ignores the rest of a longer digest, but some tokens refuse one.
            match key.public_key.as_ref().and_then(PublicKey::key_type) {
                Some(KeyType::P256) => input.truncate(32),
                Some(KeyType::P384) => input.truncate(48),
                _ => {}
            }
            let signature = self.call(operation, input, &[]).await?;
            let signature = match algorithm {
                Algorithm::Ecdsa(_) => signature.and_then(|fixed| ecdsa_der(&fixed)),
                _ => signature,
            };
            signature.ok_or_else(|| self.invalid_response())
        })
    }

    fn encrypt<'a>(
        &'a self,
        key: &'a DeviceKey,
        plaintext: &'a [u8],
        associated_data: &'a [u8],
    ) -> Call<'a, Vec<u8>> {
        Box::pin(async move {
            if let Some(public_key) = &key.public_key {
                self.check_decryption(public_key).await?;
                return rsa_oaep_encrypt(public_key, self.oaep_hash, plaintext);
            }
            if plaintext.len() > PLAINTEXT_BYTES_MAX {
                let cause = format!("a PKCS#11 key encrypts at most {PLAINTEXT_BYTES_MAX} bytes");
                return Err(Fault::Unsupported(cause));
            }
            let ciphertext = self.call(Operation::EncryptGcm, plaintext.into(), associated_data);
            ciphertext.await?.ok_or_else(|| self.invalid_response())
        })
    }

    fn decrypt<'a>(
        &'a self,
        key: &'a DeviceKey,
        ciphertext: &'a [u8],
        associated_data: &'a [u8],
    ) -> Call<'a, Option<Plaintext>> {
        Box::pin(async move {
            if ciphertext.len() > CIPHERTEXT_BYTES_MAX {
                return Ok(None);
            }
            let is_rsa = key.public_key.is_some();
            let operation = if is_rsa { Operation::DecryptOaep } else { Operation::DecryptGcm };
            Ok(self.call(operation, ciphertext.into(), associated_data).await?.map(Plaintext::new))
        })
    }
}

impl TokenKey {
    async fn call(&self, operation: Operation, input: Vec<u8>, associated_data: &[u8]) -> Outcome {
        if self.login.is_rejected.load(Ordering::Relaxed) {
            return Err(Fault::WrongPin);
        }
        let request =
            Request { operation: operation.into(), input, associated_data: associated_data.into() };
        let (request, _input) = (request.encode_to_vec(), Zeroizing::new(request.input));
        let request = Zeroizing::new(request);
        let response = self.client.call(&request, |_| async { Vec::new() }).await;
        let response = Zeroizing::new(response.map_err(|error| self.fault(error))?);
        let outcome =
            Response::decode(&response[..]).map_err(|_| self.invalid_response())?.into_outcome();
        if outcome == Err(Fault::WrongPin) {
            self.login.is_rejected.store(true, Ordering::Relaxed);
        }
        outcome
    }

    /// Encryption does not need the token, so it could make ciphertexts that nothing decrypts.
    async fn check_decryption(&self, public_key: &PublicKey) -> Result<(), Fault> {
        if !self.can_decrypt.load(Ordering::Relaxed) {
            let ciphertext = rsa_oaep_encrypt(public_key, self.oaep_hash, TEST_TEXT)?;
            let plaintext = self.call(Operation::DecryptOaep, ciphertext, &[]).await?;
            if plaintext.as_deref() != Some(TEST_TEXT) {
                return Err(Fault::Unavailable(NO_DECRYPTION.into()));
            }
            self.can_decrypt.store(true, Ordering::Relaxed);
        }
        Ok(())
    }

    fn describe(&self, der: &[u8]) -> Result<DeviceKey, Fault> {
        let public_key = (!der.is_empty()).then(|| PublicKey::from_der(der));
        let public_key = public_key.transpose().map_err(|_| self.invalid_response())?;
        Ok(DeviceKey { public_key, ..DeviceKey::default() })
    }

    fn invalid_response(&self) -> Fault {
        self.fault("sent an invalid response")
    }

    fn fault(&self, event: impl std::fmt::Display) -> Fault {
        Fault::Unavailable(format!("the process of the PKCS#11 library {:?} {event}", self.library))
    }
}

/// A child's response has at most 64 KiB.
const PLAINTEXT_BYTES_MAX: usize = 60 << 10;
/// With the longest nonce, its length and the tag.
const CIPHERTEXT_BYTES_MAX: usize = PLAINTEXT_BYTES_MAX + 1 + 16 + 16;
const TEST_TEXT: &[u8] = b"conclave";
const NO_DECRYPTION: &str = "the token does not decrypt what the pinned public key encrypts; check \
    'rsa_oaep_hash', and whether the key was replaced";
