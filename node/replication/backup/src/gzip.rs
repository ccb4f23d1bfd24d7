//! A gzip stream (RFC 1952) of uncompressed blocks (RFC 1951, section 3.2.4).
//!
//! Ciphertext does not compress, and a general encoder takes seconds per GiB even at level 0.

use bytes::Bytes;
use flate2::Crc;

/// The start of every backup.
pub const GZIP_HEADER: &[u8] = &[0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff];
/// An empty block. Any number of them may follow [`GZIP_HEADER`] without changing the archive.
pub const GZIP_EMPTY_BLOCK: &[u8] = &[0, 0, 0, 0xff, 0xff];
const LAST_BLOCK: &[u8] = &[1, 0, 0, 0xff, 0xff];

pub(crate) struct Gzip {
    output: Vec<u8>,
    crc: Crc,
}

impl Gzip {
    pub(crate) fn new() -> Self {
        Self { output: GZIP_HEADER.to_vec(), crc: Crc::new() }
    }

    pub(crate) fn write(&mut self, data: &[u8]) {
        self.crc.update(data);
        let blocks = data.chunks(u16::MAX.into());
        self.output.reserve(data.len() + blocks.len() * GZIP_EMPTY_BLOCK.len());
        for block in blocks {
            let length = u16::try_from(block.len()).expect("the blocks are short enough");
            self.output.push(0);
            self.output.extend(length.to_le_bytes());
            self.output.extend((!length).to_le_bytes());
            self.output.extend_from_slice(block);
        }
    }

    /// The output since the last call.
    pub(crate) fn take(&mut self) -> Bytes {
        std::mem::take(&mut self.output).into()
    }

    /// The rest of the output.
    pub(crate) fn finish(mut self) -> Bytes {
        self.output.extend_from_slice(LAST_BLOCK);
        self.output.extend(self.crc.sum().to_le_bytes());
        self.output.extend(self.crc.amount().to_le_bytes());
        self.take()
    }
}
