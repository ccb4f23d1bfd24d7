//! The stored records of namespaces.

use std::collections::BTreeMap;

use conclave_barrier::NamespaceId;
use prost::Message;

use crate::Error;

/// The namespaces of one shard or, before the table is split, all of them. Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
pub(super) struct TableRecord {
    #[prost(message, repeated, tag = "1")]
    pub(super) namespaces: Vec<NamespaceRecord>,
}

/// The table's head row, which replaces the [`TableRecord`] after sharding. Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
pub(super) struct HeadRecord {
    /// Always 1. Its wire type keeps an older version from reading this as an empty table.
    #[prost(uint32, tag = "1")]
    pub(super) format: u32,
    /// Each shard's version, which every write to that shard increments.
    #[prost(uint64, repeated, tag = "2")]
    pub(super) versions: Vec<u64>,
}

/// A namespace. Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct NamespaceRecord {
    /// The namespace ID: 16 random bytes.
    #[prost(bytes = "vec", tag = "1")]
    pub id: Vec<u8>,
    /// The full path with a trailing slash, such as `team/build/`.
    #[prost(string, tag = "2")]
    pub path: String,
    /// The parent's ID; empty for the root namespace.
    #[prost(bytes = "vec", tag = "3")]
    pub parent: Vec<u8>,
    /// User-defined metadata.
    #[prost(btree_map = "string, string", tag = "4")]
    pub custom_metadata: BTreeMap<String, String>,
    /// The revision just before the namespace was created. Policies stored in format 1 up to
    /// that revision grant nothing in it.
    #[prost(uint64, tag = "5")]
    pub made_after: u64,
    /// The keyed hash of the API unlock key, or empty if it is not locked.
    #[prost(bytes = "vec", tag = "6")]
    pub lock: Vec<u8>,
    /// Whether it is deleted: unreachable, and awaiting cleanup.
    #[prost(bool, tag = "7")]
    pub removed: bool,
    /// Its unseal configuration, if it can be sealed.
    #[prost(message, optional, tag = "8")]
    pub seal: Option<ShareRecord>,
}

/// The key shares of a namespace. While it is sealed, only they can decrypt its secret. Tags are
/// never reused.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ShareRecord {
    /// The number of shares.
    #[prost(uint32, tag = "1")]
    pub shares: u32,
    /// The number of required shares.
    #[prost(uint32, tag = "2")]
    pub threshold: u32,
    /// The secret, encrypted with the key that the shares reconstruct.
    #[prost(bytes = "vec", tag = "4")]
    pub sealed: Vec<u8>,
}

impl NamespaceRecord {
    /// Its ID.
    pub fn id(&self) -> Result<NamespaceId, Error> {
        id_of(&self.id)
    }

    /// Its parent's ID.
    pub fn parent(&self) -> Result<NamespaceId, Error> {
        id_of(&self.parent)
    }

    /// Whether it is the root namespace.
    pub fn is_root(&self) -> bool {
        self.path.is_empty()
    }

    /// Whether its API is locked.
    pub fn is_locked(&self) -> bool {
        !self.lock.is_empty()
    }

    /// Its path relative to `above`, or `None` if it is not a descendant.
    pub fn below(&self, above: &str) -> Option<&str> {
        self.path.strip_prefix(above).filter(|rest| !rest.is_empty())
    }
}

/// Parses a stored namespace ID. An empty one is the root namespace.
pub(super) fn id_of(bytes: &[u8]) -> Result<NamespaceId, Error> {
    if bytes.is_empty() {
        return Ok(NamespaceId::ROOT);
    }
    let id = bytes.try_into().map(NamespaceId);
    id.map_err(|_| Error::internal("a namespace's id has the wrong length"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_layout() {
        let mut namespace = NamespaceRecord {
            id: vec![1],
            path: "a/".into(),
            parent: vec![2],
            made_after: 3,
            lock: vec![4],
            removed: true,
            seal: Some(ShareRecord { shares: 5, threshold: 6, sealed: vec![7] }),
            ..NamespaceRecord::default()
        };
        namespace.custom_metadata.insert("k".into(), "v".into());
        let table = TableRecord { namespaces: vec![namespace] };
        assert_eq!(
            hex::encode(table.encode_to_vec()),
            "0a220a01011202612f1a010222060a016b1201762803320104\
             3801420708051006 220107"
                .replace(' ', "")
        );
    }

    #[test]
    fn golden_head_does_not_decode_as_a_table() {
        let head = HeadRecord { format: 1, versions: vec![0, 2, 300] }.encode_to_vec();
        assert_eq!(hex::encode(&head), "080112040002ac02");
        assert!(TableRecord::decode(head.as_slice()).is_err());
    }
}
