//! Compressed values, which start with a letter that names their format.

use std::borrow::Cow;
use std::io::Read;

use crate::{Error, Result};

/// Decompresses gzip or Snappy. Any other value is returned as it is.
pub(crate) fn decompress(value: &[u8]) -> Result<Cow<'_, [u8]>> {
    let decoder: Box<dyn Read> = match value {
        [b'G', 0x1f, 0x8b, ..] => Box::new(flate2::read::GzDecoder::new(&value[1..])),
        [b'S', 0xff, ..] => Box::new(snap::read::FrameDecoder::new(&value[1..])),
        _ => return Ok(value.into()),
    };
    let mut plain = Vec::new();
    match decoder.take(PLAIN_BYTES_MAX).read_to_end(&mut plain) {
        Ok(length) if (length as u64) < PLAIN_BYTES_MAX => Ok(plain.into()),
        Ok(_) => Err(Error::failed("the record exceeds 256 MiB when it is decompressed")),
        Err(_) => Err(Error::failed("the record cannot be decompressed")),
    }
}

const PLAIN_BYTES_MAX: u64 = 256 << 20;
