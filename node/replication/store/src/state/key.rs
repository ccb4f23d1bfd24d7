//! Logical keys: where each kind of record stands in the state's one ordered space.
//!
//! ```text
//! 0x01 ‖ directory id (16) ‖ 0x01 ‖ name        row
//! 0x01 ‖ directory id (16) ‖ 0x02 ‖ name        sub-directory
//! 0x01 ‖ directory id (16) ‖ 0x03 ‖ name        flat row
//! 0x02                                          the root directory
//! 0x03 ‖ session (16)                           session
//! 0x04 ‖ session (16) ‖ sequence (8)            remembered request
//! 0x05 ‖ expiry in ms (8) ‖ session (16)        when to look at a session
//! 0x06 ‖ owner                                  how many sessions an owner has
//! 0x07                                          the cluster's epochs
//! 0x08                                          the bounds of the change history
//! 0x08 ‖ sequence (8)                           an event of the change history
//! ```
//!
//! The directory id is the first half of
//! `SHA-256("conclave/directory/1" ‖ len32(segment) ‖ segment ‖ …)` over the directory's path, so
//! that the children of a directory are contiguous and a deep path costs no more than a shallow
//! one. Integers are big-endian.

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
        RECENT_IDS.with_borrow_mut(|recent| recent.of(segments))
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

/// Whether `path` is what [`encode_path`] makes of these segments.
fn encodes(path: &[u8], segments: &[Bytes]) -> bool {
    let rest = segments.iter().try_fold(path, |rest, segment| {
        rest.strip_prefix(&(segment.len() as u32).to_be_bytes())?.strip_prefix(&**segment)
    });
    rest.is_some_and(<[u8]>::is_empty)
}

thread_local! {
    static RECENT_IDS: RefCell<RecentIds> = const { RefCell::new(RecentIds(Vec::new())) };
}

/// What a thread derived lately. Every request reads in the same few directories, and its entry names
/// them again on every node: hashing their paths each time costs more than finding the rows.
struct RecentIds(Vec<Option<(Vec<u8>, DirectoryId)>>);

impl RecentIds {
    fn of(&mut self, segments: &[Bytes]) -> DirectoryId {
        self.0.resize(RECENT_IDS_MAX, None);
        // Sealed names look random, so the end of the last one says where a path's place is; whichever was
        // asked for last has it.
        let end = segments.last().and_then(|name| name.last_chunk::<8>());
        let number = end.map_or(0, |end| u64::from_be_bytes(*end));
        let place = &mut self.0[number as usize % RECENT_IDS_MAX];
        if let Some((known, id)) = place
            && encodes(known, segments)
        {
            return *id;
        }
        let path = encode_path(segments);
        let id = DirectoryId::hash(&path);
        if path.len() <= RECENT_PATH_BYTES_MAX {
            *place = Some((path, id));
        }
        id
    }
}

/// What stands in a directory.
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

/// A row's key; none where the path is empty.
pub(crate) fn row(key: &Key) -> Option<Bytes> {
    row_at(&key.segments, key.flat)
}

/// The same of a key's parts.
pub(crate) fn row_at(segments: &[Bytes], flat: bool) -> Option<Bytes> {
    let (name, directory) = segments.split_last()?;
    let kind = if flat { ChildKind::Flat } else { ChildKind::Row };
    Some(DirectoryId::derive(directory).child(kind, name))
}

/// Whether a write may be to one of the core's rows. All that is known of them here is that their second
/// segment is of zeros; what has none counts as one.
pub(crate) fn may_be_of_core(write: &Write) -> bool {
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

/// Identifies a session; chosen at random by whoever opens it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct SessionId(pub(crate) [u8; SESSION_ID_BYTES]);

impl SessionId {
    /// None where `bytes` has another length.
    pub(crate) fn parse(bytes: &[u8]) -> Option<Self> {
        bytes.try_into().ok().map(Self)
    }

    pub(crate) fn record(self) -> Bytes {
        join(SPACE_SESSION, &[&self.0])
    }

    pub(crate) fn request(self, sequence: u64) -> Bytes {
        join(SPACE_REQUEST, &[&self.0, &sequence.to_be_bytes()])
    }

    /// The remembered requests from a sequence to before another, or to the last.
    pub(crate) fn requests(self, from: u64, below: Option<u64>) -> Range<Bytes> {
        let end = match below {
            Some(sequence) => self.request(sequence),
            // Longer than any key of this session and above all of them.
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

/// The expiry index from a time on, without it.
pub(crate) fn expiries_after(time_ms: u64) -> Range<Bytes> {
    after_expiry(time_ms)..Bytes::from_static(&[SPACE_EXPIRY + 1])
}

/// Longer than any key of this time and above all of them.
fn after_expiry(time_ms: u64) -> Bytes {
    join(SPACE_EXPIRY, &[&time_ms.to_be_bytes(), &[0xff; SESSION_ID_BYTES + 1]])
}

/// Takes a key of the expiry index apart.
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

/// Whether a record is one of rows and directories: what a restore brings back.
pub(crate) fn is_of_tree(key: &[u8]) -> bool {
    matches!(key.first(), Some(&(SPACE_TREE | SPACE_ROOT)))
}

/// Which of so many places is a key's. Keys hold hashes and ciphertext, so any mixture of their bytes
/// spreads them.
pub(crate) fn place_of(key: &[u8], places: usize) -> usize {
    crc32fast::hash(key) as usize % places
}

/// Every logical key.
pub(crate) fn everything() -> Range<Bytes> {
    Bytes::from_static(&[SPACE_TREE])..Bytes::from_static(&[SPACE_HISTORY + 1])
}

/// Whether a key could have been made here: what an import checks.
pub(crate) fn is_plausible(key: &[u8]) -> bool {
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
/// With [`RECENT_PATH_BYTES_MAX`] a quarter of a megabyte a thread at most.
const RECENT_IDS_MAX: usize = 512;
/// Deep paths are rarely what everybody reads.
const RECENT_PATH_BYTES_MAX: usize = 512;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_derived_before_changes_no_id() {
        // More paths than are remembered, some of them too long for it, some with one place.
        let names = (1..=2 * RECENT_IDS_MAX).flat_map(|length| {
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
