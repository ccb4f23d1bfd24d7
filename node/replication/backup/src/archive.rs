//! The POSIX ustar framing of a backup.
//!
//! ```text
//! header 512 bytes | content | zeros to the next multiple of 512 | … | 1024 zeros
//! ```
//!
//! The reader compares each header with the exact bytes that it expects. That excludes links,
//! extensions and extra members, which tar implementations could interpret differently.

use std::io::{ErrorKind, Read};

use crate::{BackupError, layout};

/// The members, in their order.
pub(crate) const META: &str = "meta.json";
pub(crate) const STATE: &str = "state.bin";
pub(crate) const SUMS: &str = "SHA256SUMS";
pub(crate) const SIGNATURE: &str = "SHA256SUMS.sealed";

pub(crate) const BLOCK_BYTES: usize = 512;
/// Two blocks of zeros end an archive.
pub(crate) const END_BYTES: usize = 2 * BLOCK_BYTES;

type Header = [u8; BLOCK_BYTES];

/// The header of an owner-only regular file.
pub(crate) fn header(name: &str, bytes: u64, mtime_seconds: u64) -> Header {
    let mut header = [0; BLOCK_BYTES];
    let mut put = |at: usize, text: &[u8]| header[at..at + text.len()].copy_from_slice(text);
    put(0, name.as_bytes());
    put(100, b"0000600\0");
    put(108, b"0000000\0");
    put(116, b"0000000\0");
    put(124, &number(bytes));
    put(136, &number(mtime_seconds));
    put(148, b"        ");
    put(156, b"0");
    put(257, b"ustar\x0000");
    let sum: u32 = header.iter().map(|byte| u32::from(*byte)).sum();
    header[148..156].copy_from_slice(format!("{sum:06o}\0 ").as_bytes());
    header
}

/// Eleven octal digits, or GNU tar's base-256 encoding above 8 GiB.
fn number(value: u64) -> [u8; 12] {
    let mut field = [0; 12];
    if value < 1 << 33 {
        field[..11].copy_from_slice(format!("{value:011o}").as_bytes());
    } else {
        field[0] = 0x80;
        field[4..].copy_from_slice(&value.to_be_bytes());
    }
    field
}

/// The inverse of [`number`].
fn parse_number(field: &[u8]) -> Option<u64> {
    if field.first() == Some(&0x80) {
        return Some(u64::from_be_bytes(field.get(4..12)?.try_into().ok()?));
    }
    let digits = std::str::from_utf8(field.get(..11)?).ok()?;
    u64::from_str_radix(digits, 8).ok()
}

/// The padding after a member of this length.
pub(crate) fn padding(bytes: u64) -> usize {
    let over = usize::try_from(bytes % BLOCK_BYTES as u64).expect("a remainder is small");
    if over == 0 { 0 } else { BLOCK_BYTES - over }
}

/// Reads the members in order.
pub(crate) struct Members<R> {
    inner: R,
    /// All members must have the same timestamp.
    mtime_seconds: Option<u64>,
}

impl<R: Read> Members<R> {
    pub(crate) fn new(inner: R) -> Self {
        Self { inner, mtime_seconds: None }
    }

    /// Reads the header of the member `name`, and returns its length.
    pub(crate) fn begin(&mut self, name: &str, bytes_max: u64) -> Result<u64, BackupError> {
        let mut found = [0; BLOCK_BYTES];
        self.read_exact(&mut found)?;
        let bytes = parse_number(&found[124..136]);
        let mtime = self.mtime_seconds.or_else(|| parse_number(&found[136..148]));
        let (Some(bytes), Some(mtime)) = (bytes, mtime) else {
            return Err(layout(format!("expected {name} at this position in the archive")));
        };
        self.mtime_seconds = Some(mtime);
        if found != header(name, bytes, mtime) {
            return Err(layout(format!("expected {name} at this position in the archive")));
        }
        if bytes > bytes_max {
            return Err(layout(format!("{name} claims {bytes} bytes of at most {bytes_max}")));
        }
        Ok(bytes)
    }

    /// Reads up to `left` bytes of the current member.
    pub(crate) fn read_some(&mut self, left: u64, buffer: &mut [u8]) -> Result<usize, BackupError> {
        let room = usize::try_from(left).unwrap_or(usize::MAX).min(buffer.len());
        self.read_exact(&mut buffer[..room])?;
        Ok(room)
    }

    /// Reads the padding after a member of this length.
    pub(crate) fn finish(&mut self, bytes: u64) -> Result<(), BackupError> {
        self.read_zeros(padding(bytes))
    }

    /// Reads a small member into memory.
    pub(crate) fn read_member(
        &mut self,
        name: &str,
        bytes_max: u64,
    ) -> Result<Vec<u8>, BackupError> {
        let bytes = self.begin(name, bytes_max)?;
        let mut content = vec![0; usize::try_from(bytes).expect("a small bound was checked")];
        self.read_exact(&mut content)?;
        self.finish(bytes)?;
        Ok(content)
    }

    /// Checks the end marker and that no data follows it.
    pub(crate) fn end(mut self) -> Result<R, BackupError> {
        self.read_zeros(END_BYTES)?;
        match self.inner.read(&mut [0]) {
            Ok(0) => Ok(self.inner),
            Ok(_) => Err(layout("unexpected data after the end of the archive")),
            Err(error) => Err(from_read(&error)),
        }
    }

    fn read_zeros(&mut self, count: usize) -> Result<(), BackupError> {
        let mut zeros = vec![0; count];
        self.read_exact(&mut zeros)?;
        if zeros.iter().all(|byte| *byte == 0) {
            return Ok(());
        }
        Err(layout("unexpected data in the archive's padding"))
    }

    fn read_exact(&mut self, buffer: &mut [u8]) -> Result<(), BackupError> {
        self.inner.read_exact(buffer).map_err(|error| from_read(&error))
    }
}

/// Treats decoder errors and truncation as a malformed file.
pub(crate) fn from_read(error: &std::io::Error) -> BackupError {
    match error.kind() {
        ErrorKind::UnexpectedEof => layout("it is truncated"),
        ErrorKind::InvalidInput | ErrorKind::InvalidData => layout("its compression is damaged"),
        kind => BackupError::Io(std::io::Error::new(kind, error.to_string())),
    }
}
