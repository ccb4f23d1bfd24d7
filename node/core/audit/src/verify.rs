//! Verifies a log from its oldest line and reports the first modification.
//!
//! The chain detects every change except a rewrite of all lines from some point on. An anchor, a
//! head committed by the cluster, detects that too. Lines after the last anchor are unanchored.

pub(crate) mod restores;

use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, BufRead, Read as _};

use ring::digest::{Context, SHA256};

use crate::chain::Link;
use crate::marker::{is_opened, torn_before};
use crate::{Head, LINE_BYTES_MAX, Torn};

/// The maximum line length, including the prefix.
const PIECE_BYTES_MAX: u64 = LINE_BYTES_MAX as u64 + (64 << 10);

/// The expected properties of a log.
#[derive(Debug, Clone, Default)]
pub struct Expectation {
    /// Heads that the cluster committed.
    pub anchors: Vec<Head>,
    /// Whether the input must start at sequence number 1.
    pub from_start: bool,
    /// The line prefix.
    pub prefix: Prefix,
}

/// The expected prefix of each line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Prefix {
    /// This exact string.
    Exactly(String),
    /// Any prefix, such as one added by a log collector.
    Any,
}

impl Default for Prefix {
    fn default() -> Self {
        Self::Exactly(String::new())
    }
}

impl Prefix {
    fn strip<'l>(&self, line: &'l [u8]) -> Option<&'l [u8]> {
        match self {
            Self::Exactly(prefix) => line.strip_prefix(prefix.as_bytes()),
            Self::Any => line.iter().position(|byte| *byte == b'{').map(|at| &line[at..]),
        }
    }
}

/// The result of a verification.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Report {
    /// The number of valid lines before the fault.
    pub lines: u64,
    /// The sequence number of the first line; 0 for an empty log.
    pub begins: u64,
    /// The last valid line.
    pub head: Option<Head>,
    /// The number of torn lines, each confirmed by the following marker.
    pub torn: u64,
    /// The log ends in a partial line, from a crash or truncation.
    pub torn_end: bool,
    /// The sequence number of the first line that no anchor covers, if any.
    pub unanchored_from: Option<u64>,
    /// The first fault.
    pub fault: Option<Fault>,
}

/// A verification failure and its location.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fault {
    /// The file name.
    pub file: String,
    /// Its line, counted from 1.
    pub line: u64,
    /// The kind of failure.
    pub kind: FaultKind,
}

/// The ways in which a line fails verification.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FaultKind {
    /// The line is malformed or does not match its hash.
    Edited,
    /// The line is valid, but the next line links to a different one.
    Replaced {
        /// The line's sequence number.
        seq: u64,
    },
    /// Lines are missing before this one.
    Missing {
        /// The first missing sequence number.
        from: u64,
        /// The last missing sequence number.
        to: u64,
    },
    /// The line precedes one that was written earlier.
    Reordered {
        /// The sequence number of that earlier line.
        seq: u64,
    },
    /// The sequence number has already appeared.
    Duplicated {
        /// The repeated sequence number.
        seq: u64,
    },
    /// The device was reopened and reused an earlier sequence number.
    Restarted {
        /// The reused sequence number.
        seq: u64,
    },
    /// The line does not match its anchor, so the log was rewritten.
    Rewritten {
        /// The anchor's sequence number.
        seq: u64,
    },
    /// The marker describes a torn line that is absent.
    TornLineMissing,
}

impl fmt::Display for FaultKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Edited => f.write_str("edited: the line does not match its hash"),
            Self::Replaced { seq } => {
                write!(f, "replaced: record {} does not follow this record {seq}", seq + 1)
            }
            Self::Missing { from, to } if from == to => {
                write!(f, "missing before it: record {from}")
            }
            Self::Missing { from, to } => write!(f, "missing before it: records {from} to {to}"),
            Self::Reordered { seq } => write!(f, "reordered: record {seq} belongs earlier"),
            Self::Duplicated { seq } => write!(f, "duplicated: record {seq} also appears earlier"),
            Self::Restarted { seq } => write!(
                f,
                "restarted at record {seq}, as a socket or syslog device does after a crash; if \
                 there was one, remove the earlier unanchored lines from that number on and \
                 verify again"
            ),
            Self::Rewritten { seq } => {
                write!(f, "rewritten: record {seq} does not match its anchor")
            }
            Self::TornLineMissing => {
                f.write_str("missing before it: a torn line that it refers to")
            }
        }
    }
}

/// Verifies a log in a single file.
///
/// # Errors
/// It cannot be read.
pub fn verify(log: &mut dyn BufRead, expectation: Expectation) -> io::Result<Report> {
    let mut verifier = Verifier::new(expectation);
    verifier.read("log", log)?;
    Ok(verifier.finish())
}

