//! The interface to a KMS, an HSM or another cluster's transit engine.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use futures::future::BoxFuture;
use subtle::ConstantTimeEq as _;
use zeroize::Zeroizing;

/// An external service that encrypts 32-byte keys. An error is a message for the operator, and
/// contains no secret.
pub trait KeyService: Send + Sync + 'static {
    /// Encrypts with the current version of the configured key.
    fn encrypt<'a>(&'a self, key: &'a [u8; 32]) -> BoxFuture<'a, Result<Ciphertext, String>>;

    /// Returns `None` if the service rejects the ciphertext, whatever is wrong with it.
    /// **Both of its fields are untrusted.**
    fn decrypt<'a>(
        &'a self,
        ciphertext: &'a Ciphertext,
    ) -> BoxFuture<'a, Result<Option<Plaintext>, String>>;

    /// Like [`decrypt`](Self::decrypt), for what the same seal of Vault or OpenBao encrypted. The
    /// key ID is theirs, and a nonce precedes the ciphertext.
    fn decrypt_foreign<'a>(
        &'a self,
        ciphertext: &'a Ciphertext,
    ) -> BoxFuture<'a, Result<Option<Plaintext>, String>> {
        self.decrypt(ciphertext)
    }

    /// Renews the credentials. Returns the time until the next renewal, if one is needed.
    fn renew(&self) -> BoxFuture<'_, Result<Option<Duration>, String>> {
        Box::pin(async { Ok(None) })
    }
}

/// A key that a [`KeyService`] decrypted.
pub type Plaintext = Zeroizing<Vec<u8>>;

/// A key that a [`KeyService`] encrypted. It is stored in the seal record.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Ciphertext {
    /// Identifies the service's key and its version, identically on all nodes. When it changes, the
    /// root key is rewrapped.
    #[prost(string, tag = "1")]
    pub key_id: String,
    /// The ciphertext, in the service's own format.
    #[prost(bytes = "vec", tag = "2")]
    pub bytes: Vec<u8>,
}

/// The content of a key service's `seal` block.
#[derive(Clone)]
pub struct KeyServiceConfig {
    kind: &'static str,
    settings: BTreeMap<&'static str, Zeroizing<String>>,
}

impl KeyServiceConfig {
    /// An empty block with the label `kind`.
    pub fn new(kind: &'static str) -> Self {
        Self { kind, settings: BTreeMap::new() }
    }

    /// The seal type, such as `awskms`.
    pub fn kind(&self) -> &'static str {
        self.kind
    }

    /// Adds or replaces a setting. A boolean is `true` or `false`.
    pub fn set(&mut self, key: &'static str, value: String) {
        self.settings.insert(key, value.into());
    }

    /// A setting; empty if it is not set.
    pub fn get(&self, key: &str) -> &str {
        self.settings.get(key).map_or("", |value| value)
    }
}

impl PartialEq for KeyServiceConfig {
    fn eq(&self, other: &Self) -> bool {
        let mut values = self.settings.values().zip(other.settings.values());
        self.kind == other.kind
            && self.settings.keys().eq(other.settings.keys())
            && values.all(|(one, other)| one.as_bytes().ct_eq(other.as_bytes()).into())
    }
}

impl Eq for KeyServiceConfig {}

/// Omits the values, which include credentials.
impl fmt::Debug for KeyServiceConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple(self.kind).field(&self.settings.keys()).finish()
    }
}
