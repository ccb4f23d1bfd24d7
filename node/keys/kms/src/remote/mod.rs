//! Managed keys in a cloud's key service or in another cluster.
//!
//! Each [`Service`] translates to one provider's API. [`Remote`] makes a [`Device`] of it, and holds
//! the rules that they share. A request that the service is known to refuse is not sent, because its
//! error would count as an outage.

mod fields;
mod shape;

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use conclave_cloud::{Error, text};
use conclave_signer::internal::{Call, Data, Device, DeviceKey, DeviceSettings, Fault, Plaintext};
use conclave_x509::{Algorithm, Hash, PublicKey, pem};
use futures::{FutureExt, TryFutureExt};
use serde_json::Value;

use crate::formats::rsa_oaep_encrypt;
use crate::{aws, azure, gcp, transit};

pub(crate) use fields::{Fields, is_host_label};
pub(crate) use shape::Shape;

/// Creates the client for a registered key, without contacting its service.
pub(crate) fn open(
    settings: &DeviceSettings<'_>,
    unnamed: &aws::UnnamedKeys,
) -> Result<Arc<dyn Device>, String> {
    let fields = Fields::new(settings);
    match settings.kind {
        "awskms" => aws::AwsKey::new(&fields, unnamed).map(Remote::device),
        "azurekeyvault" => azure::AzureKey::new(&fields).map(Remote::device),
        "gcpckms" => gcp::GcpKey::new(&fields).map(Remote::device),
        "transit" => transit::TransitKey::new(&fields).map(Remote::device),
        other => Err(format!("unknown type of managed key {other:?}")),
    }
}

/// A provider's API for one key. The methods are those of [`Device`].
pub(crate) trait Service: Send + Sync + 'static {
    /// Whether the service takes an empty plaintext.
    const ENCRYPTS_EMPTY: bool = false;

    fn find(&self, version: &str) -> impl Pending<Option<Found>>;

    fn generate(&self) -> impl Pending<Option<Found>>;

    fn sign(&self, key: &DeviceKey, algorithm: Algorithm, data: Data<'_>) -> impl Pending<Vec<u8>>;

    /// `key` is symmetric.
    fn encrypt(&self, key: &DeviceKey, plaintext: &[u8], data: &[u8]) -> impl Pending<Vec<u8>>;

    /// For an RSA key, the padding is OAEP with SHA-256 and `data` is empty.
    fn decrypt(
        &self,
        key: &DeviceKey,
        ciphertext: &[u8],
        data: &[u8],
    ) -> impl Pending<Option<Plaintext>>;
}

/// A call to a [`Service`].
pub(crate) trait Pending<T>: Future<Output = Outcome<T>> + Send {}

impl<T, F: Future<Output = Outcome<T>> + Send> Pending<T> for F {}

pub(crate) type Outcome<T> = Result<T, Failure>;

/// A [`Fault`]. A provider's error converts to `Unavailable`.
pub(crate) struct Failure(Fault);

/// A key, and what its service allows it to do.
#[derive(Clone)]
pub(crate) struct Found {
    pub(crate) key: DeviceKey,
    pub(crate) signs: bool,
    pub(crate) decrypts: bool,
}

struct Remote<S> {
    service: S,
    /// The result of the last lookup, which saves one before each operation.
    last_found: Mutex<Option<Found>>,
}

impl<S: Service> Remote<S> {
    fn device(service: S) -> Arc<dyn Device> {
        Arc::new(Self { service, last_found: Mutex::default() })
    }

    fn look_up<'a>(&'a self, version: &'a str) -> Call<'a, Option<Found>> {
        call(async move {
            let found = self.service.find(version).await?;
            self.last_found.lock().unwrap_or_else(PoisonError::into_inner).clone_from(&found);
            Ok(found)
        })
    }

    async fn found(&self, key: &DeviceKey) -> Outcome<Found> {
        let last = self.last_found.lock().unwrap_or_else(PoisonError::into_inner).clone();
        if let Some(found) = last.filter(|found| found.key == *key) {
            return Ok(found);
        }
        match self.look_up(&key.version).await.map_err(Fault::of_pinned_key)? {
            Some(found) if found.key.public_key == key.public_key => Ok(found),
            Some(_) => Err(Fault::Swapped.into()),
            None => Err(unavailable("the service does not have the key")),
        }
    }

    /// Also guards encryption: nothing could decrypt the ciphertext of an RSA key that only signs.
    async fn require_decryption(&self, key: &DeviceKey) -> Outcome<()> {
        match self.found(key).await?.decrypts {
            true => Ok(()),
            false => Err(unsupported("the service does not allow this key to decrypt")),
        }
    }
}

