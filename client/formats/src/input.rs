//! Reads text from files and standard input, in UTF-8 or UTF-16 and with or without a byte order mark.

use std::io::{self, BufRead, Read};
use std::path::Path;

/// Reads a whole file.
pub fn file(path: impl AsRef<Path>) -> io::Result<String> {
    decode(&std::fs::read(path)?)
}

/// Reads to the end of the stream.
pub fn all(mut source: impl Read) -> io::Result<String> {
    let mut bytes = Vec::new();
    source.read_to_end(&mut bytes)?;
    decode(&bytes)
}

/// Reads one line and leaves the rest for the next prompt.
pub fn line(mut source: impl BufRead) -> io::Result<String> {
    let mut bytes = Vec::new();
    source.read_until(b'\n', &mut bytes)?;
    // In little-endian UTF-16, a zero byte completes the line feed.
    if matches!(bytes[..], [0xff, 0xfe, .., b'\n'] | [_, 0, .., b'\n']) {
        source.take(1).read_to_end(&mut bytes)?;
    }
    decode(&bytes)
}

/// Detects the encoding, and removes a byte order mark.
pub fn decode(bytes: &[u8]) -> io::Result<String> {
    conclave_sdk::decode_text(bytes).ok_or_else(|| {
        io::Error::new(
            io::ErrorKind::InvalidData,
            "it is not UTF-8 or UTF-16 text; save it as UTF-8",
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_of_utf16_are_read_one_at_a_time() {
        for unit in [u16::to_le_bytes, u16::to_be_bytes] {
            let bytes: Vec<u8> = "\u{feff}one\r\ntwo\n".encode_utf16().flat_map(unit).collect();
            let mut source = &bytes[..];
            let lines = [(); 3].map(|()| line(&mut source).expect("text"));
            assert_eq!(lines, ["one\r\n", "two\n", ""]);
        }
    }
}
