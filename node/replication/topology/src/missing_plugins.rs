//! The registered plugins that a node cannot run. They run on the leader, so it should lack none.

use prost::Message;

/// The result of a node's latest check of its plugin files, as it is sent to peers. Tags are never
/// reused.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct MissingPlugins {
    /// Identifies the state of the catalog that was checked; 0 for an empty one, or no check.
    #[prost(uint64, tag = "1")]
    catalog: u64,
    /// The positions in that catalog, in ascending order.
    #[prost(uint32, repeated, tag = "2")]
    positions: Vec<u32>,
}

impl MissingPlugins {
    /// `positions` are those of the missing programs in the state `catalog`, in ascending order.
    pub fn new(catalog: u64, positions: Vec<u32>) -> Self {
        Self { catalog, positions }
    }

    /// Decodes a peer's report. An invalid one counts as no check.
    pub fn from_bytes(bytes: &[u8]) -> Self {
        Self::decode(bytes).unwrap_or_default()
    }

    /// Encodes the report for a peer.
    pub fn to_bytes(&self) -> Vec<u8> {
        self.encode_to_vec()
    }

    /// How many programs are missing.
    pub fn count(&self) -> usize {
        self.positions.len()
    }

    /// Whether this node is known to run every plugin that the other does.
    pub(crate) fn is_subset(&self, other: &Self) -> bool {
        self.catalog == other.catalog
            && self.positions.iter().all(|position| other.positions.binary_search(position).is_ok())
    }
}
