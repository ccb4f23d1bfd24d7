//! A cache of values that engines derive from rows: parsed keys, connection pools, key sets.

use std::any::{Any, TypeId};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use crate::Context;
use crate::context::Backend;

/// The estimated memory that the cache may hold.
const BYTES_MAX: usize = 32 << 20;

/// An unused value is dropped after this time.
const IDLE_MAX: Duration = Duration::from_secs(600);

/// Identifies a mount in the whole cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct MountKey {
    /// The namespace's id.
    pub namespace: [u8; 16],
    /// The mount's id.
    pub mount: [u8; 16],
}

impl Context<'_> {
    /// Identifies the mount and its namespace. It is all zeros in a storage-only context.
    pub fn mount_key(&self) -> MountKey {
        let Backend::Node(host, _) = &self.backend else { return MountKey::default() };
        host.mount_key()
    }

    /// The path of the mount's namespace, such as `sales/eu/`; empty for the root namespace. It may
    /// be stale, so it must not be used for access control.
    pub fn namespace_path(&self) -> String {
        let Backend::Node(host, _) = &self.backend else { return String::new() };
        host.namespace_path()
    }
}

/// The version of the row that a value was built from: the cluster's epoch, which rises with each
/// restore, and the row's revision.
pub(crate) type Version = (u64, u64);

/// One node's cache. A value is returned only for the row version it was built from, so it is never
/// stale and needs no invalidation.
#[derive(Default)]
pub struct RowCache {
    state: RwLock<State>,
    /// The time of the last [`RowCache::trim`], in seconds.
    now: AtomicU64,
}

#[derive(Default)]
struct State {
    slots: BTreeMap<(MountKey, TypeId), BTreeMap<String, Slot>>,
    bytes: usize,
}

struct Slot {
    version: Version,
    value: Arc<dyn Any + Send + Sync>,
    bytes: usize,
    used: AtomicU64,
}

impl RowCache {
    /// Drops idle values, and all values of mounts for which `is_mounted` is false. `now` is
    /// monotonic; a second call in the same second does nothing.
    pub fn trim(&self, now: Duration, mut is_mounted: impl FnMut(MountKey) -> bool) {
        if self.now.swap(now.as_secs(), Relaxed) == now.as_secs() {
            return;
        }
        let oldest = now.saturating_sub(IDLE_MAX).as_secs();
        let mut state = self.state.write().unwrap_or_else(PoisonError::into_inner);
        state.slots.retain(|(mount, _), slots| !slots.is_empty() && is_mounted(*mount));
        state.retain(|slot| slot.used.load(Relaxed) >= oldest);
    }

    pub(crate) fn get<T: Any + Send + Sync>(
        &self,
        mount: MountKey,
        path: &str,
        version: Version,
    ) -> Option<Arc<T>> {
        let state = self.state.read().unwrap_or_else(PoisonError::into_inner);
        let slot = state.slots.get(&(mount, TypeId::of::<T>()))?.get(path)?;
        slot.used.store(self.now.load(Relaxed), Relaxed);
        (slot.version == version).then(|| slot.value.clone().downcast().ok())?
    }

    /// Returns the cached value. If two requests built one at once, both get the first, so that a
    /// row has one connection pool.
    pub(crate) fn insert<T: Any + Send + Sync>(
        &self,
        mount: MountKey,
        path: &str,
        version: Version,
        row_bytes: usize,
        value: Arc<T>,
    ) -> Arc<T> {
        // A parsed value is larger than its row, and has a fixed overhead.
        let bytes = 2 * row_bytes + 2048;
        let mut state = self.state.write().unwrap_or_else(PoisonError::into_inner);
        if state.bytes + bytes > BYTES_MAX {
            state.evict_older_half();
        }
        let slots = state.slots.entry((mount, TypeId::of::<T>())).or_default();
        match slots.get(path) {
            Some(slot) if slot.version == version => slot.value.clone().downcast().unwrap_or(value),
            Some(slot) if slot.version > version => value,
            _ => {
                let used = AtomicU64::new(self.now.load(Relaxed));
                let slot = Slot { version, value: value.clone(), bytes, used };
                let freed = slots.insert(path.to_owned(), slot).map_or(0, |old| old.bytes);
                state.bytes = state.bytes + bytes - freed;
                value
            }
        }
    }
}

impl State {
    fn all(&self) -> impl Iterator<Item = &Slot> {
        self.slots.values().flat_map(BTreeMap::values)
    }

    fn evict_older_half(&mut self) {
        let mut times: Vec<u64> = self.all().map(|slot| slot.used.load(Relaxed)).collect();
        times.sort_unstable();
        let median = times.get(times.len() / 2).copied().unwrap_or(0);
        self.retain(|slot| slot.used.load(Relaxed) > median);
    }

    fn retain(&mut self, keep: impl Fn(&Slot) -> bool) {
        self.slots.values_mut().for_each(|slots| slots.retain(|_, slot| keep(slot)));
        self.bytes = self.all().map(|slot| slot.bytes).sum();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MOUNT: MountKey = MountKey { namespace: [0; 16], mount: [1; 16] };

    #[test]
    fn a_value_is_returned_for_its_own_mount_and_version_only() {
        let cache = RowCache::default();
        cache.insert(MOUNT, "k", (1, 5), 0, Arc::new(5_u8));
        assert_eq!(*cache.insert(MOUNT, "k", (1, 5), 0, Arc::new(6_u8)), 5, "the first one wins");
        assert_eq!(*cache.insert(MOUNT, "k", (1, 4), 0, Arc::new(4_u8)), 4);
        assert_eq!(cache.get::<u8>(MOUNT, "k", (1, 5)).as_deref(), Some(&5));
        assert_eq!(cache.get::<u8>(MOUNT, "k", (1, 6)), None);
        assert_eq!(cache.get::<u8>(MOUNT, "k", (2, 5)), None, "a restore starts a new epoch");
        assert_eq!(cache.get::<u8>(MountKey::default(), "k", (1, 5)), None);
    }

    #[test]
    fn values_are_dropped_when_idle_unmounted_or_over_the_limit() {
        let (cache, value) = (RowCache::default(), Arc::new(()));
        let insert =
            |path: &str, bytes| drop(cache.insert(MOUNT, path, (1, 1), bytes, value.clone()));
        let cached = || Arc::strong_count(&value) - 1;
        insert("k", 0);
        cache.trim(IDLE_MAX, |_| true);
        assert_eq!(cached(), 1);
        cache.trim(IDLE_MAX * 2, |_| true);
        assert_eq!(cached(), 0);
        (0..100).for_each(|index| insert(&index.to_string(), 1 << 20));
        assert!((1..=16).contains(&cached()), "{}", cached());
        cache.trim(IDLE_MAX * 2 + Duration::from_secs(1), |_| false);
        assert_eq!(cached(), 0);
    }
}
