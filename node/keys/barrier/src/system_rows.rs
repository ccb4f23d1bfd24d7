//! The paths of the barrier's own rows. They are not encrypted, because a node reads these rows
//! before it has any key.
//!
//! ```text
//! ROOT namespace 16 × 0 │ CORE mount 16 × 0 │ "\0barrier" │ "seal"
//!                                                         │ "keyring"
//!                                                         │ "hand-over"
//!                                                         │ "rekey-response"
//!                                                         │ "count" ‖ key term u32 BE
//! ```
//!
//! An encrypted segment starts with a key ID, which is never 0, so no caller's path collides with
//! these. Listings of the core mount omit `"\0barrier"`.

use std::sync::Arc;

use bytes::Bytes;

use crate::aead::{RecordContext, RecordKind};
use crate::ledger::Key;
use crate::path::{MountId, NamespaceId};

const DIRECTORY: &[u8] = b"\0barrier";
const SEAL: &[u8] = b"seal";
const KEYRING: &[u8] = b"keyring";
const HANDOVER: &[u8] = b"hand-over";
const REKEY_RESPONSE: &[u8] = b"rekey-response";
const COUNT: &[u8] = b"count";

/// The seal record, which holds the wrapped root key. Reading it needs no key.
pub(crate) fn seal() -> Key {
    key(Bytes::from_static(SEAL))
}

/// The keyring, encrypted with the root key.
pub(crate) fn keyring() -> Key {
    key(Bytes::from_static(KEYRING))
}

/// The handover record: recent root keys, each encrypted with its predecessor.
pub(crate) fn handover() -> Key {
    key(Bytes::from_static(HANDOVER))
}

/// The response of the last rekey, which its caller encrypted with the old shares.
pub(crate) fn rekey_response() -> Key {
    key(Bytes::from_static(REKEY_RESPONSE))
}

/// An upper bound on the messages that data key number `term` has encrypted. The root key encrypts
/// this row.
pub(crate) fn count(term: u32) -> Key {
    key([COUNT, &term.to_be_bytes()].concat().into())
}

/// Whether a segment names the barrier's own directory rather than an encrypted name.
pub(crate) fn is_system(segment: &[u8]) -> bool {
    segment.first() == Some(&0)
}

/// The associated data that binds the ciphertext of one of these rows to its path.
pub(crate) fn context<'a>(
    cluster_id: &'a [u8; 16],
    key: &'a Key,
    kind: RecordKind,
) -> RecordContext<'a> {
    let (namespace, mount) = (NamespaceId::ROOT, MountId::CORE);
    RecordContext { cluster_id, namespace, mount, name: &key.segments[2..], kind }
}

fn key(name: Bytes) -> Key {
    let root = Bytes::from_static(&NamespaceId::ROOT.0);
    let core = Bytes::from_static(&MountId::CORE.0);
    Key { segments: Arc::new([root, core, Bytes::from_static(DIRECTORY), name]), flat: false }
}
