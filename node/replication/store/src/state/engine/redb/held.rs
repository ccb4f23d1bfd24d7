//! The encoding of a value in the redb tree.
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
pub(super) enum Held {
    Short(Bytes),
    Long(Place),
}

/// The position and checksum of a value in the value log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Place {
    pub(super) segment: u32,
    pub(super) offset: u32,
    pub(super) bytes: u32,
    pub(super) crc: u32,
}

impl Held {
    pub(super) fn encode(&self) -> Vec<u8> {
        match self {
            Self::Short(value) => [&[SHORT], &value[..]].concat(),
            Self::Long(Place { segment, offset, bytes, crc }) => {
                let numbers = [segment, offset, bytes, crc].map(|number| number.to_be_bytes());
                [&[LONG], numbers.as_flattened()].concat()
            }
        }
    }

    pub(super) fn decode(encoded: &[u8]) -> Result<Self, EngineError> {
        match encoded {
            [SHORT, value @ ..] => Ok(Self::Short(Bytes::copy_from_slice(value))),
            _ => {
                Place::decode(encoded).map(Self::Long).ok_or_else(|| failure("a pair is malformed"))
            }
        }
    }

    pub(super) fn place(&self) -> Option<Place> {
        match self {
            Self::Short(_) => None,
            Self::Long(place) => Some(*place),
        }
    }
}

impl Place {
    /// Decodes a [`Held`]. `None` unless it is a valid pointer.
    pub(super) fn decode(encoded: &[u8]) -> Option<Self> {
        let (numbers, []) = encoded.strip_prefix(&[LONG])?.as_chunks() else { return None };
        let [segment, offset, bytes, crc] =
            <[_; 4]>::try_from(numbers).ok()?.map(u32::from_be_bytes);
        Some(Self { segment, offset, bytes, crc })
    }
}

const SHORT: u8 = 0x00;
const LONG: u8 = 0x01;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn it_is_laid_out_as_drawn() {
        assert_eq!(Held::Short(Bytes::from_static(b"ab")).encode(), b"\0ab");
        let long = Held::Long(Place { segment: 2, offset: 3, bytes: 4, crc: 5 }).encode();
        assert_eq!(long, [1, 0, 0, 0, 2, 0, 0, 0, 3, 0, 0, 0, 4, 0, 0, 0, 5]);
    }

    proptest! {
        #[test]
        fn what_decodes_encodes_as_it_was(kind in 0..3_u8, rest in proptest::collection::vec(any::<u8>(), 0..22)) {
            let encoded = [&[kind], &rest[..]].concat();
            let is_good = kind == SHORT || kind == LONG && rest.len() == 16;
            let again = Held::decode(&encoded).ok().map(|held| held.encode());
            prop_assert_eq!(again, is_good.then_some(encoded));
        }
    }
}
