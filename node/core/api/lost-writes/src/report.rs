//! One returned node's report, stored at `lost-writes/<epoch>-<node ID>`. Tags are never reused.

use conclave_barrier::Transaction;
use conclave_kernel::transaction::update;
use conclave_kernel::{Error, Kernel, rows};
use prost::Message;

use crate::findings::Summary;
use crate::layout::{self, Branch, Position, reports};

/// The changes that a node had, and the promoted cluster lacks.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub struct Report {
    #[prost(string, tag = "1")]
    pub(crate) node: String,
    #[prost(uint64, tag = "2")]
    pub(crate) epoch: u64,
    /// The number of log entries that the cluster lacks.
    #[prost(uint64, tag = "3")]
    pub(crate) entries: u64,
    #[prost(message, repeated, tag = "4")]
    pub(crate) writes: Vec<LostWrite>,
    /// The number of changes that did not fit.
    #[prost(uint64, tag = "5")]
    pub(crate) omitted: u64,
    /// What could not be compared.
    #[prost(string, repeated, tag = "6")]
    pub(crate) warnings: Vec<String>,
    /// The history that the node uploads; empty if it uploads nothing.
    #[prost(string, tag = "7")]
    pub(crate) branch: String,
    #[prost(message, optional, tag = "8")]
    pub(crate) position: Option<Position>,
}

/// The last change of one row.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Message)]
#[prost(skip_debug)]
pub(crate) struct LostWrite {
    #[prost(string, tag = "1")]
    pub(crate) namespace: String,
    #[prost(string, tag = "2")]
    pub(crate) mount: String,
    #[prost(string, tag = "3")]
    pub(crate) key: String,
    /// Its revision in the old cluster, or 0 for a deletion.
    #[prost(uint64, tag = "4")]
    pub(crate) revision: u64,
}

impl Report {
    /// Creates an empty report for a node with `entries` log entries that the cluster of `epoch`
    /// lacks.
    #[must_use]
    pub fn new(node: &str, epoch: u64, entries: u64) -> Self {
        Self { node: node.to_owned(), epoch, entries, ..Self::default() }
    }

    /// Notes that a part of the node's data could not be compared.
    pub fn warn(&mut self, part: &str, reason: &str) {
        add_warning(&mut self.warnings, part, reason);
    }

    /// Stores the report of member `node_id`, or replaces it. Runs on the leader.
    ///
    /// # Errors
    /// A member is too old, or the write failed.
    pub async fn store(&self, kernel: &Kernel, node_id: u64) -> Result<(), Error> {
        kernel.require_feature_level(FEATURE_LEVEL, "the report of lost writes")?;
        let can_alert = kernel.operator.feature_level() >= layout::FEATURE_LEVEL;
        update(&kernel.barrier, |tx, _| self.put(tx, node_id, can_alert)).await
    }

    pub(crate) fn put(
        &self,
        tx: &mut Transaction,
        node_id: u64,
        can_alert: bool,
    ) -> Result<(), Error> {
        let row = reports(Some(format!("{}-{node_id}", self.epoch)));
        let (stored, mut new) = (rows::read::<Self>(tx, &row)?, self.clone());
        // A repeated comparison no longer finds the deletions that have been repaired.
        if let Some(stored) = stored.as_ref().filter(|it| it.writes.len() > self.writes.len()) {
            new.writes.clone_from(&stored.writes);
        }
        let is_changed = stored.as_ref() != Some(&new);
        if can_alert {
            let is_news = is_changed && (!self.warnings.is_empty() || !self.is_uploaded(tx)?);
            let reported_epoch = tx.view().epoch();
            Summary::change(tx, |it| Summary {
                is_alerting: it.is_alerting || is_news,
                reported_epoch,
                ..it
            })?;
        }
        if is_changed { rows::write(tx, &row, &new) } else { Ok(()) }
    }

    /// Whether the cluster has received the node's lost rows, from this node or from one with at
    /// least as much log.
    pub(crate) fn is_uploaded(&self, tx: &mut Transaction) -> Result<bool, Error> {
        let Some(position) = self.position else { return Ok(self.entries == 0) };
        let branch = Branch::load(tx, &self.branch)?;
        Ok(branch.is_some_and(|it| it.finished >= Some(position)))
    }

    /// Returns the node's own warnings, followed by the parts that the upload of its lost rows
    /// could not read.
    pub(crate) fn all_warnings(&self, tx: &mut Transaction) -> Result<Vec<String>, Error> {
        let branch = self.position.map_or(Ok(None), |_| Branch::load(tx, &self.branch))?;
        Ok([self.warnings.clone(), branch.unwrap_or_default().gaps].concat())
    }
}

pub(crate) fn add_warning(warnings: &mut Vec<String>, part: &str, reason: &str) {
    let warning = format!("{part} was not compared: {reason}");
    match warnings.len() {
        _ if warnings.contains(&warning) => {}
        ..WARNINGS_MAX => warnings.push(warning),
        WARNINGS_MAX => warnings.push("further warnings are omitted".to_owned()),
        _ => {}
    }
}

const FEATURE_LEVEL: u32 = 4;
const WARNINGS_MAX: usize = 32;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_format_is_stable() {
        let [namespace, mount, key, warning] = ["n", "m", "k", "w"].map(String::from);
        let writes = vec![LostWrite { namespace, mount, key, revision: 4 }];
        let report =
            Report { writes, omitted: 5, warnings: vec![warning], ..Report::new("x", 2, 3) };
        let golden = b"\x0a\x01x\x10\x02\x18\x03\x22\x0b\x0a\x01n\x12\x01m\x1a\x01k\x20\x04\x28\x05\x32\x01w";
        assert_eq!(report.encode_to_vec(), golden);
        let report = Report { branch: "b".into(), position: Some(Position::default()), ..report };
        assert_eq!(report.encode_to_vec()[golden.len()..], *b"\x3a\x01b\x42\x00");
    }
}
