//! A key on a device, checked against what was pinned of it.

use std::sync::Arc;

use conclave_base::EngineError;
use conclave_x509::internal::Verifier;
use conclave_x509::{Algorithm, Hash, KeyType, PublicKey};
use futures::FutureExt;
use futures::future::try_join;

use crate::binding::Binding;
use crate::device::{Data, DeviceKey, Fault, Plaintext};
use crate::link::Link;

/// A registered key that a mount may use.
///
/// Its errors name the key. They are `Unavailable` if the device is at fault, and `InvalidRequest` if
/// the request is.
#[derive(Clone)]
pub struct ManagedKey {
    binding: Binding,
    pinned: DeviceKey,
    usages: Vec<Usage>,
    link: Arc<Link>,
}

/// An operation that needs the device, and that the key's `usages` must allow.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Usage {
    /// Signing.
    Sign,
    /// Encryption.
    Encrypt,
    /// Decryption.
    Decrypt,
}

impl Usage {
    /// Every usage.
    pub const ALL: [Self; 3] = [Self::Sign, Self::Encrypt, Self::Decrypt];

    /// Its name in `usages`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Sign => "sign",
            Self::Encrypt => "encrypt",
            Self::Decrypt => "decrypt",
        }
    }
}

impl ManagedKey {
    /// The key that `binding` identifies and `pinned` describes.
    pub fn new(binding: Binding, pinned: DeviceKey, usages: Vec<Usage>, link: Arc<Link>) -> Self {
        Self { binding, pinned, usages, link }
    }

    /// Makes the binding of a key that its device has just described.
    ///
    /// # Errors
    /// The type of the key is not supported, or a symmetric key cannot encrypt.
    pub async fn pin(name: &str, id: &str, key: &DeviceKey, link: &Link) -> Result<Binding, Fault> {
        let mut binding = Binding { name: name.into(), id: id.into(), ..Binding::default() };
        match &key.public_key {
            Some(public_key) => {
                let is_supported =
                    !matches!(public_key.key_type(), None | Some(KeyType::Rsa(..2048 | 8193..)));
                let der = public_key.to_der().ok().filter(|_| is_supported);
                binding.public_key = der.ok_or_else(|| Fault::Unsupported(UNSUPPORTED.into()))?;
            }
            None => {
                binding.check_value = link.call(link.device.encrypt(key, CHECK_TEXT, &[])).await?
            }
        }
        Ok(binding)
    }

    /// What an engine stores to find the key again.
    pub fn binding(&self) -> &Binding {
        &self.binding
    }

    /// The one algorithm with which the device signs, if it has no others for this key.
    pub fn only_algorithm(&self) -> Option<Algorithm> {
        self.pinned.only_algorithm
    }

    /// Whether this node's last call to the device failed.
    pub fn is_unavailable(&self) -> bool {
        self.link.outage().is_some()
    }

    /// Checks that the key's `usages` allow an operation.
    ///
    /// # Errors
    /// They do not.
    pub fn require(&self, usage: Usage) -> Result<(), EngineError> {
        if self.usages.contains(&usage) {
            return Ok(());
        }
        Err(self.unsupported(format!("its 'usages' lack {}", usage.name())))
    }

    /// Signs on the device, and verifies the signature. An ECDSA signature is in DER, and a PSS salt
    /// is as long as the digest.
    ///
    /// # Errors
    /// The algorithm does not fit the key, the device fails, or it has signed with another key.
    pub async fn sign(&self, algorithm: Algorithm, data: Data<'_>) -> Result<Vec<u8>, EngineError> {
        self.require(Usage::Sign)?;
        let verifier = self.check_algorithm(algorithm, data)?;
        let signing = async move {
            self.check_after_fault().await?;
            let signature = self.link.device.sign(&self.pinned, algorithm, data).await?;
            let is_valid = match data {
                Data::Message(message) => verifier.verify(message, &signature),
                Data::Digest(digest) => verifier.verify_digest(digest, &signature),
            };
            is_valid.then_some(signature).ok_or_else(|| Fault::Unavailable(BAD_SIGNATURE.into()))
        };
        self.link.call(signing.boxed()).await.map_err(|fault| self.link.error(&fault))
    }

    /// Encrypts. For a symmetric key, it checks that the key is still the pinned one, and that the
    /// ciphertext decrypts. An RSA key encrypts on this node, unless the device is known to fail.
    ///
    /// # Errors
    /// The key cannot encrypt this, the device fails, or it has another key.
    pub async fn encrypt(
        &self,
        plaintext: &[u8],
        associated_data: &[u8],
    ) -> Result<Vec<u8>, EngineError> {
        self.require(Usage::Encrypt)?;
        self.check_cipher(associated_data)?;
        let is_local = self.pinned.public_key.is_some() && !self.is_unavailable();
        let encrypting = async move {
            self.check_after_fault().await?;
            let (device, key) = (&self.link.device, &self.pinned);
            let encrypting = device.encrypt(key, plaintext, associated_data);
            let ((), ciphertext) = try_join(self.check_value(), encrypting).await?;
            if key.public_key.is_none() {
                let decrypted = device.decrypt(key, &ciphertext, associated_data).await?;
                if !decrypted.is_some_and(|decrypted| *decrypted == plaintext) {
                    return Err(Fault::Unavailable(BAD_CIPHERTEXT.into()));
                }
            }
            Ok(ciphertext)
        };
        let ciphertext = match is_local {
            true => self.link.call_locally(encrypting.boxed()).await,
            false => self.link.call(encrypting.boxed()).await,
        };
        ciphertext.map_err(|fault| self.link.error(&fault))
    }

