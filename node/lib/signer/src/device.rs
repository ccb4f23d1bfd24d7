//! What an HSM or a key service does with one key.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use conclave_base::Network;
use conclave_ports::Ports;
use conclave_x509::{Algorithm, Hash, PublicKey};
use futures::future::BoxFuture;
use zeroize::Zeroizing;

/// A pending call to a device. Dropping it abandons the call.
pub type Call<'a, T> = BoxFuture<'a, Result<T, Fault>>;

/// Decrypted data.
pub type Plaintext = Zeroizing<Vec<u8>>;

/// The kinds of devices that a node can use.
pub trait Devices: Send + Sync + 'static {
    /// Creates the client for a registered key, without contacting its device.
    ///
    /// # Errors
    /// A message that names a missing or invalid field.
    fn open(&self, settings: &DeviceSettings<'_>) -> Result<Arc<dyn Device>, String>;
}

/// A registered key's fields, and the services for its client. A tenant may have written the fields.
pub struct DeviceSettings<'a> {
    /// The type in the key's path, such as `pkcs11`.
    pub kind: &'a str,
    /// The key's name in the registry.
    pub name: &'a str,
    /// The fields of this type that are set. A flag is `true` or `false`.
    pub fields: &'a BTreeMap<String, String>,
    /// The ID of the key's namespace.
    pub namespace_id: [u8; 16],
    /// Its path, such as `sales/eu/`; empty for the root namespace.
    pub namespace_path: &'a str,
    /// Outbound connections, within that namespace's limits.
    pub network: Arc<dyn Network>,
    /// The clock, random source and task spawner.
    pub ports: Ports,
}

impl DeviceSettings<'_> {
    /// A field; empty if it is not set.
    pub fn get(&self, field: &str) -> &str {
        self.fields.get(field).map_or("", String::as_str)
    }
}

/// A client for the one key that its settings name. Its caller sets deadlines and checks its results.
pub trait Device: Send + Sync + 'static {
    /// Looks up a [version](DeviceKey::version) of the key, or the configured or newest one if `version`
    /// is empty. Returns `None` if it does not exist.
    ///
    /// Each node also calls this once a minute, so it is the place to renew a credential.
    fn find<'a>(&'a self, version: &'a str) -> Call<'a, Option<DeviceKey>>;

    /// Creates the key, so that it cannot be exported. It is called only after [`Self::find`] has
    /// returned `None`.
    fn generate(&self) -> Call<'_, DeviceKey>;

    /// Signs. An ECDSA signature is in DER, and a PSS salt is as long as the digest. The caller has
    /// checked that the algorithm fits the key, and the digest the algorithm.
    fn sign<'a>(
        &'a self,
        key: &'a DeviceKey,
        algorithm: Algorithm,
        data: Data<'a>,
    ) -> Call<'a, Vec<u8>>;

    /// Encrypts with a symmetric or RSA key. It must authenticate `associated_data`, or refuse any.
    fn encrypt<'a>(
        &'a self,
        key: &'a DeviceKey,
        plaintext: &'a [u8],
        associated_data: &'a [u8],
    ) -> Call<'a, Vec<u8>>;

    /// Reverses [`Self::encrypt`]. Returns `None` for every invalid ciphertext, which leaves no oracle.
    fn decrypt<'a>(
        &'a self,
        key: &'a DeviceKey,
        ciphertext: &'a [u8],
        associated_data: &'a [u8],
    ) -> Call<'a, Option<Plaintext>>;
}

/// A key as its device describes it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DeviceKey {
    /// `None` for a symmetric key.
    pub public_key: Option<PublicKey>,
    /// The version, if the device has several under one name. It keeps a rotation there from
    /// changing the key here.
    pub version: String,
    /// Set if the device ties the key to one signature algorithm.
    pub only_algorithm: Option<Algorithm>,
}

/// What is signed.
#[derive(Debug, Clone, Copy)]
pub enum Data<'a> {
    /// The message itself.
    Message(&'a [u8]),
    /// The message's digest under the algorithm's hash function. Ed25519 never gets one.
    Digest(&'a [u8]),
}

impl<'a> Data<'a> {
    /// The message's digest.
    pub fn digest(self, hash: Hash) -> Cow<'a, [u8]> {
        match self {
            Self::Message(message) => hash.digest(message).into(),
            Self::Digest(digest) => digest.into(),
        }
    }

    /// What a device that does no hashing signs: the digest, or for Ed25519 the message.
    pub fn input(self, algorithm: Algorithm) -> Cow<'a, [u8]> {
        match (algorithm.hash(), self) {
            (Some(hash), _) => self.digest(hash),
            (None, Self::Message(bytes) | Self::Digest(bytes)) => bytes.into(),
        }
    }
}

/// Why a call failed. The text names the cause, and holds no secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Fault {
    /// The key cannot be used now: the device is unavailable, denies access, responds with nonsense, or has
    /// lost or disabled the key.
    Unavailable(String),
    /// The device works, but cannot do what this request asks of the key.
    Unsupported(String),
    /// The token has rejected the PIN. Further attempts would lock it.
    WrongPin,
    /// The device has another key than the pinned one.
    Swapped,
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unavailable(cause) | Self::Unsupported(cause) => f.write_str(cause),
            Self::WrongPin => f.write_str("the token rejected the PIN; write the correct 'pin'"),
            Self::Swapped => f.write_str("the key on the device is not the one that was pinned"),
        }
    }
}

impl Fault {
    /// Converts the fault of a search for a key that worked when it was pinned. If the key is
    /// unsuitable now, the device has changed, which is no fault of the request.
    #[must_use]
    pub fn of_pinned_key(self) -> Self {
        match self {
            Self::Unsupported(cause) => {
                Self::Unavailable(format!("the key was replaced or changed on the device: {cause}"))
            }
            other => other,
        }
    }
}
