//! The hash chain of a device's log.
//!
//! ```text
//! line    = start ‖ rest ‖ closing ‖ `,"hash":"` ‖ hex(hash) ‖ `"}`
//! start   = `{"time":…,"type":…`, up to the second comma
//! closing = `,"seq":` ‖ seq ‖ `,"prev":"` ‖ hex(hash of the line before) ‖ `"`
//! hash    = SHA-256(u8(|domain|) ‖ domain ‖ rest ‖ closing ‖ start ‖ u64(|start|))    (FIPS 180-4)
//! ```
//!
//! The start is hashed last, so the fields that a request and its response share are hashed once.
//! The first line has number 1 and follows 32 zero bytes. The prefix is not hashed, because log
//! collectors add their own.

use std::fmt;
use std::ops::Range;
use std::str::FromStr;

use ring::digest::{Context, SHA256};

use crate::object::write_number;

/// The end of a hash chain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Head {
    /// The number of the newest line; 0 before the first.
    pub seq: u64,
    /// Its hash.
    pub hash: [u8; 32],
}

impl Head {
    /// Before the first line.
    pub const START: Self = Self { seq: 0, hash: [0; 32] };
}

/// Formats as `SEQ:HASH`.
impl fmt::Display for Head {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.seq, hex::encode(self.hash))
    }
}

/// The string is not a valid `SEQ:HASH`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("invalid audit log head; expected a sequence number, a colon and 64 hexadecimal digits")]
pub struct BadHead;

impl FromStr for Head {
    type Err = BadHead;

    fn from_str(text: &str) -> Result<Self, BadHead> {
        let (seq, hash) = text.split_once(':').ok_or(BadHead)?;
        let mut head = Self { seq: seq.parse().map_err(|_| BadHead)?, hash: [0; 32] };
        hex::decode_to_slice(hash, &mut head.hash).map_err(|_| BadHead)?;
        Ok(head)
    }
}

/// The running hash of the fields after a line's start.
#[derive(Clone)]
pub(crate) struct Hashing {
    context: Context,
    /// The number of bytes hashed.
    bytes: usize,
}

impl Hashing {
    pub(crate) fn begin() -> Self {
        Self { context: context(DOMAIN), bytes: 0 }
    }

    pub(crate) fn add(&mut self, fields: &[u8]) {
        self.context.update(fields);
        self.bytes += fields.len();
    }

    fn finish(mut self, closing: &[u8], start: &[u8]) -> [u8; 32] {
        self.context.update(closing);
        self.context.update(start);
        self.context.update(&(start.len() as u64).to_be_bytes());
        digest(self.context)
    }
}

/// A line that is not yet linked into the chain.
pub(crate) struct OpenLine {
    /// Includes the prefix, but not the chain fields.
    text: Vec<u8>,
    start: Range<usize>,
    hashing: Hashing,
}

impl OpenLine {
    /// `text` lacks its closing brace. `hashing` may already cover some or all of its fields.
    pub(crate) fn new(text: Vec<u8>, prefix_bytes: usize, mut hashing: Hashing) -> Self {
        let start = prefix_bytes..prefix_bytes + start_bytes(&text[prefix_bytes..]);
        let hashed = start.end + hashing.bytes;
        hashing.add(&text[hashed..]);
        Self { text, start, hashing }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.text.len()
    }

    /// Links the line after `head`. Returns the complete line and the new head.
    pub(crate) fn close(self, head: Head) -> (Vec<u8>, Head) {
        let Self { text: mut line, start, hashing } = self;
        let (seq, end) = (head.seq + 1, line.len());
        line.extend_from_slice(SEQ);
        write_number(seq, &mut line);
        line.extend_from_slice(PREV);
        write_digits(&head.hash, &mut line);
        line.push(b'"');
        let hash = hashing.finish(&line[end..], &line[start]);
        line.extend_from_slice(HASH);
        write_digits(&hash, &mut line);
        line.extend_from_slice(END);
        line.push(b'\n');
        (line, Head { seq, hash })
    }
}

/// The offset of a line's third field.
fn start_bytes(line: &[u8]) -> usize {
    let mut commas = line.iter().enumerate().filter(|(_, byte)| **byte == b',');
    commas.nth(1).map_or(line.len(), |(at, _)| at)
}

fn write_digits(hash: &[u8; 32], line: &mut Vec<u8>) {
    let mut digits = [0; DIGITS];
    hex::encode_to_slice(hash, &mut digits).expect("a hash has 32 bytes");
    line.extend_from_slice(&digits);
}

/// The maximum number of bytes that [`OpenLine::close`] appends.
pub(crate) const CLOSING_BYTES_MAX: usize = 192;

/// The chain fields of a line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Link {
    pub(crate) head: Head,
    pub(crate) prev: [u8; 32],
}

impl Link {
    /// Parses a line without prefix and newline. `None` if it is malformed or its hash is wrong.
    pub(crate) fn of(line: &[u8]) -> Option<Self> {
        let rest = line.strip_suffix(END)?;
        let (text, digits) = rest.split_at_checked(rest.len().checked_sub(DIGITS)?)?;
        let claimed = decode(digits)?;
        let text = text.strip_suffix(HASH)?;
        let rest = text.strip_suffix(b"\"")?;
        let (rest, digits) = rest.split_at_checked(rest.len().checked_sub(DIGITS)?)?;
        let prev = decode(digits)?;
        let rest = rest.strip_suffix(PREV)?;
        let from = rest.iter().rposition(|byte| !byte.is_ascii_digit())? + 1;
        let (rest, digits) = rest.split_at(from);
        let seq = std::str::from_utf8(digits).ok()?.parse().ok()?;
        let fields = rest.strip_suffix(SEQ)?;
        let plain = line.starts_with(b"{") && !digits.starts_with(b"0");
        (plain && (hash(text, fields.len()) == claimed || hash_v1(&prev, text) == claimed))
            .then_some(Self { head: Head { seq, hash: claimed }, prev })
    }

