//! The records that a node has not sent yet.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use conclave_barrier::NamespaceId;
use prost::Message;

use crate::record::{
    Access, Action, Actor, Credential, Entry, KEPT_CREDENTIALS_MIN, Packer, Part, Span,
};

/// The memory limit for all pending records. A namespace may use only as much as it leaves free, so
/// that it cannot displace the others.
const BYTES_MAX: usize = 32 << 20;

/// What each namespace with pending records adds to [`BYTES_MAX`], up to [`EXTRA_BYTES_MAX`]. The
/// records of a busy node then fit until [`NAMESPACE_INTERVAL`] has passed for each namespace.
const EXTRA_BYTES: usize = 12 << 10;
const EXTRA_BYTES_MAX: usize = 128 << 20;

/// The memory of a record beyond its encoded size.
const OVERHEAD_BYTES: usize = 320;

/// The pending size, about a hundred entries, from which batches are sent less often. A longer
/// interval merges more reads into each entry.
const BUSY_BYTES: usize = 64 << 10;

/// The minimum batch interval for each namespace with pending records. A batch writes to each of
/// its namespaces, so this bounds the write rate however many are active.
const NAMESPACE_INTERVAL: Duration = Duration::from_millis(3);

/// The maximum number of keys that are remembered to recognize repeats. Reaching it clears them.
const RECENT_MAX: usize = 4096;

/// Identifies the requests that one entry counts. It is cheap to compute.
#[derive(PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Key {
    pub(crate) token: u128,
    /// A checksum of the response, which detects a changed value without parsing it.
    pub(crate) checksum: u32,
    pub(crate) mount: u128,
    pub(crate) path: String,
    pub(crate) action: Action,
}

#[derive(Clone, Default)]
#[doc(hidden)]
pub struct Buffer(Arc<Mutex<Pending>>);

#[derive(Default)]
struct Pending {
    namespaces: BTreeMap<NamespaceId, Records>,
    bytes: usize,
    /// Whether some namespace has used half of the memory available to it.
    is_filling: bool,
    /// Whether any pending record is more than a repeat of a recent read or use.
    has_news: bool,
    /// The hashes of recent keys, which outlast their batch.
    recent: BTreeSet<u64>,
}

#[derive(Default)]
struct Records {
    /// The actors by token and mount. An entity has a different display name at each auth mount.
    actors: BTreeMap<(u128, u128), Actor>,
    entries: BTreeMap<Key, Box<Entry>>,
    credentials: Vec<Credential>,
    bytes: usize,
    /// The number and time range of the records that were dropped for lack of memory.
    dropped: Span,
}

impl Buffer {
    /// Counts an access in the pending entry for `key`. If there is none yet, `describe` builds it.
    /// That runs without the lock, because it may have to hash a secret's values. If the buffer is
    /// full, the access is counted as dropped.
    pub(crate) fn count(
        &self,
        namespace: NamespaceId,
        key: Key,
        now_ms: u64,
        actor: impl FnOnce() -> Actor,
        describe: impl FnOnce(&Key) -> Access,
    ) {
        if let Some(records) = self.lock().namespaces.get_mut(&namespace)
            && let Some(known) = records.entries.get_mut(&key)
        {
            known.span.merge(Span::at(now_ms));
            return;
        }
        let new = Box::new(Entry { access: describe(&key), span: Span::default() });
        let bytes = new.access.encoded_len() + key.path.len();
        let mut pending = self.lock();
        pending.note(&key);
        let id = (key.token, key.mount);
        let known = pending.namespaces.get(&namespace).and_then(|it| it.actors.get(&id));
        let actor = known.is_none().then(actor);
        let bytes = bytes + actor.as_ref().map_or(0, |it| it.encoded_len() + OVERHEAD_BYTES);
        if let Some(records) = pending.reserve(namespace, bytes, now_ms) {
            records.actors.extend(actor.map(|actor| (id, actor)));
            records.entries.entry(key).or_insert(new).span.merge(Span::at(now_ms));
        }
    }

