//! The keys of a child namespace.
//!
//! ```text
//! S = 32 random bytes, which the caller stores in a row of the parent namespace
//!
//! data key = HKDF(cluster's data key ‖ S, "conclave v1 namespace data", namespace)
//! path key = HKDF(path secret ‖ S, "conclave v1 names", id · namespace · mount)
//! ```
//!
//! A *data key* encrypts values, and a *path key* encrypts one mount's names. Both derive from the
//! cluster's keyring. Rotating the cluster's keys therefore rotates those of every namespace.
//! Nothing in a namespace can be decrypted without `S`, so deleting that row erases the namespace
//! cryptographically.

use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError, RwLock};

use conclave_memory::SecretKey;

use crate::derive::derive_key;
use crate::keyring::DataKey;
use crate::path::{MountId, NamespaceId};
use crate::path_key::PathKey;

/// The most derived keys of each kind to cache per namespace. Each takes a locked page.
const KEYS_MAX: usize = 64;

/// A namespace's secret and the keys derived from it. Pass it to
/// [`Transaction::enter`](crate::Transaction::enter).
pub struct NamespaceKeys {
    id: NamespaceId,
    secret: SecretKey<32>,
    data: Derived<u32, DataKey>,
    names: Derived<(u8, MountId), PathKey>,
}

impl NamespaceKeys {
    /// The length of a namespace's secret.
    pub const SECRET_BYTES: usize = 32;

    /// The keys of namespace `id`. **`secret` must be random and unique to the namespace.**
    #[must_use]
    pub fn new(id: NamespaceId, secret: &[u8; Self::SECRET_BYTES]) -> Self {
        let secret = SecretKey::fill_with(|key| key.copy_from_slice(secret));
        Self { id, secret, data: Derived::default(), names: Derived::default() }
    }

    /// The namespace ID.
    pub fn id(&self) -> NamespaceId {
        self.id
    }

    /// `K = HKDF(cluster key ‖ namespace secret, "conclave v1 namespace data", namespace)`.
    pub(crate) fn data_key(
        &self,
        keyring: u64,
        (term, cluster_key): (u32, &SecretKey<32>),
        cluster_id: &[u8; 16],
    ) -> Arc<DataKey> {
        self.data.get(keyring, term, || {
            let both = self.joined(cluster_key);
            let label = "conclave v1 namespace data";
            DataKey::new(&derive_key(&both, cluster_id, label, &[&self.id.0]))
        })
    }

    /// `K = HKDF(path secret ‖ namespace secret, "conclave v1 names", id · namespace · mount)`.
    pub(crate) fn path_key(
        &self,
        keyring: u64,
        (id, cluster_secret): (u8, &SecretKey<32>),
        cluster_id: &[u8; 16],
        mount: MountId,
    ) -> Arc<PathKey> {
        self.names.get(keyring, (id, mount), || {
            PathKey::derive(&self.joined(cluster_secret), id, cluster_id, self.id, mount)
        })
    }

    /// `cluster ‖ namespace secret`, so that a derived key depends on both.
    fn joined(&self, cluster: &SecretKey<32>) -> SecretKey<64> {
        SecretKey::fill_with(|both| {
            both[..32].copy_from_slice(cluster.expose());
            both[32..].copy_from_slice(self.secret.expose());
        })
    }
}

/// The ID of the namespace that has these keys. `None` means the root namespace.
pub(crate) fn id_of(namespace_keys: Option<&NamespaceKeys>) -> NamespaceId {
    namespace_keys.map_or(NamespaceId::ROOT, NamespaceKeys::id)
}

/// A cache of derived keys that is valid for one revision of the keyring.
struct Derived<N, K>(RwLock<(u64, BTreeMap<N, Arc<K>>)>);

impl<N, K> Default for Derived<N, K> {
    fn default() -> Self {
        Self(RwLock::new((0, BTreeMap::new())))
    }
}

impl<N: Ord, K> Derived<N, K> {
    fn get(&self, keyring: u64, name: N, derive: impl FnOnce() -> K) -> Arc<K> {
        let held = self.0.read().unwrap_or_else(PoisonError::into_inner);
        if let Some(key) = held.1.get(&name).filter(|_| held.0 == keyring) {
            return Arc::clone(key);
        }
        drop(held);
        let key = Arc::new(derive());
        let mut held = self.0.write().unwrap_or_else(PoisonError::into_inner);
        // Clear the whole cache: deriving a key again takes only a few microseconds.
        if held.0 < keyring || held.1.len() >= KEYS_MAX {
            *held = (keyring, BTreeMap::new());
        }
        if held.0 == keyring {
            held.1.insert(name, Arc::clone(&key));
        }
        key
    }
}

#[cfg(test)]
mod tests;