    /// Whether it comes right after `head`.
    pub(crate) fn follows(&self, head: &Head) -> bool {
        head.seq.checked_add(1) == Some(self.head.seq) && self.prev == head.hash
    }
}

fn decode(digits: &[u8]) -> Option<[u8; 32]> {
    let mut hash = [0; 32];
    hex::decode_to_slice(digits, &mut hash).ok()?;
    // An upper-case digit counts as an edit.
    (!digits.iter().any(u8::is_ascii_uppercase)).then_some(hash)
}

/// Hashes a line up to its hash field. The chain fields start at `fields_bytes`.
fn hash(text: &[u8], fields_bytes: usize) -> [u8; 32] {
    let (fields, closing) = text.split_at(fields_bytes);
    let (start, rest) = fields.split_at(start_bytes(fields));
    let mut hashing = Hashing::begin();
    hashing.add(rest);
    hashing.finish(closing, start)
}

/// The legacy hash, which older logs contain: `SHA-256(u8(|domain|) ‖ domain ‖ previous hash ‖
/// start ‖ rest ‖ closing)`.
fn hash_v1(prev: &[u8; 32], text: &[u8]) -> [u8; 32] {
    let mut context = context(DOMAIN_V1);
    context.update(prev);
    context.update(text);
    digest(context)
}

fn context(domain: &[u8]) -> Context {
    let mut context = Context::new(&SHA256);
    context.update(&[domain.len() as u8]);
    context.update(domain);
    context
}

fn digest(context: Context) -> [u8; 32] {
    context.finish().as_ref().try_into().expect("SHA-256 has 32 bytes")
}

const DOMAIN: &[u8] = b"conclave v2 audit chain";
const DOMAIN_V1: &[u8] = b"conclave v1 audit chain";
const DIGITS: usize = 64;
const SEQ: &[u8] = b",\"seq\":";
const PREV: &[u8] = b",\"prev\":\"";
const HASH: &[u8] = b",\"hash\":\"";
const END: &[u8] = b"\"}";

#[cfg(test)]
mod tests {
    use super::*;

    fn closed(text: &str, prefix_bytes: usize, head: Head) -> (String, Head) {
        let line = OpenLine::new(text.as_bytes().to_vec(), prefix_bytes, Hashing::begin());
        let (line, head) = line.close(head);
        (String::from_utf8(line).unwrap(), head)
    }

    /// This must never change: existing logs would fail verification.
    #[test]
    fn golden_chain() {
        let (first_line, first) =
            closed(r#"{"time":"2018-03-22T02:24:26Z","type":"request","auth":{}"#, 0, Head::START);
        let (second_line, head) = closed(r#"@cee: {"type":"response""#, 6, first);
        assert_eq!([first_line, second_line].concat(), include_str!("golden/chain.txt"));
        assert_eq!(head.to_string().parse(), Ok(head));
    }

    /// Covers the current hash and the legacy one.
    #[test]
    fn golden_lines_form_a_chain() {
        for golden in [include_str!("golden/chain.txt"), include_str!("golden/chain-v1.txt")] {
            let lines = golden.lines().map(|line| line.trim_start_matches("@cee: "));
            let links = lines.map(|line| Link::of(line.as_bytes()).unwrap()).collect::<Vec<_>>();
            let [first, second] = &links[..] else { panic!("there are two lines") };
            assert!(first.follows(&Head::START) && second.follows(&first.head));
            assert!(!second.follows(&second.head) && !second.follows(&Head::START));
        }
    }

    #[test]
    fn a_cached_partial_hash_gives_the_same_line() {
        let text = r#"@cee: {"time":1,"type":2,"auth":3,"request":4"#;
        for known in [r#","auth":3"#, r#","auth":3,"request":4"#] {
            let mut hashing = Hashing::begin();
            hashing.add(known.as_bytes());
            let (again, head) = OpenLine::new(text.into(), 6, hashing).close(Head::START);
            assert_eq!((String::from_utf8(again).unwrap(), head), closed(text, 6, Head::START));
        }
    }

    #[test]
    fn any_edit_invalidates_a_link() {
        for text in [r#"{"a":1"#, r#"{"a":1,"b":2,"c":3"#] {
            let line = closed(text, 0, Head::START).0.trim_end().as_bytes().to_vec();
            assert!(Link::of(&line).is_some());
            for at in 0..line.len() {
                for other in [line[at] ^ 1, line[at] ^ 0x20, b'"', b',', 0] {
                    let mut edited = line.clone();
                    edited[at] = other;
                    assert!(edited == line || Link::of(&edited).is_none(), "byte {at}");
                }
                assert!(Link::of(&line[at + 1..]).is_none() && Link::of(&line[..at]).is_none());
            }
        }
    }

    #[test]
    fn heads_are_formatted_and_parsed_strictly() {
        let head = Head { seq: 7, hash: [0xab; 32] };
        assert_eq!(head.to_string(), format!("7:{}", "ab".repeat(32)));
        for bad in ["", "7", "7:", "x:00", "7:zz", "-1:00"] {
            assert_eq!(bad.parse::<Head>(), Err(BadHead));
        }
    }
}
