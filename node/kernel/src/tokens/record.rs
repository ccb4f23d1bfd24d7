//! What is stored about a token.

use std::collections::BTreeMap;

use conclave_barrier::{NamespaceId, Transaction};
use prost::Message;

use crate::{Error, policy_store};

/// Which kind of token it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum Kind {
    /// Stored; can be renewed, revoked, and have children.
    Service = 0,
    /// Carries its own record; ends by time or with its parent, and can do none of that.
    Batch = 1,
}

/// What a token has to do with a wrapped answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub(crate) enum Wrapping {
    /// Nothing.
    None = 0,
    /// It opens one, which nobody has seen.
    Closed = 1,
    /// It has opened one. It is no token any more, but the mark of one.
    Opened = 2,
}

/// A token, under the keyed hash of its text. Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct TokenRecord {
    /// When it was made.
    #[prost(uint64, tag = "1")]
    pub created_ms: u64,
    /// For people: `root`, `token-build`.
    #[prost(string, tag = "2")]
    pub display_name: String,
    /// The names of its policies, sorted, each once.
    #[prost(string, repeated, tag = "3")]
    pub policies: Vec<String>,
    /// The handle by which it can be looked up and revoked without being known.
    #[prost(string, tag = "4")]
    pub accessor: String,
    /// What it hangs on: the token that made it, by the keyed hash of its text, or the row that stands for
    /// the auth method that gave it (see `auth_mount.rs`). Empty: nothing.
    #[prost(bytes = "vec", tag = "5")]
    pub parent: Vec<u8>,
    /// Where it was made: `auth/token/create`.
    #[prost(string, tag = "6")]
    pub path: String,
    /// Given by its maker, shown to whoever looks it up.
    #[prost(btree_map = "string, string", tag = "7")]
    pub metadata: BTreeMap<String, String>,
    /// How long it was given; 0: for ever.
    #[prost(uint64, tag = "8")]
    pub ttl_ms: u64,
    /// When it ends, in stamped time; 0: never.
    #[prost(uint64, tag = "9")]
    pub expires_ms: u64,
    /// The longest it may live from its making on, whatever is renewed; 0: no such bound.
    #[prost(uint64, tag = "10")]
    pub explicit_max_ttl_ms: u64,
    /// Not 0: each renewal is for this long, for ever.
    #[prost(uint64, tag = "11")]
    pub period_ms: u64,
    /// How often it can still be used; 0: as often as it likes.
    #[prost(uint64, tag = "12")]
    pub uses_left: u64,
    /// Its kind.
    #[prost(enumeration = "Kind", tag = "13")]
    pub kind: i32,
    /// Networks it works from; empty: from everywhere.
    #[prost(string, repeated, tag = "14")]
    pub bound_cidrs: Vec<String>,
    /// The role that made it; empty: none.
    #[prost(string, tag = "15")]
    pub role: String,
    /// Whether it can be renewed.
    #[prost(bool, tag = "16")]
    pub renewable: bool,
    /// When it was last renewed; 0: never.
    #[prost(uint64, tag = "17")]
    pub renewed_ms: u64,
    /// It was revoked alone: it opens nothing, but its children live on as orphans.
    #[prost(bool, tag = "18")]
    pub revoked_alone: bool,
    /// The longest it may live in all by its role or mount, from its making on; 0: the system's.
    #[prost(uint64, tag = "19")]
    pub max_ttl_ms: u64,
    /// Who holds it; empty: it stands for nobody.
    #[prost(string, tag = "20")]
    pub entity_id: String,
    /// Whether it opens a wrapped answer. Nothing but [`crate::wrapping`] makes such a token.
    #[prost(enumeration = "Wrapping", tag = "21")]
    pub wrapping: i32,
    /// The namespace that it was made in; empty: the root.
    #[prost(bytes = "vec", tag = "22")]
    pub namespace: Vec<u8>,
    /// The cluster's epoch in which its uses are counted; 0 where they are not.
    #[prost(uint64, tag = "24")]
    pub uses_epoch: u64,
    /// How many bytes of `path` are the mount's of the auth method that gave it; 0: no login did.
    #[prost(uint32, tag = "25")]
    pub mount_path_bytes: u32,
    /// The auth method's data for renewals. It is never shown.
    #[prost(bytes = "bytes", tag = "26")]
    pub login_private: bytes::Bytes,
}

impl TokenRecord {
    /// Whether it may still stand above its children at this time.
    pub(crate) fn stands(&self, now_ms: u64) -> bool {
        self.revoked_alone || self.expires_ms == 0 || now_ms < self.expires_ms
    }

