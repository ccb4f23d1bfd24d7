//! The *logical key* of each type of record, in the state's single ordered key space. The storage
//! engine's keys add a prefix.
//!
//! ```text
//! 0x01 ‖ directory id (16) ‖ 0x01 ‖ name        row
//! 0x01 ‖ directory id (16) ‖ 0x02 ‖ name        subdirectory
//! 0x01 ‖ directory id (16) ‖ 0x03 ‖ name        flat row, which its directory does not count
//! 0x02                                          the root directory
//! 0x03 ‖ session (16)                           session
//! 0x04 ‖ session (16) ‖ sequence (8)            a request's stored result
//! 0x05 ‖ expiry in ms (8) ‖ session (16)        session expiry index
//! 0x06 ‖ owner                                  an owner's session count
//! 0x07                                          the cluster's epochs
//! 0x08                                          the bounds of the change history
//! 0x08 ‖ sequence (8)                           an event of the change history
//! ```
//!
//! The directory ID is the first half of `SHA-256("conclave/directory/1" ‖ len32(segment) ‖ segment
//! ‖ …)` over the directory's path. A directory's children are thus contiguous, and a key's length
//! does not depend on its depth. Integers are big-endian.
//!
//! A *session* stores a client's request results, so that a retry is not executed twice; its
//! *owner* identifies the client. An *epoch* begins with each restore and quorum recovery. The
//! *change history* holds recent events for clients that watch for changes.

use std::cell::RefCell;
use std::ops::Range;

use bytes::Bytes;
use ring::digest;

use crate::v1::{Key, Write};

/// Identifies a directory by its path.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct DirectoryId([u8; DIRECTORY_ID_BYTES]);

impl DirectoryId {
    /// Derives the id of a path; the root's path is empty.
    pub(crate) fn derive(segments: &[Bytes]) -> Self {
        ID_CACHE.with_borrow_mut(|cache| cache.get(segments))
    }

    fn hash(path: &[u8]) -> Self {
        let mut context = digest::Context::new(&digest::SHA256);
        context.update(DIRECTORY_LABEL);
        context.update(path);
        let mut id = [0; DIRECTORY_ID_BYTES];
        id.copy_from_slice(&context.finish().as_ref()[..DIRECTORY_ID_BYTES]);
        Self(id)
    }

    /// The keys of one kind of child, in name order.
    pub(crate) fn children(self, kind: ChildKind) -> Range<Bytes> {
        let first = self.child(kind, b"");
        let mut end = first.to_vec();
        *end.last_mut().expect("a kind byte ends the prefix") += 1;
        first..Bytes::from(end)
    }

    pub(crate) fn child(self, kind: ChildKind, name: &[u8]) -> Bytes {
        let mut key = Vec::with_capacity(CHILD_PREFIX_BYTES + name.len());
        key.push(SPACE_TREE);
        key.extend_from_slice(&self.0);
        key.push(kind as u8);
        key.extend_from_slice(name);
        Bytes::from(key)
    }
}

/// `len32(segment) ‖ segment ‖ …`
fn encode_path(segments: &[Bytes]) -> Vec<u8> {
    let bytes = segments.iter().map(|segment| 4 + segment.len()).sum();
    let mut path = Vec::with_capacity(bytes);
    for segment in segments {
        path.extend_from_slice(&(segment.len() as u32).to_be_bytes());
        path.extend_from_slice(segment);
    }
    path
}

/// Whether `path` equals [`encode_path`] of `segments`. It does not allocate.
fn encodes(path: &[u8], segments: &[Bytes]) -> bool {
    let rest = segments.iter().try_fold(path, |rest, segment| {
        rest.strip_prefix(&(segment.len() as u32).to_be_bytes())?.strip_prefix(&**segment)
    });
    rest.is_some_and(<[u8]>::is_empty)
}

thread_local! {
    static ID_CACHE: RefCell<IdCache> = const { RefCell::new(IdCache(Vec::new())) };
}

/// A per-thread cache of directory IDs. Requests use the same few directories, and hashing their
/// paths each time would cost more than finding the rows.
struct IdCache(Vec<Option<(Vec<u8>, DirectoryId)>>);

impl IdCache {
    fn get(&mut self, segments: &[Bytes]) -> DirectoryId {
        self.0.resize(ID_CACHE_SLOTS, None);
        // The latest lookup replaces the slot's occupant.
        let slot = &mut self.0[Self::slot_of(segments)];
        if let Some((known, id)) = slot
            && encodes(known, segments)
        {
            return *id;
        }
        let path = encode_path(segments);
        let id = DirectoryId::hash(&path);
        if path.len() <= CACHED_PATH_BYTES_MAX {
            *slot = Some((path, id));
        }
        id
    }

