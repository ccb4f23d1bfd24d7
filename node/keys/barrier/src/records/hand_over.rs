//! The record by which unsealed nodes come to a new root key.

/// ```text
/// protobuf, in clear:
///   1 made_ms  uint64, the cluster's time when the last link was made
///   2 links    repeated sealed record of 65 bytes (see `aead`), oldest first: a root key under a key
///              derived from the one before it
/// ```
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct HandOverRow {
    #[prost(uint64, tag = "1")]
    pub(crate) made_ms: u64,
    #[prost(bytes = "bytes", repeated, tag = "2")]
    pub(crate) links: Vec<bytes::Bytes>,
}
