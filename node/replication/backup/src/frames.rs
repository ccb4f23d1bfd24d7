//! The framing of `state.bin` in format 2, which lets Vault's `snapshot inspect` check a backup.
//!
//! ```text
//! frame = varint(length) ‖ protobuf { 1: "conclave/state", 2: the next 256 KiB of the state }
//! ```
//!
//! The state's length determines every prefix, so the reader compares them and parses nothing.

use prost::encoding::encode_varint;

use crate::Manifest;
use crate::manifest::FORMAT_FRAMED;

/// The length of every chunk of the state but the last. It is part of format 2.
pub(crate) const CHUNK_BYTES: usize = 256 << 10;

/// Field 1 with its tag and length, and the tag of field 2.
const KEY: &[u8] = b"\x0a\x0econclave/state\x12";

/// What precedes the next chunk when `left` bytes of the state remain. Empty in format 1.
pub(crate) fn prefix(manifest: &Manifest, left: u64) -> Vec<u8> {
    if manifest.format != FORMAT_FRAMED || left == 0 {
        return Vec::new();
    }
    let (chunk_bytes, mut fields) = (left.min(CHUNK_BYTES as u64), KEY.to_vec());
    encode_varint(chunk_bytes, &mut fields);
    let mut length = Vec::new();
    encode_varint(fields.len() as u64 + chunk_bytes, &mut length);
    [length, fields].concat()
}

/// The length of `state.bin`.
pub(crate) fn member_bytes(manifest: &Manifest) -> u64 {
    let (state, chunk) = (manifest.state_bytes, CHUNK_BYTES as u64);
    let prefix_bytes = |left| prefix(manifest, left).len() as u64;
    state.saturating_add(state / chunk * prefix_bytes(chunk) + prefix_bytes(state % chunk))
}