    /// Encrypted names look random, but the IDs of the root namespace and of built-in mounts all end
    /// in zeros. A multiplication spreads the depth and the last name's final bytes over the slots.
    fn slot_of(segments: &[Bytes]) -> usize {
        let end = segments.last().and_then(|name| name.last_chunk());
        let [high, low] =
            [64, 0].map(|bits| (end.map_or(0, |end| u128::from_be_bytes(*end)) >> bits) as u64);
        let mixed = (high ^ low ^ segments.len() as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        (mixed >> (u64::BITS - ID_CACHE_SLOTS.ilog2())) as usize
    }
}

/// The type of a directory's child.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub(crate) enum ChildKind {
    Row = 0x01,
    Directory = 0x02,
    Flat = 0x03,
}

/// The name in a key made by [`DirectoryId::child`].
pub(crate) fn child_name(key: &Bytes) -> Bytes {
    key.slice(CHILD_PREFIX_BYTES.min(key.len())..)
}

/// A row's logical key. `None` if the path is empty.
pub(crate) fn row(key: &Key) -> Option<Bytes> {
    row_at(&key.segments, key.flat)
}

/// Like [`row`], from a key's fields.
pub(crate) fn row_at(segments: &[Bytes], flat: bool) -> Option<Bytes> {
    let (name, directory) = segments.split_last()?;
    let kind = if flat { ChildKind::Flat } else { ChildKind::Row };
    Some(DirectoryId::derive(directory).child(kind, name))
}

/// Whether a write may affect one of the server's own (core) rows, such as tokens and policies.
/// Their second path segment, the mount ID, is all zeros. A path without a second segment is
/// conservatively included.
pub(crate) fn may_write_core(write: &Write) -> bool {
    let segment = write.key.as_ref().and_then(|key| key.segments.get(1));
    segment.is_none_or(|segment| segment.iter().all(|byte| *byte == 0))
}

/// The key of a directory's own record.
pub(crate) fn directory(segments: &[Bytes]) -> Bytes {
    match segments.split_last() {
        None => Bytes::from_static(&[SPACE_ROOT]),
        Some((name, parent)) => DirectoryId::derive(parent).child(ChildKind::Directory, name),
    }
}

/// Identifies a session. It is chosen at random when the session is opened.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct SessionId(pub(crate) [u8; SESSION_ID_BYTES]);

impl SessionId {
    /// `None` if `bytes` has the wrong length.
    pub(crate) fn parse(bytes: &[u8]) -> Option<Self> {
        bytes.try_into().ok().map(Self)
    }

    pub(crate) fn record(self) -> Bytes {
        join(SPACE_SESSION, &[&self.0])
    }

    pub(crate) fn request(self, sequence: u64) -> Bytes {
        join(SPACE_REQUEST, &[&self.0, &sequence.to_be_bytes()])
    }

    /// The keys of the stored results with sequence numbers in `from..below`, or in `from..`.
    pub(crate) fn requests(self, from: u64, below: Option<u64>) -> Range<Bytes> {
        let end = match below {
            Some(sequence) => self.request(sequence),
            // This bound sorts after every request key of the session.
            None => join(SPACE_REQUEST, &[&self.0, &[0xff; 9]]),
        };
        self.request(from)..end
    }

    pub(crate) fn expiry(self, expiry_ms: u64) -> Bytes {
        join(SPACE_EXPIRY, &[&expiry_ms.to_be_bytes(), &self.0])
    }
}

/// The expiry index up to and including a time.
pub(crate) fn expiries_until(time_ms: u64) -> Range<Bytes> {
    join(SPACE_EXPIRY, &[])..after_expiry(time_ms)
}

/// The expiry index strictly after a time.
pub(crate) fn expiries_after(time_ms: u64) -> Range<Bytes> {
    after_expiry(time_ms)..Bytes::from_static(&[SPACE_EXPIRY + 1])
}

/// A bound that sorts after every expiry key for `time_ms`.
fn after_expiry(time_ms: u64) -> Bytes {
    join(SPACE_EXPIRY, &[&time_ms.to_be_bytes(), &[0xff; SESSION_ID_BYTES + 1]])
}

/// Parses an expiry index key into its time and session.
pub(crate) fn parse_expiry(key: &[u8]) -> Option<(u64, SessionId)> {
    let (time, session) = key.strip_prefix(&[SPACE_EXPIRY])?.split_at_checked(8)?;
    Some((u64::from_be_bytes(time.try_into().ok()?), SessionId::parse(session)?))
}

/// The key of an owner's session count.
pub(crate) fn owner(owner: &[u8]) -> Bytes {
    join(SPACE_OWNER, &[owner])
}

/// The key of the cluster's epochs.
pub(crate) fn epoch() -> Bytes {
    Bytes::from_static(&[SPACE_EPOCH])
}

