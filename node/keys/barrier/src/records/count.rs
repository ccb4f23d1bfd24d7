//! The stored message count of a data key, which keeps the key within AES-GCM's usage limit.

/// ```text
/// protobuf, encrypted with a key derived from the root key; one row per data key:
///   1 format    uint32, 1
///   2 reserved  uint64, an upper bound on the messages that the key has encrypted; never decreases
/// ```
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct CountRow {
    #[prost(uint32, tag = "1")]
    pub(crate) format: u32,
    #[prost(uint64, tag = "2")]
    pub(crate) reserved: u64,
}
