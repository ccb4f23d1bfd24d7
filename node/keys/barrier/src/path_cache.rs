//! A cache of encrypted paths.
//!
//! Encrypting a path costs more than looking up its row, and every request reads the same few
//! paths: the mount table, its token and its policies.

use std::hash::BuildHasher;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use bytes::Bytes;
use foldhash::quality::FixedState;

use crate::error::BarrierError;
use crate::path::NamespaceId;
use crate::path_key::PathKey;

/// The number of cache slots. With typical paths, a full cache takes about 3 MB.
const SLOTS: usize = 1 << 12;

/// Longer encrypted paths are not cached, because they are rarely hot.
const PATH_BYTES_MAX: usize = 512;

/// The segments of a stored row's key: the namespace ID, the mount ID and the encrypted names.
pub(crate) type EncryptedPath = Arc<[Bytes]>;

/// A direct-mapped cache from plaintext paths to encrypted paths.
pub(crate) struct PathCache {
    /// A path's hash selects its slot. A collision evicts the older entry.
    slots: Vec<Mutex<Option<Entry>>>,
}

struct Entry {
    /// The key that encrypted the path, compared by address. The weak reference lets the key be
    /// wiped, but keeps another key from being allocated at that address.
    key: Weak<PathKey>,
    names: Vec<String>,
    segments: EncryptedPath,
}

impl Default for PathCache {
    fn default() -> Self {
        Self { slots: (0..SLOTS).map(|_| Mutex::default()).collect() }
    }
}

impl PathCache {
    /// Encrypts the path `names` with `key`, or returns the cached result.
    pub(crate) fn encrypt(
        &self,
        key: &Arc<PathKey>,
        names: &[String],
    ) -> Result<EncryptedPath, BarrierError> {
        let slot = slot_of(key, names);
        if let Some(entry) = self.lock(slot).as_ref().filter(|entry| entry.matches(key, names)) {
            return Ok(Arc::clone(&entry.segments));
        }
        let segments: EncryptedPath = match names.split_last() {
            None => key.root().into(),
            // Recurse, because the parent directory of a new name is usually cached.
            Some((name, directory)) => {
                let directory = self.encrypt(key, directory)?;
                let encrypted = key.encrypt(&directory[key.root().len()..], name)?;
                directory.iter().cloned().chain([encrypted]).collect()
            }
        };
        if segments.iter().map(Bytes::len).sum::<usize>() <= PATH_BYTES_MAX {
            let (key, names) = (Arc::downgrade(key), names.to_vec());
            *self.lock(slot) = Some(Entry { key, names, segments: Arc::clone(&segments) });
        }
        Ok(segments)
    }

    /// Evicts every path of a namespace.
    pub(crate) fn forget_namespace(&self, id: NamespaceId) {
        for slot in 0..SLOTS {
            let mut entry = self.lock(slot);
            if entry.as_ref().is_some_and(|entry| *entry.segments[0] == id.0) {
                *entry = None;
            }
        }
    }

    /// Poisoning is harmless, because an entry is replaced in one assignment.
    fn lock(&self, slot: usize) -> MutexGuard<'_, Option<Entry>> {
        self.slots[slot].lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Entry {
    fn matches(&self, key: &Arc<PathKey>, names: &[String]) -> bool {
        std::ptr::eq(self.key.as_ptr(), Arc::as_ptr(key)) && self.names == names
    }
}

fn slot_of(key: &PathKey, names: &[String]) -> usize {
    FixedState::default().hash_one((key.id(), key.root(), names)) as usize % SLOTS
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::path::MountId;
    use crate::testing::{CLUSTER_ID, key32};

    fn key(secret: u8, namespace: u8) -> Arc<PathKey> {
        let (namespace, mount) = (NamespaceId([namespace; 16]), MountId([3; 16]));
        Arc::new(PathKey::derive(&key32(secret), 1, &CLUSTER_ID, namespace, mount))
    }

    fn names(path: &str) -> Vec<String> {
        path.split('/').filter(|name| !name.is_empty()).map(str::to_owned).collect()
    }

    #[test]
    fn a_cached_path_equals_a_freshly_encrypted_one() {
        let (cache, key) = (PathCache::default(), key(5, 0));
        let long = "n".repeat(PATH_BYTES_MAX);
        let deep = format!("a/{long}");
        for path in ["", "a", "a/b", "a/b/c", "b", "b/b", long.as_str(), deep.as_str()] {
            let names = names(path);
            let first = cache.encrypt(&key, &names).unwrap();
            assert_eq!(first, cache.encrypt(&key, &names).unwrap());
            assert_eq!(first, PathCache::default().encrypt(&key, &names).unwrap());
            let mut encrypted: Vec<Bytes> = Vec::new();
            for name in &names {
                encrypted.push(key.encrypt(&encrypted, name).unwrap());
            }
            assert_eq!((&first[..2], &first[2..]), (key.root(), &encrypted[..]), "{path}");
        }
    }

    /// Each key is allocated right after the previous one is dropped, and could reuse its address.
    #[test]
    fn keys_never_share_cache_entries() {
        let (cache, names) = (PathCache::default(), names("a/b"));
        let mut seen = Vec::new();
        for secret in 1..50 {
            let encrypted = cache.encrypt(&key(secret, 0), &names).unwrap();
            assert!(!seen.contains(&encrypted));
            seen.push(encrypted);
        }
    }

    #[test]
    fn forgetting_a_namespace_evicts_its_paths() {
        let (cache, names) = (PathCache::default(), names("a/b"));
        for namespace in [1, 2] {
            cache.encrypt(&key(5, namespace), &names).unwrap();
        }
        cache.forget_namespace(NamespaceId([1; 16]));
        let namespace = |slot| cache.lock(slot).as_ref().map(|entry| entry.segments[0][0]);
        assert!((0..SLOTS).filter_map(namespace).eq([2_u8; 3]), "the path and its two directories");
    }
}