/// The key of the change history's bounds.
pub(crate) fn history() -> Bytes {
    Bytes::from_static(&[SPACE_HISTORY])
}

/// The key of an event of the change history.
pub(crate) fn event(sequence: u64) -> Bytes {
    join(SPACE_HISTORY, &[&sequence.to_be_bytes()])
}

/// Whether a key belongs to a row or directory. A restore keeps only those records.
pub(crate) fn is_tree_key(key: &[u8]) -> bool {
    matches!(key.first(), Some(&(SPACE_TREE | SPACE_ROOT)))
}

/// Maps a key to one of `slots` cache slots. Keys consist of hashes and ciphertext, so a CRC
/// spreads them well enough.
pub(crate) fn slot_of(key: &[u8], slots: usize) -> usize {
    crc32fast::hash(key) as usize % slots
}

/// Every logical key.
pub(crate) fn everything() -> Range<Bytes> {
    Bytes::from_static(&[SPACE_TREE])..Bytes::from_static(&[SPACE_HISTORY + 1])
}

/// Splits `range` into up to eight adjacent ranges with about equal shares of all directories.
pub(crate) fn split(range: &Range<Bytes>) -> Vec<Range<Bytes>> {
    let cuts = (1..8_u8).map(|eighth| join(SPACE_TREE, &[&[eighth << 5]]));
    let ends = cuts.filter(|cut| range.contains(cut)).chain([range.end.clone()]);
    let mut start = range.start.clone();
    ends.map(|end| std::mem::replace(&mut start, end.clone())..end).collect()
}

/// Whether a key has a valid layout. Imports, restores and conditions are checked with it.
pub(crate) fn is_well_formed(key: &[u8]) -> bool {
    let Some((space, rest)) = key.split_first() else { return false };
    match *space {
        SPACE_TREE => match rest.get(DIRECTORY_ID_BYTES) {
            Some(kind) => {
                (ChildKind::Row as u8..=ChildKind::Flat as u8).contains(kind)
                    && key.len() > CHILD_PREFIX_BYTES
                    && key.len() <= KEY_BYTES_MAX
            }
            None => false,
        },
        SPACE_ROOT | SPACE_EPOCH => rest.is_empty(),
        SPACE_HISTORY => matches!(rest.len(), 0 | 8),
        SPACE_SESSION => rest.len() == SESSION_ID_BYTES,
        SPACE_REQUEST | SPACE_EXPIRY => rest.len() == SESSION_ID_BYTES + 8,
        SPACE_OWNER => rest.len() <= KEY_BYTES_MAX,
        _ => false,
    }
}

fn join(space: u8, parts: &[&[u8]]) -> Bytes {
    let mut key = Vec::with_capacity(1 + parts.iter().map(|part| part.len()).sum::<usize>());
    key.push(space);
    parts.iter().for_each(|part| key.extend_from_slice(part));
    Bytes::from(key)
}

/// Length of a session's id.
pub(crate) const SESSION_ID_BYTES: usize = 16;
const DIRECTORY_ID_BYTES: usize = 16;
const CHILD_PREFIX_BYTES: usize = 1 + DIRECTORY_ID_BYTES + 1;
/// Longest logical key: a child with the longest segment.
pub(crate) const KEY_BYTES_MAX: usize = CHILD_PREFIX_BYTES + super::limits::SEGMENT_BYTES_MAX;

const SPACE_TREE: u8 = 0x01;
const SPACE_ROOT: u8 = 0x02;
const SPACE_SESSION: u8 = 0x03;
const SPACE_REQUEST: u8 = 0x04;
const SPACE_EXPIRY: u8 = 0x05;
const SPACE_OWNER: u8 = 0x06;
const SPACE_EPOCH: u8 = 0x07;
const SPACE_HISTORY: u8 = 0x08;
const DIRECTORY_LABEL: &[u8] = b"conclave/directory/1";
/// With [`CACHED_PATH_BYTES_MAX`], this bounds the cache to 256 KiB per thread.
const ID_CACHE_SLOTS: usize = 512;
/// Longer paths are not cached, because they are rarely hot.
const CACHED_PATH_BYTES_MAX: usize = 512;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cached_directory_ids_match_computed_ones() {
        // Use more paths than the cache holds. Some are too long to cache, and some share a slot.
        let names = (1..=2 * ID_CACHE_SLOTS).flat_map(|length| {
            let mut random = vec![b'n'; length];
            random.extend_from_slice(&length.to_be_bytes());
            [vec![b'n'; length], random].map(Bytes::from)
        });
        let paths: Vec<_> = names.map(|name| [Bytes::from_static(b"d"), name]).collect();
        for path in paths.iter().chain(paths.iter().rev()) {
            assert_eq!(DirectoryId::derive(path), DirectoryId::hash(&encode_path(path)));
        }
    }
}
