//! Reads the lines of an audit log in bounded memory.

use std::io::{self, BufRead, BufReader, Cursor, Read};

use flate2::read::MultiGzDecoder;

/// One of Vault's audit logs: a JSON record on each line, optionally compressed with gzip.
pub struct AuditLog {
    pub(super) name: String,
    reader: BufReader<Box<dyn Read>>,
}

impl AuditLog {
    /// Opens a log. The report calls it `name`.
    ///
    /// # Errors
    /// Its first bytes cannot be read.
    pub fn new(name: &str, mut input: impl Read + 'static) -> io::Result<Self> {
        let mut start = Vec::new();
        input.by_ref().take(2).read_to_end(&mut start)?;
        let is_gzip = start == [0x1f, 0x8b];
        let input = Cursor::new(start).chain(input);
        let input: Box<dyn Read> =
            if is_gzip { Box::new(MultiGzDecoder::new(input)) } else { Box::new(input) };
        Ok(Self { name: name.to_owned(), reader: BufReader::new(input) })
    }

    /// Replaces `line` with the next one, which is cut off if it is too long. `false` at the end.
    pub(super) fn read_line(&mut self, line: &mut Vec<u8>) -> io::Result<bool> {
        line.clear();
        let length = self.reader.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', line)?;
        if length as u64 == LINE_BYTES_MAX && !line.ends_with(b"\n") {
            self.reader.skip_until(b'\n')?;
        }
        Ok(length > 0)
    }
}

const LINE_BYTES_MAX: u64 = 16 << 20;