    #[doc(hidden)]
    pub fn add(&self, namespace: NamespaceId, credential: Credential) {
        let (bytes, now_ms) = (credential.encoded_len(), credential.created_ms);
        let mut pending = self.lock();
        pending.has_news = true;
        if let Some(records) = pending.reserve(namespace, bytes, now_ms) {
            records.credentials.push(credential);
        }
    }

    /// Returns how long to wait between batches. Each batch costs a log entry, so the wait is
    /// longer on a busy node, or if the pending records only repeat recent ones. The wait is zero
    /// if the buffer is filling up.
    pub fn interval(&self) -> Duration {
        let pending = self.lock();
        let namespaces = u32::try_from(pending.namespaces.len()).unwrap_or(u32::MAX);
        match pending.bytes {
            _ if pending.is_filling => Duration::ZERO,
            ..BUSY_BYTES if pending.has_news || pending.bytes == 0 => Duration::from_secs(1),
            _ => Duration::from_secs(10).max(NAMESPACE_INTERVAL * namespaces),
        }
    }

    #[doc(hidden)]
    pub fn bytes(&self) -> usize {
        self.lock().bytes
    }

    /// Empties the buffer, and returns its records as the parts of a batch. It is synchronous, so
    /// that cancelling a flush cannot lose records.
    pub fn take(&self) -> Vec<Part> {
        let namespaces = self.lock().take();
        let mut parts = Vec::new();
        for (namespace, records) in namespaces {
            let (mut packer, mut span) = (Packer::default(), Span::default());
            for (key, entry) in records.entries {
                span.merge(entry.span);
                packer.entry(&records.actors[&(key.token, key.mount)], *entry);
            }
            if records.credentials.len() >= KEPT_CREDENTIALS_MIN {
                packer.close();
            }
            for credential in records.credentials {
                span.merge(Span::at(credential.created_ms));
                packer.credential(credential);
            }
            let part = |segment, span| Part { namespace: namespace.0.to_vec(), segment, span };
            parts.extend(packer.finish().into_iter().map(|segment| part(segment, span)));
            parts.extend((records.dropped.count > 0).then(|| part(Bytes::new(), records.dropped)));
        }
        parts
    }

    fn lock(&self) -> MutexGuard<'_, Pending> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Pending {
    fn take(&mut self) -> BTreeMap<NamespaceId, Records> {
        (self.bytes, self.is_filling, self.has_news) = (0, false, false);
        std::mem::take(&mut self.namespaces)
    }

    /// Sets `has_news`, which shortens the batch interval, unless `key` repeats a recent read or
    /// use. A busy buffer skips the check, because its interval does not depend on it.
    fn note(&mut self, key: &Key) {
        if self.bytes < BUSY_BYTES {
            if self.recent.len() >= RECENT_MAX {
                self.recent.clear();
            }
            let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(key);
            self.has_news |= key.action.is_change() || self.recent.insert(hash);
        }
    }

    /// Reserves memory for a record, and returns its namespace's records. If the record does not
    /// fit, counts it as dropped and returns `None`.
    fn reserve(&mut self, id: NamespaceId, bytes: usize, now_ms: u64) -> Option<&mut Records> {
        let limit = BYTES_MAX + (self.namespaces.len() * EXTRA_BYTES).min(EXTRA_BYTES_MAX);
        let (records, bytes) = (self.namespaces.entry(id).or_default(), bytes + OVERHEAD_BYTES);
        let needed = self.bytes + records.bytes + bytes;
        self.is_filling |= needed > limit / 2;
        if needed > limit {
            records.dropped.merge(Span::at(now_ms));
            metrics::counter!("conclave_access_history_dropped_total").increment(1);
            return None;
        }
        self.bytes += bytes;
        records.bytes += bytes;
        Some(records)
    }
}