    /// Whether it opens anything at this time, as far as its own row tells.
    pub fn lives(&self, now_ms: u64) -> bool {
        !self.revoked_alone && self.wrapping() != Wrapping::Opened && self.stands(now_ms)
    }

    /// Whether it opens a wrapped answer that nobody has seen.
    pub fn wraps(&self) -> bool {
        self.wrapping() == Wrapping::Closed
    }

    /// Whether it has opened one, and its time is not over.
    pub(crate) fn was_opened(&self, now_ms: u64) -> bool {
        self.wrapping() == Wrapping::Opened && self.stands(now_ms)
    }

    /// Whether the count of its uses may be wrong: the state went back in time since it was made, and
    /// some that were taken may be there again.
    pub(crate) fn is_miscounted(&self, epoch: u64) -> bool {
        self.uses_left > 0 && self.uses_epoch != epoch
    }

    /// The namespace that it was made in: it counts there and in those below.
    pub fn namespace(&self) -> Result<NamespaceId, Error> {
        if self.namespace.is_empty() {
            return Ok(NamespaceId::ROOT);
        }
        let id = self.namespace.as_slice().try_into().map(NamespaceId);
        id.map_err(|_| Error::internal("a token has an invalid namespace"))
    }

    /// Whether it was made in the namespace that the transaction is in.
    pub fn is_of(&self, tx: &Transaction) -> bool {
        self.namespace().is_ok_and(|namespace| namespace == tx.namespace())
    }

    /// Whether no token made it that still stands above it.
    pub fn is_orphan(&self) -> bool {
        self.parent.is_empty() || self.mount_path_bytes > 0
    }

    /// False for the parent record of an auth mount.
    pub fn has_accessor(&self) -> bool {
        !self.accessor.is_empty()
    }

    /// Seconds until it ends; 0 where it never does.
    pub fn ttl_s(&self, now_ms: u64) -> u64 {
        self.expires_ms.saturating_sub(now_ms).div_ceil(1000)
    }

    /// Whether it is stored nowhere, so that it cannot be changed, found by accessor or be a parent.
    pub fn is_batch(&self) -> bool {
        self.kind() == Kind::Batch
    }

    /// Whether it may do everything.
    pub fn is_root(&self) -> bool {
        self.policies.iter().any(|policy| policy == policy_store::ROOT_POLICY)
    }
}

/// What is stored under the keyed hash of an accessor.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct AccessorRecord {
    /// The keyed hash of the token's text.
    #[prost(bytes = "vec", tag = "1")]
    pub(crate) token_hash: Vec<u8>,
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The layouts on disk: a change here locks everybody out.
    #[test]
    fn golden_layouts() {
        let mut record = TokenRecord {
            created_ms: 1,
            display_name: "d".into(),
            policies: vec!["p".into(), "q".into()],
            accessor: "a".into(),
            ..TokenRecord::default()
        };
        assert_eq!(hex::encode(record.encode_to_vec()), "08011201641a01701a0171220161");
        record = TokenRecord {
            parent: vec![9],
            path: "x".into(),
            ttl_ms: 2,
            expires_ms: 3,
            explicit_max_ttl_ms: 4,
            period_ms: 5,
            uses_left: 6,
            bound_cidrs: vec!["c".into()],
            role: "r".into(),
            renewable: true,
            renewed_ms: 7,
            revoked_alone: true,
            max_ttl_ms: 8,
            entity_id: "e".into(),
            wrapping: Wrapping::Opened as i32,
            namespace: vec![8],
            uses_epoch: 9,
            mount_path_bytes: 10,
            ..TokenRecord::default()
        };
        record.metadata.insert("k".into(), "v".into());
        assert_eq!(
            hex::encode(record.encode_to_vec()),
            "2a01093201783a060a016b1201764002480350045805600672016\
             37a01728001018801079001019801\
             08a2010165a80102b2010108c00109c8010a"
                .replace(' ', "")
        );
        record = TokenRecord { login_private: "p".into(), ..TokenRecord::default() };
        assert_eq!(hex::encode(record.encode_to_vec()), "d2010170");
        let pointer = AccessorRecord { token_hash: vec![9] };
        assert_eq!(hex::encode(pointer.encode_to_vec()), "0a0109");
    }

    #[test]
    fn time_ends_a_token_and_what_hangs_on_it() {
        let record = TokenRecord { expires_ms: 10, ..TokenRecord::default() };
        assert!(record.lives(9) && !record.lives(10) && !record.stands(10));
        let alone = TokenRecord { revoked_alone: true, ..record };
        assert!(!alone.lives(9) && alone.stands(10), "its children go on");
        assert!(TokenRecord::default().lives(u64::MAX));
    }
}
