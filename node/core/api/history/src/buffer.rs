//! The records that a node has not sent yet.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use conclave_barrier::NamespaceId;
use prost::Message;

use crate::record::{Access, Action, Actor, Credential, Entry, Packer, Part, Span};

/// The memory of all pending records. A namespace may use as much as it leaves free, so that it
/// cannot displace the others.
const BYTES_MAX: usize = 32 << 20;

/// The memory of a record beyond its encoded size.
const OVERHEAD_BYTES: usize = 320;

/// Identifies the requests that one entry counts. It is cheap to compute.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Key {
    pub(crate) token: u128,
    /// Of the response, to notice a new value without parsing it.
    pub(crate) checksum: u32,
    pub(crate) mount: u128,
    pub(crate) path: String,
    pub(crate) action: Action,
}

#[derive(Clone, Default)]
pub(crate) struct Buffer(Arc<Mutex<Pending>>);

#[derive(Default)]
struct Pending {
    namespaces: BTreeMap<NamespaceId, Records>,
    bytes: usize,
}

#[derive(Default)]
struct Records {
    entries: BTreeMap<Key, Box<(Actor, Entry)>>,
    credentials: Vec<Credential>,
    bytes: usize,
    /// The records that did not fit.
    dropped: Span,
}

impl Buffer {
    /// Counts an access. `describe` runs only for a new key, and without the lock.
    pub(crate) fn count(
        &self,
        namespace: NamespaceId,
        key: Key,
        now_ms: u64,
        describe: impl FnOnce(&Key) -> (Actor, Access),
    ) {
        if let Some(records) = self.lock().namespaces.get_mut(&namespace)
            && let Some(known) = records.entries.get_mut(&key)
        {
            known.1.span.merge(Span::at(now_ms));
            return;
        }
        let (actor, access) = describe(&key);
        let bytes = actor.encoded_len() + access.encoded_len() + key.path.len();
        let new = Box::new((actor, Entry { access, span: Span::default() }));
        if let Some(records) = self.lock().reserve(namespace, bytes, now_ms) {
            records.entries.entry(key).or_insert(new).1.span.merge(Span::at(now_ms));
        }
    }

    pub(crate) fn add(&self, namespace: NamespaceId, credential: Credential) {
        let (bytes, now_ms) = (credential.encoded_len(), credential.created_ms);
        if let Some(records) = self.lock().reserve(namespace, bytes, now_ms) {
            records.credentials.push(credential);
        }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.lock().bytes
    }

    /// Empties the buffer. It is synchronous, so that cancelling a flush cannot lose records.
    pub(crate) fn take(&self) -> Vec<Part> {
        let pending = std::mem::take(&mut *self.lock());
        let mut parts = Vec::new();
        for (namespace, records) in pending.namespaces {
            let (mut packer, mut span) = (Packer::default(), Span::default());
            for (actor, entry) in records.entries.into_values().map(|boxed| *boxed) {
                span.merge(entry.span);
                packer.entry(&actor, entry);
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
    /// Makes room for a record, or counts it as dropped.
    fn reserve(&mut self, id: NamespaceId, bytes: usize, now_ms: u64) -> Option<&mut Records> {
        let (records, bytes) = (self.namespaces.entry(id).or_default(), bytes + OVERHEAD_BYTES);
        if self.bytes + records.bytes + bytes > BYTES_MAX {
            records.dropped.merge(Span::at(now_ms));
            metrics::counter!("conclave_access_history_dropped_total").increment(1);
            return None;
        }
        self.bytes += bytes;
        records.bytes += bytes;
        Some(records)
    }
}