/// Verifies a log that spans several files, in constant memory.
pub struct Verifier {
    anchors: BTreeMap<u64, [u8; 32]>,
    prefix: Prefix,
    at: Position,
    last_line_at: Position,
    /// The current head. Initially `None`, unless `from_start` is set.
    head: Option<Head>,
    /// The last sequence number that matched its anchor, or 0.
    confirmed: u64,
    /// The position and sequence number of a restart after an anchor mismatch.
    restart: Option<(Position, u64)>,
    garbage: Option<Garbage>,
    gap: Option<Gap>,
    report: Report,
}

#[derive(Debug, Clone, Default)]
struct Position {
    file: String,
    line: u64,
}

/// Invalid lines: edited, unless the next marker describes them as torn.
struct Garbage {
    at: Position,
    bytes: u64,
    hash: Context,
    newline: bool,
    ended: bool,
}

/// Skipped sequence numbers, which are either missing or reordered.
struct Gap {
    at: Position,
    from: u64,
    to: u64,
}

impl Verifier {
    /// Creates a verifier.
    #[must_use]
    pub fn new(expectation: Expectation) -> Self {
        Self {
            anchors: expectation.anchors.iter().map(|head| (head.seq, head.hash)).collect(),
            prefix: expectation.prefix,
            at: Position::default(),
            last_line_at: Position::default(),
            head: expectation.from_start.then_some(Head::START),
            confirmed: 0,
            restart: None,
            garbage: None,
            gap: None,
            report: Report::default(),
        }
    }

    /// Reads the next file. Only the first fault is reported.
    ///
    /// # Errors
    /// It cannot be read.
    pub fn read(&mut self, name: &str, file: &mut dyn BufRead) -> io::Result<()> {
        self.at = Position { file: name.to_owned(), line: 0 };
        let mut piece = Vec::new();
        while self.should_continue() && read_piece(file, &mut piece)? {
            self.piece(&Piece::parse(&piece, &self.prefix));
        }
        Ok(())
    }

    /// Returns the result.
    #[must_use]
    pub fn finish(mut self) -> Report {
        self.end();
        let anchored = self.newest_anchor();
        let head = self.head.filter(|head| head.seq > anchored && self.report.lines > 0);
        self.report.unanchored_from = head.map(|_| (anchored + 1).max(self.report.begins));
        self.report.head = self.head.filter(|_| self.report.lines > 0);
        self.report
    }

    /// The sequence number of the latest anchor, or 0.
    fn newest_anchor(&self) -> u64 {
        self.anchors.last_key_value().map_or(0, |(seq, _)| *seq)
    }

    /// A later restart can explain an anchor mismatch, so reading continues after one.
    fn should_continue(&self) -> bool {
        let fault = self.report.fault.as_ref();
        fault.is_none_or(|fault| matches!(fault.kind, FaultKind::Rewritten { .. }))
    }

    fn end(&mut self) {
        if self.report.fault.is_some() {
            return;
        }
        if let Some(Gap { at, from, to }) = self.gap.take() {
            return self.fault(at, FaultKind::Missing { from, to });
        }
        if let Some(garbage) = self.garbage.take() {
            if garbage.ended {
                return self.fault(garbage.at, FaultKind::Edited);
            }
            self.report.torn_end = true;
        }
        // `from_start` sets a head before the first record, and requires that record.
        let required = self.newest_anchor().max(self.head.is_some().into());
        let found = self.head.map_or(0, |head| head.seq);
        if required > found {
            let at = Position { line: self.at.line + 1, ..self.at.clone() };
            self.fault(at, FaultKind::Missing { from: found + 1, to: required });
        }
    }

    fn piece(&mut self, piece: &Piece<'_>) {
        self.at.line += 1;
        match piece.record {
            Some((json, link)) if self.report.fault.is_none() => self.line(json, &link),
            Some((json, link)) => self.line_after_rewritten(json, &link),
            None if self.gap.is_none() => self.garbage(piece.line, piece.is_ended),
            None => {}
        }
    }

    /// A mismatch came from a crash if the device restarted and the anchored line follows.
    fn line_after_rewritten(&mut self, json: &[u8], link: &Link) {
        let Head { seq, hash } = link.head;
        if self.restart.is_none() && self.is_restart(json, link) {
            self.restart = Some((self.at.clone(), seq));
        }
        if self.head.is_some_and(|mismatched| mismatched.seq == seq)
            && self.anchors.get(&seq) == Some(&hash)
            && let Some((at, seq)) = self.restart.take()
        {
            self.fault(at, FaultKind::Restarted { seq });
        }
    }

    fn garbage(&mut self, line: &[u8], ended: bool) {
        let garbage = self.garbage.get_or_insert_with(|| Garbage {
            at: self.at.clone(),
            bytes: 0,
            hash: Context::new(&SHA256),
            newline: false,
            ended: false,
        });
        if std::mem::replace(&mut garbage.newline, ended) {
            garbage.hash.update(b"\n");
            garbage.bytes += 1;
        }
        garbage.hash.update(line);
        garbage.bytes += line.len() as u64;
        garbage.ended |= ended;
    }

