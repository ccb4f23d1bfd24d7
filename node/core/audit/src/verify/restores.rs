//! Verifies a log across restores.
//!
//! A restore does not interrupt a node's chain. But another cluster's backup brings that cluster's
//! anchors, which are *inherited*. They describe one of two logs:
//!
//! - This log, if the node kept its files. One matching anchor proves that, and all must then match.
//! - The log of a lost machine. It may precede this log in the files, as a chain of its own. The
//!   restore's record in this log must then name its anchor.

use std::io::{self, BufRead};

use super::{
    Expectation, Fault, FaultKind, Piece, Position, Report, Verifier, is_marker, read_piece,
};
use crate::Head;
use crate::marker::{Restore, is_opened, restore_in};

/// The most restores that a report lists.
const RESTORES_MAX: usize = 1000;

/// A [`Verifier`] that also checks inherited anchors, and lists restores.
pub struct RestoreVerifier {
    expectation: Expectation,
    /// Checks all lines as one chain, against this cluster's anchors.
    whole: Verifier,
    /// Checks the first chain against the inherited anchors.
    first: Verifier,
    second: Option<SecondChain>,
    restores: Vec<RestoreLine>,
}

/// A chain that starts at record 1 after another.
struct SecondChain {
    at: Position,
    /// Checks it against this cluster's anchors.
    verifier: Verifier,
    /// The inherited anchor that its first restore names.
    continues: Option<Head>,
}

/// The result of a verification.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestoreReport {
    /// The lines and the first fault.
    pub report: Report,
    /// The restores that the log records, oldest first.
    pub restores: Vec<RestoreLine>,
    /// The newest inherited anchor, if the files contain no part of its log.
    pub absent_log: Option<Head>,
}

/// A line that records a restore.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RestoreLine {
    /// The line's sequence number.
    pub seq: u64,
    /// What it records.
    pub restore: Restore,
}

impl RestoreVerifier {
    /// Creates a verifier. `expectation` has the anchors of the cluster that wrote the log's end.
    #[must_use]
    pub fn new(expectation: Expectation, inherited: Vec<Head>) -> Self {
        Self {
            whole: Verifier::new(expectation.clone()),
            first: Verifier::new(Expectation { anchors: inherited, ..expectation.clone() }),
            second: None,
            restores: Vec::new(),
            expectation,
        }
    }

    /// Reads the next file.
    ///
    /// # Errors
    /// It cannot be read.
    pub fn read(&mut self, name: &str, file: &mut dyn BufRead) -> io::Result<()> {
        let mut at = Position { file: name.to_owned(), line: 0 };
        self.verifiers().into_iter().for_each(|verifier| verifier.at = at.clone());
        let mut bytes = Vec::new();
        while self.verifiers().iter().any(|verifier| verifier.should_continue())
            && read_piece(file, &mut bytes)?
        {
            let piece = Piece::parse(&bytes, &self.expectation.prefix);
            if let Some((json, link)) = piece.record.filter(|(json, _)| is_marker(json)) {
                self.marker(json, link.head.seq, &at);
            }
            at.line += 1;
            let active = self.verifiers().into_iter().filter(|verifier| verifier.should_continue());
            active.for_each(|verifier| verifier.piece(&piece));
        }
        Ok(())
    }

    /// Returns the result.
    #[must_use]
    pub fn finish(self) -> RestoreReport {
        let inherited = self.first.anchors.last_key_value();
        let inherited = inherited.map(|(seq, hash)| Head { seq: *seq, hash: *hash });
        let is_same_log = self.first.confirmed > 0;
        // Otherwise any lines could be put before an anchored log.
        let can_check_first = inherited.is_some() || self.expectation.anchors.is_empty();
        let (whole, first) = (self.whole.finish(), self.first.finish());
        let (report, absent_log) = match self.second {
            Some(SecondChain { at, verifier, continues: Some(anchor) }) if can_check_first => {
                (join(first, verifier.finish(), anchor, at), None)
            }
            _ if is_same_log && whole.fault.is_none() && first.fault.is_some() => (first, None),
            _ => (whole, inherited.filter(|_| !is_same_log)),
        };
        RestoreReport { report, restores: self.restores, absent_log }
    }

    /// The verifiers of the next line.
    fn verifiers(&mut self) -> [&mut Verifier; 2] {
        let chain = self.second.as_mut().map_or(&mut self.first, |second| &mut second.verifier);
        [&mut self.whole, chain]
    }

    /// Notes the start of a second chain, or a restore. `before` is the previous line's position.
    fn marker(&mut self, json: &[u8], seq: u64, before: &Position) {
        let has_first = self.whole.report.lines.max(self.first.report.lines) > 0;
        if seq == 1 && has_first && self.second.is_none() && is_opened(json) {
            let mut verifier = Verifier::new(self.expectation.clone());
            verifier.at = before.clone();
            let at = Position { line: before.line + 1, ..before.clone() };
            self.second = Some(SecondChain { at, verifier, continues: None });
        }
        let Some(restore) = restore_in(json) else { return };
        if let Some(second) = self.second.as_mut().filter(|_| restore.is_inherited) {
            second.continues = second.continues.or(restore.anchor);
        }
        if self.restores.len() < RESTORES_MAX {
            self.restores.push(RestoreLine { seq, restore });
        }
    }
}

/// Combines the reports of two chains. The second starts `at` this line, and names `anchor`.
fn join(first: Report, second: Report, anchor: Head, at: Position) -> Report {
    let end = first.head.map_or(0, |head| head.seq);
    if first.fault.is_some() {
        return first;
    }
    if end < anchor.seq {
        let kind = FaultKind::Missing { from: end + 1, to: anchor.seq };
        return Report { fault: Some(Fault { file: at.file, line: at.line, kind }), ..first };
    }
    Report {
        lines: first.lines + second.lines,
        begins: first.begins,
        torn: first.torn + u64::from(first.torn_end) + second.torn,
        ..second
    }
}
