//! The stored handover record, from which unsealed nodes obtain a rotated root key.

/// ```text
/// protobuf, not encrypted:
///   1 made_ms  uint64, the leader's clock at the last rotation
///   2 links    repeated AES-GCM record of 65 bytes, oldest first: a root key, encrypted with a key
///              derived from the previous root key
/// ```
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct HandoverRow {
    #[prost(uint64, tag = "1")]
    pub(crate) made_ms: u64,
    #[prost(bytes = "bytes", repeated, tag = "2")]
    pub(crate) links: Vec<bytes::Bytes>,
}