    fn line(&mut self, json: &[u8], link: &Link) {
        if let Some(gap) = &self.gap {
            if link.head.seq == gap.from {
                let at = gap.at.clone();
                self.fault(at, FaultKind::Reordered { seq: link.head.seq });
            }
            return;
        }
        let torn = if is_marker(json) { torn_before(json) } else { None };
        match (self.garbage.take(), torn) {
            (Some(garbage), torn) if torn != Some(garbage.torn()) => {
                return self.fault(garbage.at, FaultKind::Edited);
            }
            (None, Some(_)) if self.report.lines > 0 => {
                return self.fault(self.at.clone(), FaultKind::TornLineMissing);
            }
            (garbage, _) => self.report.torn += u64::from(garbage.is_some()),
        }
        match self.head {
            _ if self.is_restart(json, link) => {
                self.fault(self.at.clone(), FaultKind::Restarted { seq: link.head.seq });
            }
            Some(head) if !link.follows(&head) => self.out_of_sequence(link, head),
            None if self
                .anchors
                .get(&(link.head.seq - 1))
                .is_some_and(|hash| *hash != link.prev) =>
            {
                self.fault(self.at.clone(), FaultKind::Rewritten { seq: link.head.seq - 1 });
            }
            // Otherwise any log renumbered beyond the last anchor would pass.
            None if !self.anchors.is_empty() && self.newest_anchor() < link.head.seq - 1 => {
                let (from, to) = (self.newest_anchor() + 1, link.head.seq - 1);
                self.fault(self.at.clone(), FaultKind::Missing { from, to });
            }
            _ => self.accept(link),
        }
    }

    /// Whether the device was reopened here and reused only unanchored sequence numbers.
    fn is_restart(&self, json: &[u8], link: &Link) -> bool {
        let certain = self.report.begins.max(self.confirmed);
        self.head.is_some_and(|head| (certain + 1..=head.seq).contains(&link.head.seq))
            && is_marker(json)
            && is_opened(json)
    }

    fn accept(&mut self, link: &Link) {
        if self.report.lines == 0 {
            self.report.begins = link.head.seq;
        }
        self.report.lines += 1;
        self.head = Some(link.head);
        self.last_line_at = self.at.clone();
        match self.anchors.get(&link.head.seq) {
            Some(hash) if *hash == link.head.hash => self.confirmed = link.head.seq,
            Some(_) => self.fault(self.at.clone(), FaultKind::Rewritten { seq: link.head.seq }),
            None => {}
        }
    }

    /// Classifies a line that does not directly follow `head`.
    fn out_of_sequence(&mut self, link: &Link, head: Head) {
        let (seq, at) = (link.head.seq, self.at.clone());
        if seq < self.report.begins {
            self.fault(self.last_line_at.clone(), FaultKind::Reordered { seq });
        } else if seq <= head.seq {
            self.fault(at, FaultKind::Duplicated { seq });
        } else if seq == head.seq + 1 && self.report.lines > 0 {
            self.fault(self.last_line_at.clone(), FaultKind::Replaced { seq: head.seq });
        } else if seq == head.seq + 1 {
            self.fault(at, FaultKind::Edited);
        } else {
            self.gap = Some(Gap { at, from: head.seq + 1, to: seq - 1 });
        }
    }

    fn fault(&mut self, at: Position, kind: FaultKind) {
        self.report.fault = Some(Fault { file: at.file, line: at.line, kind });
    }
}

/// A line of a file, or a part of one that is too long.
struct Piece<'a> {
    line: &'a [u8],
    /// Whether a newline follows.
    is_ended: bool,
    /// The record without its prefix, if it matches its hash.
    record: Option<(&'a [u8], Link)>,
}

impl<'a> Piece<'a> {
    fn parse(piece: &'a [u8], prefix: &Prefix) -> Self {
        let line = piece.strip_suffix(b"\n").unwrap_or(piece);
        let record = prefix.strip(line).and_then(|json| Some((json, Link::of(json)?)));
        Self { line, is_ended: line.len() < piece.len(), record }
    }
}

/// Reads the next piece into `piece`. Returns false at the end of the file.
fn read_piece(file: &mut dyn BufRead, piece: &mut Vec<u8>) -> io::Result<bool> {
    piece.clear();
    Ok(file.take(PIECE_BYTES_MAX).read_until(b'\n', piece)? > 0)
}

impl Garbage {
    fn torn(&self) -> Torn {
        let sha256 = self.hash.clone().finish();
        Torn {
            bytes: self.bytes,
            sha256: sha256.as_ref().try_into().expect("SHA-256 has 32 bytes"),
        }
    }
}

/// Whether a line is a marker. This is cheaper than parsing it.
fn is_marker(json: &[u8]) -> bool {
    const TYPE: &[u8] = b",\"type\":\"device\",";
    json.get(..TYPE_WITHIN).unwrap_or(json).windows(TYPE.len()).any(|window| window == TYPE)
}

/// A line's `type` field directly follows its time, so it lies within this many bytes.
const TYPE_WITHIN: usize = 72;
