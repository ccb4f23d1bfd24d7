//! One returned node's report, stored at `lost-writes/<epoch>-<node ID>`. Tags are never reused.

use conclave_barrier::{MountId, Owner, Path};
use conclave_kernel::transaction::update;
use conclave_kernel::{Error, Kernel, rows};
use prost::Message;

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
    /// An empty report of a node that had `entries` more log entries than the cluster of `epoch`.
    #[must_use]
    pub fn new(node: &str, epoch: u64, entries: u64) -> Self {
        Self { node: node.to_owned(), epoch, entries, ..Self::default() }
    }

    /// Notes that a part of the node's data could not be compared.
    pub fn warn(&mut self, part: &str, reason: &str) {
        match self.warnings.len() {
            ..WARNINGS_MAX => self.warnings.push(format!("{part} was not compared: {reason}")),
            WARNINGS_MAX => self.warnings.push("further warnings are omitted".to_owned()),
            _ => {}
        }
    }

    /// Stores the report of member `node_id`, or replaces it. Runs on the leader.
    ///
    /// # Errors
    /// A member is too old, or the write failed.
    pub async fn store(&self, kernel: &Kernel, node_id: u64) -> Result<(), Error> {
        kernel.require_feature_level(FEATURE_LEVEL, "the report of lost writes")?;
        let row = path(Some(format!("{}-{node_id}", self.epoch)));
        update(&kernel.barrier, |tx, _| rows::write(tx, &row, self)).await
    }
}

/// The row of a report, or their directory.
pub(crate) fn path(name: Option<String>) -> Path {
    let segments = std::iter::once("lost-writes".to_owned()).chain(name).collect();
    Path { owner: Owner::Cluster, mount: MountId::CORE, segments, flat: false }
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
    }
}
