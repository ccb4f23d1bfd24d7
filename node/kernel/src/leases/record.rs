//! Lease records.

use conclave_barrier::NamespaceId;
use prost::Message;

use crate::expiration::LeaseId;

/// An active lease, stored under its ID. Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct LeaseRecord {
    /// The ID of the issuing mount.
    #[prost(bytes = "vec", tag = "1")]
    pub mount: Vec<u8>,
    /// The length of the mount path within the lease ID.
    #[prost(uint32, tag = "2")]
    pub mount_path_bytes: u32,
    /// The engine's private data.
    #[prost(bytes = "bytes", tag = "3")]
    pub private: bytes::Bytes,
    /// The keyed hash of the owning token, or empty.
    #[prost(bytes = "vec", tag = "4")]
    pub(crate) owner: Vec<u8>,
    /// The issue time.
    #[prost(uint64, tag = "5")]
    pub issued_ms: u64,
    /// The expiry time.
    #[prost(uint64, tag = "6")]
    pub expires_ms: u64,
    /// When it was last renewed; 0: never.
    #[prost(uint64, tag = "7")]
    pub renewed_ms: u64,
    /// The granted TTL.
    #[prost(uint64, tag = "8")]
    pub ttl_ms: u64,
    /// The expiry that no renewal can exceed.
    #[prost(uint64, tag = "9")]
    pub(crate) latest_ms: u64,
    #[prost(bool, tag = "10")]
    pub renewable: bool,
    /// Whether the lease is provisional: its credential may not exist, and no client has received
    /// it.
    #[prost(bool, tag = "11")]
    pub(crate) provisional: bool,
}

/// An ended lease that awaits revocation by its engine. Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct OutgoingRecord {
    #[prost(string, tag = "1")]
    pub id: String,
    /// The lease at the time it ended.
    #[prost(message, required, tag = "2")]
    pub lease: LeaseRecord,
    /// The number of failed attempts.
    #[prost(uint32, tag = "3")]
    pub failures: u32,
    /// The time of the last failure.
    #[prost(uint64, tag = "4")]
    pub failed_ms: u64,
    /// The time of the next attempt; 0 for immediately.
    #[prost(uint64, tag = "5")]
    pub next_ms: u64,
    /// The engine's last error message.
    #[prost(string, tag = "6")]
    pub error: String,
    /// Whether the record is deleted after one attempt, even a failed one.
    #[prost(bool, tag = "7")]
    pub(crate) forced: bool,
    /// Whether this is the second revocation of a provisional lease.
    #[prost(bool, tag = "8")]
    pub(crate) again: bool,
}

impl OutgoingRecord {
    /// The lease ID, if it belongs to this namespace.
    pub fn id_in(&self, namespace: NamespaceId) -> Option<LeaseId> {
        LeaseId::parse(&self.id).filter(|id| id.namespace() == namespace)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::expiration::{RevocationRecord, TokenIndexRecord};

    /// The layouts on disk: a change here forgets what was lent.
    #[test]
    fn golden_layouts() {
        let lease = LeaseRecord {
            mount: vec![1],
            mount_path_bytes: 2,
            private: vec![3].into(),
            owner: vec![4],
            issued_ms: 5,
            expires_ms: 6,
            renewed_ms: 7,
            ttl_ms: 8,
            latest_ms: 9,
            renewable: true,
            provisional: true,
        };
        let hex = |bytes: Vec<u8>| hex::encode(bytes);
        let body = "0a010110021a010322010428053006380740084809500158 01".replace(' ', "");
        assert_eq!(hex(lease.encode_to_vec()), body);
        let outgoing = OutgoingRecord {
            id: "i".into(),
            lease,
            failures: 1,
            failed_ms: 2,
            next_ms: 3,
            error: "e".into(),
            forced: true,
            again: true,
        };
        let text = format!("0a01691219{body}180120022803320165 38014001").replace(' ', "");
        assert_eq!(hex(outgoing.encode_to_vec()), text);
        let owner = TokenIndexRecord { above: vec![1], second: 2 };
        assert_eq!(hex(owner.encode_to_vec()), "0a01011002");
        let ending = RevocationRecord {
            token: vec![1],
            path: "p".into(),
            mount: vec![2],
            ordered_ms: 3,
            forced: true,
        };
        assert_eq!(hex(ending.encode_to_vec()), "0a01011201701a010220032801");
    }
}