impl<S: Service> Device for Remote<S> {
    fn find<'a>(&'a self, version: &'a str) -> Call<'a, Option<DeviceKey>> {
        self.look_up(version).map_ok(|found| found.map(|found| found.key)).boxed()
    }

    fn generate(&self) -> Call<'_, DeviceKey> {
        call(async move {
            let key = self.service.generate().await?.map(|found| found.key);
            key.ok_or_else(|| unavailable("the service does not list the generated key yet"))
        })
    }

    fn sign<'a>(
        &'a self,
        key: &'a DeviceKey,
        algorithm: Algorithm,
        data: Data<'a>,
    ) -> Call<'a, Vec<u8>> {
        call(async move {
            if !self.found(key).await?.signs {
                return Err(unsupported("the service does not allow this key to sign"));
            }
            self.service.sign(key, algorithm, data).await
        })
    }

    fn encrypt<'a>(
        &'a self,
        key: &'a DeviceKey,
        plaintext: &'a [u8],
        associated_data: &'a [u8],
    ) -> Call<'a, Vec<u8>> {
        call(async move {
            if plaintext.is_empty() && !S::ENCRYPTS_EMPTY {
                return Err(unsupported("the service cannot encrypt an empty plaintext"));
            }
            self.require_decryption(key).await?;
            match &key.public_key {
                Some(public_key) => Ok(rsa_oaep_encrypt(public_key, Hash::Sha256, plaintext)?),
                None => self.service.encrypt(key, plaintext, associated_data).await,
            }
        })
    }

    fn decrypt<'a>(
        &'a self,
        key: &'a DeviceKey,
        ciphertext: &'a [u8],
        associated_data: &'a [u8],
    ) -> Call<'a, Option<Plaintext>> {
        call(async move {
            self.require_decryption(key).await?;
            let rsa = key.public_key.as_ref().and_then(PublicKey::key_type);
            let modulus_bytes = rsa.map(|rsa| rsa.bits().div_ceil(8) as usize);
            if ciphertext.is_empty() || modulus_bytes.is_some_and(|it| it != ciphertext.len()) {
                return Ok(None);
            }
            self.service.decrypt(key, ciphertext, associated_data).await
        })
    }
}

impl From<Fault> for Failure {
    fn from(fault: Fault) -> Self {
        Self(fault)
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        unavailable(error.message)
    }
}

pub(crate) fn unavailable(cause: impl Into<String>) -> Failure {
    Failure(Fault::Unavailable(cause.into()))
}

pub(crate) fn unsupported(cause: impl Into<String>) -> Failure {
    Failure(Fault::Unsupported(cause.into()))
}

/// The error for a `field` that contradicts the existing key, which is `actual`.
pub(crate) fn mismatch(field: &str, actual: &str) -> Failure {
    unsupported(format!("'{field}' does not match the existing key, which is {actual}"))
}

/// A constant of the provider's API, such as a key's state. It is safe in a message and in a URL.
pub(crate) fn identifier<'a>(object: &'a Value, field: &str) -> Result<&'a str, Error> {
    let identifier = Some(text(object, field)?).filter(|identifier| is_identifier(identifier));
    identifier.ok_or_else(|| Error::other(format!("'{field}' in the response is malformed")))
}

pub(crate) fn is_identifier(text: &str) -> bool {
    (1..=IDENTIFIER_BYTES_MAX).contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
}

/// Parses a `SubjectPublicKeyInfo` in PEM.
pub(crate) fn public_key_from_pem(text: &str) -> Outcome<PublicKey> {
    let block = pem::blocks(text).ok().and_then(|blocks| blocks.into_iter().next());
    PublicKey::from_der(&block.ok_or_else(bad_public_key)?.der).map_err(|_| bad_public_key())
}

pub(crate) fn bad_public_key() -> Failure {
    unavailable("the public key in the response is malformed")
}

/// The size of a digest in bits, which is part of the providers' names for algorithms.
pub(crate) fn digest_bits(hash: Hash) -> usize {
    hash.digest_bytes() * 8
}

fn call<'a, T>(work: impl Pending<T> + 'a) -> Call<'a, T> {
    work.map_err(|Failure(fault)| fault).boxed()
}

/// How long each step of a generation waits for the new key.
pub(crate) const GENERATION_WAIT_MAX: Duration = Duration::from_secs(20);
const IDENTIFIER_BYTES_MAX: usize = 64;
