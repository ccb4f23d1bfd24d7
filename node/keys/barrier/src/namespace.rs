//! The keys of a namespace below the root.
//!
//! ```text
//! S: 32 random bytes, which the layer above keeps in a row of the parent namespace
//!
//! data key of a term  = HKDF(data key of the cluster ‖ S, "conclave v1 namespace data", namespace)
//! key of names        = HKDF(name secret of the cluster ‖ S, "conclave v1 names", …), see `names`
//! ```
//!
//! So whatever rotates the cluster's keys rotates those of every namespace, and nothing of a namespace
//! opens without its secret: who deletes the row that holds it has deleted the namespace.

use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError, RwLock};

use conclave_memory::SecretKey;

use crate::derive::derive_key;
use crate::keyring::DataKey;
use crate::names::NameKey;
use crate::path::{MountId, NamespaceId};

/// Keys of one kind that are kept derived; each takes a locked page.
const KEYS_MAX: usize = 64;

/// What a transaction needs to be in a namespace.
pub struct NamespaceKeys {
    id: NamespaceId,
    secret: SecretKey<32>,
    data: Derived<u32, DataKey>,
    names: Derived<(u8, MountId), NameKey>,
}

impl NamespaceKeys {
    /// Bytes of a namespace's secret.
    pub const SECRET_BYTES: usize = 32;

    /// Of the namespace with this id. **Each namespace has a random secret of its own.**
    #[must_use]
    pub fn new(id: NamespaceId, secret: &[u8; Self::SECRET_BYTES]) -> Self {
        let secret = SecretKey::fill_with(|key| key.copy_from_slice(secret));
        Self { id, secret, data: Derived::default(), names: Derived::default() }
    }

    /// The namespace.
    pub fn id(&self) -> NamespaceId {
        self.id
    }

    /// The key in the place of the cluster's data key of this term.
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

    /// The key of a mount's names, of this generation.
    pub(crate) fn name_key(
        &self,
        keyring: u64,
        (id, cluster_secret): (u8, &SecretKey<32>),
        cluster_id: &[u8; 16],
        mount: MountId,
    ) -> Arc<NameKey> {
        self.names.get(keyring, (id, mount), || {
            NameKey::derive(&self.joined(cluster_secret), id, cluster_id, self.id, mount)
        })
    }

    /// Both are needed for whatever is derived of it.
    fn joined(&self, cluster: &SecretKey<32>) -> SecretKey<64> {
        SecretKey::fill_with(|both| {
            both[..32].copy_from_slice(cluster.expose());
            both[32..].copy_from_slice(self.secret.expose());
        })
    }
}

/// The namespace that keys stand for; without any, the root.
pub(crate) fn id_of(home: Option<&NamespaceKeys>) -> NamespaceId {
    home.map_or(NamespaceId::ROOT, NamespaceKeys::id)
}

/// Keys that were derived under one revision of the keyring.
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
        // Deriving again costs a few microseconds, so which ones go does not matter.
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
