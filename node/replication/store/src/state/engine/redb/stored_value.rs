//! The encoding of a value in the redb tree. Large values are kept outside it, in the *segment*
//! files of an append-only *value log*.
//!
//! ```text
//! 0x00 ‖ value                                       an inline value
//! 0x01 ‖ segment32 ‖ offset32 ‖ length32 ‖ crc32     a pointer into the value log
//! ```
//!
//! Integers are big-endian. The CRC-32 covers the value.

use bytes::Bytes;

use super::super::EngineError;
use super::failure;

/// A small value, or a pointer to a large one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum StoredValue {
    Inline(Bytes),
    Pointer(ValuePointer),
}

/// The position and checksum of a value in the value log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ValuePointer {
    pub(super) segment: u32,
    pub(super) offset: u32,
    pub(super) bytes: u32,
    pub(super) crc: u32,
}

impl StoredValue {
    pub(super) fn encode(&self) -> Vec<u8> {
        match self {
            Self::Inline(value) => [&[INLINE], &value[..]].concat(),
            Self::Pointer(ValuePointer { segment, offset, bytes, crc }) => {
                let numbers = [segment, offset, bytes, crc].map(|number| number.to_be_bytes());
                [&[POINTER], numbers.as_flattened()].concat()
            }
        }
    }

    pub(super) fn decode(encoded: &[u8]) -> Result<Self, EngineError> {
        match encoded {
            [INLINE, value @ ..] => Ok(Self::Inline(Bytes::copy_from_slice(value))),
            _ => ValuePointer::decode(encoded)
                .map(Self::Pointer)
                .ok_or_else(|| failure("a pair is malformed")),
        }
    }

    pub(super) fn pointer(&self) -> Option<ValuePointer> {
        match self {
            Self::Inline(_) => None,
            Self::Pointer(pointer) => Some(*pointer),
        }
    }
}

impl ValuePointer {
    /// Decodes a [`StoredValue`]. `None` unless it is a valid pointer.
    pub(super) fn decode(encoded: &[u8]) -> Option<Self> {
        let (numbers, []) = encoded.strip_prefix(&[POINTER])?.as_chunks() else { return None };
        let [segment, offset, bytes, crc] =
            <[_; 4]>::try_from(numbers).ok()?.map(u32::from_be_bytes);
        Some(Self { segment, offset, bytes, crc })
    }
}

const INLINE: u8 = 0x00;
const POINTER: u8 = 0x01;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn the_stored_format_is_stable() {
        assert_eq!(StoredValue::Inline(Bytes::from_static(b"ab")).encode(), b"\0ab");
        let long =
            StoredValue::Pointer(ValuePointer { segment: 2, offset: 3, bytes: 4, crc: 5 }).encode();
        assert_eq!(long, [1, 0, 0, 0, 2, 0, 0, 0, 3, 0, 0, 0, 4, 0, 0, 0, 5]);
    }

    proptest! {
        #[test]
        fn valid_encodings_round_trip(kind in 0..3_u8, rest in proptest::collection::vec(any::<u8>(), 0..22)) {
            let encoded = [&[kind], &rest[..]].concat();
            let is_good = kind == INLINE || kind == POINTER && rest.len() == 16;
            let again = StoredValue::decode(&encoded).ok().map(|stored| stored.encode());
            prop_assert_eq!(again, is_good.then_some(encoded));
        }
    }
}
