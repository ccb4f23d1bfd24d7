//! Recovers the chain head and any torn line from the end of an existing log.

use ring::digest::{SHA256, digest};

use crate::chain::Link;
use crate::{Head, LINE_BYTES_MAX};

/// The number of trailing bytes to read: enough for a complete line and a torn one.
pub const TAIL_BYTES_MAX: usize = 2 * LINE_BYTES_MAX + (64 << 10);

/// The end of a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Tail {
    /// The head at the last complete line, if any.
    pub head: Option<Head>,
    /// The bytes after that line.
    pub ending: Ending,
}

/// The state of a log after its last complete line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ending {
    /// The log ends with the line's newline.
    Whole,
    /// The newline is missing.
    Unterminated,
    /// A partial line follows, and is kept.
    Torn {
        /// Its length and hash.
        torn: Torn,
        /// Whether a newline ends it.
        terminated: bool,
    },
}

/// A partial line left by a crash or disk failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Torn {
    /// The length, excluding a trailing newline.
    pub bytes: u64,
    /// `SHA-256(bytes)` (FIPS 180-4).
    pub sha256: [u8; 32],
}

impl Torn {
    /// Describes `bytes`.
    #[must_use]
    pub fn of(bytes: &[u8]) -> Self {
        let bytes = bytes.strip_suffix(b"\n").unwrap_or(bytes);
        let sha256 = digest(&SHA256, bytes).as_ref().try_into().expect("SHA-256 has 32 bytes");
        Self { bytes: bytes.len() as u64, sha256 }
    }
}

impl Tail {
    /// The tail of an empty log.
    pub const EMPTY: Self = Self { head: None, ending: Ending::Whole };

    /// Parses the last bytes of a log. Foreign content is treated as a torn line, because the file
    /// may predate the device or be shared.
    #[must_use]
    pub fn read(bytes: &[u8], prefix: &str) -> Self {
        let mut end = bytes.len();
        while end > 0 {
            let start =
                bytes[..end - 1].iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
            let piece = &bytes[start..end];
            let line = piece.strip_suffix(b"\n").unwrap_or(piece);
            let link = line.strip_prefix(prefix.as_bytes()).and_then(Link::of);
            if let Some(link) = link {
                let terminated = line.len() < piece.len();
                let ending = ending(&bytes[end..], terminated);
                return Self { head: Some(link.head), ending };
            }
            end = start;
        }
        Self { head: None, ending: ending(bytes, true) }
    }
}

/// Classifies the bytes after the last complete line.
fn ending(after: &[u8], terminated: bool) -> Ending {
    match (after.is_empty(), terminated) {
        (true, true) => Ending::Whole,
        (true, false) => Ending::Unterminated,
        (false, _) => Ending::Torn { torn: Torn::of(after), terminated: after.ends_with(b"\n") },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chain::{Hashing, OpenLine};

    fn log() -> (Vec<u8>, Head) {
        let line = |text: &str| OpenLine::new(text.into(), 0, Hashing::begin());
        let (first, head) = line("{\"a\":1").close(Head::START);
        let (second, head) = line("{\"a\":2").close(head);
        ([first, second].concat(), head)
    }

    #[test]
    fn an_intact_log_resumes_at_its_last_line() {
        let (log, head) = log();
        let tail = Tail { head: Some(head), ending: Ending::Whole };
        assert_eq!(Tail::read(&log, ""), tail);
        assert_eq!(Tail::read(&log[5..], ""), tail, "a part of it is enough");
        assert_eq!(Tail::read(b"", ""), Tail::EMPTY);
        let tail = Tail { head: Some(head), ending: Ending::Unterminated };
        assert_eq!(Tail::read(log.trim_ascii_end(), ""), tail);
    }

    #[test]
    fn a_torn_tail_is_reported() {
        let (log, head) = log();
        for torn in [&b"{"[..], b"{\"a\":3,\"seq\":3", b"\0\0\0", b"{\n{"] {
            let broken = [&log, torn].concat();
            let ending = Ending::Torn { torn: Torn::of(torn), terminated: false };
            assert_eq!(Tail::read(&broken, ""), Tail { head: Some(head), ending });
            let ended = [&broken, &b"\n"[..]].concat();
            let ending = Ending::Torn { torn: Torn::of(torn), terminated: true };
            assert_eq!(Tail::read(&ended, ""), Tail { head: Some(head), ending });
        }
    }

    #[test]
    fn foreign_content_counts_as_a_torn_line() {
        let ending = Ending::Torn { torn: Torn::of(b"x\ny"), terminated: true };
        assert_eq!(Tail::read(b"x\ny\n", ""), Tail { head: None, ending });
        let (log, _) = log();
        assert_eq!(Tail::read(&log, "@cee: ").head, None, "another prefix is another log");
    }
}
