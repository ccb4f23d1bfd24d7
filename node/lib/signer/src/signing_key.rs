//! The key of a CA, wherever it is kept.

use std::sync::Arc;

use conclave_base::EngineError;
use conclave_x509::internal::{Signatory, Unsigned};
use conclave_x509::{Algorithm, KeyType, Name, PrivateKey, PublicKey};

use crate::device::Data;
use crate::managed_key::ManagedKey;

/// A key that signs.
#[derive(Clone)]
pub struct SigningKey(Location);

#[derive(Clone)]
enum Location {
    Software(Arc<PrivateKey>),
    Managed(Arc<(ManagedKey, PublicKey, KeyType)>),
}

impl SigningKey {
    /// A key in the cluster's storage.
    pub fn software(key: Arc<PrivateKey>) -> Self {
        Self(Location::Software(key))
    }

    /// A key on a device.
    ///
    /// # Errors
    /// The key is symmetric.
    pub fn managed(key: ManagedKey) -> Result<Self, EngineError> {
        let (public_key, key_type) = key.binding().signing_key()?;
        Ok(Self(Location::Managed(Arc::new((key, public_key, key_type)))))
    }

    /// The private key, unless it is on a device.
    pub fn as_software(&self) -> Option<&PrivateKey> {
        let Location::Software(key) = &self.0 else { return None };
        Some(key)
    }

    /// The key on a device, unless it is in software.
    pub fn as_managed(&self) -> Option<&ManagedKey> {
        let Location::Managed(managed) = &self.0 else { return None };
        Some(&managed.0)
    }

    /// The public half.
    pub fn public_key(&self) -> &PublicKey {
        match &self.0 {
            Location::Software(key) => key.public_key(),
            Location::Managed(managed) => &managed.1,
        }
    }

    /// The algorithm and size.
    pub fn key_type(&self) -> KeyType {
        match &self.0 {
            Location::Software(key) => key.key_type(),
            Location::Managed(managed) => managed.2,
        }
    }

    /// Returns `preferred`, unless the device ties the key to one algorithm.
    pub fn algorithm(&self, preferred: Algorithm) -> Algorithm {
        self.as_managed().and_then(ManagedKey::only_algorithm).unwrap_or(preferred)
    }

    /// Describes the key as the signer of an X.509 structure.
    pub fn signatory<'a>(&'a self, name: &'a Name, preferred: Algorithm) -> Signatory<'a> {
        Signatory { name, public_key: self.public_key(), algorithm: self.algorithm(preferred) }
    }

    /// Signs `message`. An ECDSA signature is in DER.
    ///
    /// # Errors
    /// The algorithm does not fit the key, or as [`ManagedKey::sign`].
    pub async fn sign(&self, algorithm: Algorithm, message: &[u8]) -> Result<Vec<u8>, EngineError> {
        match &self.0 {
            Location::Software(key) => key.sign(algorithm, message).map_err(internal),
            Location::Managed(managed) => {
                Box::pin(managed.0.sign(algorithm, Data::Message(message))).await
            }
        }
    }

    /// Signs a certificate, CSR, CRL or OCSP response.
    ///
    /// # Errors
    /// As [`Self::sign`].
    pub async fn complete<T>(&self, unsigned: Unsigned<T>) -> Result<T, EngineError> {
        let signature = self.sign(unsigned.algorithm(), unsigned.content()).await?;
        unsigned.with_signature(&signature).map_err(internal)
    }
}

fn internal(error: conclave_x509::Error) -> EngineError {
    EngineError::internal(format!("signing failed: {error}"))
}
