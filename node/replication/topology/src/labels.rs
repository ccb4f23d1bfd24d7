//! A node's location, from its configuration.

use prost::Message;

/// A node's labels, as they are sent to peers and stored. Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
#[non_exhaustive]
pub struct Labels {
    /// The node's region; empty if it has none.
    #[prost(string, tag = "1")]
    pub region: String,
    /// The node's redundancy zone within its region; empty if it has none.
    #[prost(string, tag = "2")]
    pub zone: String,
    /// Whether the node only votes, and never has a key.
    #[prost(bool, tag = "3")]
    pub tiebreaker: bool,
}

impl Labels {
    /// Describes a valid name, for error messages.
    pub const EXPECTED: &str = "at most 128 bytes of text without control characters";

    /// Whether a region or zone can have this name.
    pub fn is_valid_name(name: &str) -> bool {
        name.len() <= NAME_BYTES_MAX && !name.contains(char::is_control)
    }

    /// Decodes and validates a peer's labels.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let labels = Self::decode(bytes).ok()?;
        (Self::is_valid_name(&labels.region) && Self::is_valid_name(&labels.zone)).then_some(labels)
    }

    /// Encodes the labels for a peer.
    pub fn to_bytes(&self) -> Vec<u8> {
        self.encode_to_vec()
    }

    /// Whether autopilot decides if the node votes, because it is in a redundancy zone.
    pub fn is_zoned(&self) -> bool {
        !self.zone.is_empty() && !self.tiebreaker
    }

    /// Whether both nodes are in the same redundancy zone.
    pub fn shares_zone(&self, other: &Self) -> bool {
        self.is_zoned() && self == other
    }
}

const NAME_BYTES_MAX: usize = 128;
