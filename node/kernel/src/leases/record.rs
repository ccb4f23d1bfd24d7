//! What is stored about leases.

use conclave_barrier::NamespaceId;
use prost::Message;

use crate::expiration::LeaseId;

/// A lease that lives, under its id. Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct LeaseRecord {
    /// Which mount lent it.
    #[prost(bytes = "vec", tag = "1")]
    pub mount: Vec<u8>,
    /// How many bytes of the id were the mount's path.
    #[prost(uint32, tag = "2")]
    pub mount_path_bytes: u32,
    /// The engine's own.
    #[prost(bytes = "bytes", tag = "3")]
    pub private: bytes::Bytes,
    /// The keyed hash of the token that it ends with; empty: none.
    #[prost(bytes = "vec", tag = "4")]
    pub(crate) holder: Vec<u8>,
    /// When it was made.
    #[prost(uint64, tag = "5")]
    pub issued_ms: u64,
    /// When it ends.
    #[prost(uint64, tag = "6")]
    pub expires_ms: u64,
    /// When it was last renewed; 0: never.
    #[prost(uint64, tag = "7")]
    pub renewed_ms: u64,
    /// How long it was given.
    #[prost(uint64, tag = "8")]
    pub ttl_ms: u64,
    /// When it ends at the latest, whatever is renewed.
    #[prost(uint64, tag = "9")]
    pub(crate) latest_ms: u64,
    #[prost(bool, tag = "10")]
    pub renewable: bool,
    /// What it stands for may not be there yet, and nobody was told of it.
    #[prost(bool, tag = "11")]
    pub(crate) intended: bool,
}

/// An ended lease, until its engine has taken back what it lent. Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct OutgoingRecord {
    #[prost(string, tag = "1")]
    pub id: String,
    /// As it was when it ended.
    #[prost(message, required, tag = "2")]
    pub lease: LeaseRecord,
    /// How often the engine failed.
    #[prost(uint32, tag = "3")]
    pub failures: u32,
    /// When it failed last.
    #[prost(uint64, tag = "4")]
    pub failed_ms: u64,
    /// When it is tried again; 0: now.
    #[prost(uint64, tag = "5")]
    pub next_ms: u64,
    /// What the engine said last, for an operator.
    #[prost(string, tag = "6")]
    pub error: String,
    /// It is tried once, and given up whatever comes of that.
    #[prost(bool, tag = "7")]
    pub(crate) forced: bool,
    /// The engine took back what was only intended, and is asked once more.
    #[prost(bool, tag = "8")]
    pub(crate) again: bool,
}

impl OutgoingRecord {
    /// The id, where it is that of a lease of this namespace.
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
            holder: vec![4],
            issued_ms: 5,
            expires_ms: 6,
            renewed_ms: 7,
            ttl_ms: 8,
            latest_ms: 9,
            renewable: true,
            intended: true,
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
        let holder = TokenIndexRecord { above: vec![1], second: 2 };
        assert_eq!(hex(holder.encode_to_vec()), "0a01011002");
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