    /// Decrypts. Returns `None` if the ciphertext is invalid.
    ///
    /// # Errors
    /// The key cannot decrypt, the device fails, or it has another key.
    pub async fn decrypt(
        &self,
        ciphertext: &[u8],
        associated_data: &[u8],
    ) -> Result<Option<Plaintext>, EngineError> {
        self.require(Usage::Decrypt)?;
        self.check_cipher(associated_data)?;
        let decrypting = async move {
            self.check_after_fault().await?;
            match self.link.device.decrypt(&self.pinned, ciphertext, associated_data).await? {
                // A swapped key would reject a valid ciphertext too.
                None => self.check_identity().await.map(|()| None),
                plaintext => Ok(plaintext),
            }
        };
        self.link.call(decrypting.boxed()).await.map_err(|fault| self.link.error(&fault))
    }

    /// Checks that the device still has the pinned key.
    ///
    /// # Errors
    /// The device fails, lacks the key, or has another.
    pub async fn probe(&self) -> Result<(), Fault> {
        self.link.call(self.check_identity().boxed()).await
    }

    /// The fault may come from another key in its place. A library can crash if it gets a key of the
    /// wrong type, and RSA encryption would not notice it at all.
    async fn check_after_fault(&self) -> Result<(), Fault> {
        if self.is_unavailable() { self.check_identity().await } else { Ok(()) }
    }

    async fn check_identity(&self) -> Result<(), Fault> {
        match self.link.device.find(&self.pinned.version).await.map_err(Fault::of_pinned_key)? {
            None => Err(Fault::Unavailable("the device does not have the key".into())),
            Some(found) if found.public_key == self.pinned.public_key => self.check_value().await,
            Some(_) => Err(Fault::Swapped),
        }
    }

    async fn check_value(&self) -> Result<(), Fault> {
        if self.pinned.public_key.is_some() {
            return Ok(());
        }
        let text = self.link.device.decrypt(&self.pinned, &self.binding.check_value, &[]).await?;
        if text.is_some_and(|text| *text == CHECK_TEXT) { Ok(()) } else { Err(Fault::Swapped) }
    }

    fn check_algorithm(
        &self,
        algorithm: Algorithm,
        data: Data<'_>,
    ) -> Result<Arc<Verifier>, EngineError> {
        let Some(public_key) = &self.pinned.public_key else {
            return Err(self.unsupported("a symmetric key cannot sign".into()));
        };
        if let Some(only) = self.only_algorithm().filter(|only| *only != algorithm) {
            return Err(self.unsupported(format!("the device signs only with {only}")));
        }
        let verifier = self.link.verifier(public_key, algorithm);
        let Some(verifier) = verifier.filter(|_| algorithm.hash() != Some(Hash::Sha1)) else {
            return Err(self.unsupported(format!("the key cannot sign with {algorithm}")));
        };
        match (data, algorithm.hash().map(Hash::digest_bytes)) {
            (Data::Digest(_), None) => Err(self.unsupported("Ed25519 signs no digest".into())),
            (Data::Digest(digest), Some(bytes)) if digest.len() != bytes => {
                Err(self.unsupported(format!("a digest for {algorithm} has {bytes} bytes")))
            }
            _ => Ok(verifier),
        }
    }

    fn check_cipher(&self, associated_data: &[u8]) -> Result<(), EngineError> {
        match self.pinned.public_key.as_ref().map(PublicKey::key_type) {
            Some(Some(KeyType::Rsa(_))) if !associated_data.is_empty() => {
                Err(self.unsupported("an RSA key takes no associated data".into()))
            }
            None | Some(Some(KeyType::Rsa(_))) => Ok(()),
            _ => Err(self.unsupported("only a symmetric or RSA key can encrypt".into())),
        }
    }

    fn unsupported(&self, cause: String) -> EngineError {
        self.link.error(&Fault::Unsupported(cause))
    }
}

/// Stored check values are its ciphertexts, so it never changes.
const CHECK_TEXT: &[u8] = b"conclave managed key";
const UNSUPPORTED: &str =
    "the key must be RSA with 2048 to 8192 bits, P-256, P-384, P-521, Ed25519 or symmetric";
const BAD_CIPHERTEXT: &str = "the device does not decrypt the ciphertext that it has returned";
const BAD_SIGNATURE: &str = "the device's signature does not match the pinned public key; check \
    whether the key was replaced on the device";
