//! The index of what was deleted and can be restored. `conclave-sys-api` restores and erases it.
//!
//! ```text
//! trash/entries/<a>/<b>/<id>   an entry; its ID starts with the time, and so do `a` and `b`
//! ```
//!
//! An entry expires when the cluster's current retention has passed since the deletion, so the
//! order of IDs is also the order of expiry.

use std::collections::BTreeMap;

use bytes::Bytes;
use conclave_barrier::{NamespaceId, Path, Transaction};
use conclave_ports::Ports;
use prost::Message;
use zeroize::Zeroizing;

use crate::namespaces::NamespaceTable;
use crate::{Error, cluster_secrets, errors, rows};

/// The feature level that introduced the trash and policy versions.
pub const LEVEL: u32 = 4;

/// The feature level that introduced guards, closed logins, and the trash for identity objects,
/// MFA, token roles and quotas.
pub const GUARDS_LEVEL: u32 = 6;

/// The warning of a deletion that goes to the trash of a full disk.
pub const DISK_FULL_WARNING: &str = "the disk is full, and this deletion frees no space until you \
                                     erase it with `conclave trash purge`";

/// The cluster secret with the retention. Without it, as after an upgrade, the trash is off.
const RETENTION_RECORD: &str = "trash-retention";

/// The cluster secret with the time before which deletions expired under an earlier retention.
#[doc(hidden)]
pub const EXPIRED_RECORD: &str = "trash-expired";

const RETENTION_MS_DEFAULT: u64 = 7 * 24 * 3_600_000;

/// Longer display names are truncated.
const NAME_BYTES_MAX: usize = 128;

/// One deletion. Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
#[non_exhaustive]
pub struct Entry {
    /// Unique, and ordered by time.
    #[prost(string, tag = "1")]
    pub id: String,
    /// What was deleted, such as `policy` or `kv-v2`.
    #[prost(string, tag = "2")]
    pub kind: String,
    /// The ID of the mount whose engine deleted it; empty for mounts, namespaces and policies.
    #[prost(bytes = "vec", tag = "3")]
    pub mount: Vec<u8>,
    /// Its path in that mount, or else in the namespace.
    #[prost(string, tag = "4")]
    pub name: String,
    /// The cluster time of the deletion.
    #[prost(uint64, tag = "5")]
    pub deleted_ms: u64,
    /// Who deleted it.
    #[prost(message, required, tag = "6")]
    pub actor: Actor,
    /// How many entries inside it a restore in progress has brought back.
    #[prost(uint64, tag = "7")]
    pub contents_restored: u64,
    /// The start of the hash of the token that deleted it. Empty below [`GUARDS_LEVEL`].
    #[prost(bytes = "vec", tag = "8")]
    pub deleter_id: Vec<u8>,
    /// The first entries that a restore in progress has brought back.
    #[prost(message, repeated, tag = "9")]
    pub contents: Vec<Content>,
    /// How long before this entry the earliest of all those was deleted.
    #[prost(uint64, tag = "10")]
    pub contents_lead_ms: u64,
    /// Whether it was a step in ending access, such as a project's deletion. Restoring its mount or
    /// namespace does not undo that.
    #[prost(bool, tag = "11")]
    pub ended_access: bool,
}

/// An entry that was restored with its mount or namespace. Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
#[non_exhaustive]
pub struct Content {
    /// See [`Entry::kind`].
    #[prost(string, tag = "1")]
    pub kind: String,
    /// Its path in its namespace.
    #[prost(string, tag = "2")]
    pub path: String,
    /// The warnings of its restore.
    #[prost(string, repeated, tag = "3")]
    pub warnings: Vec<String>,
}

/// What a DELETE removed from an engine that has no trash hooks. Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
#[prost(skip_debug)]
#[non_exhaustive]
pub struct Removed {
    /// The deleted rows, by path.
    #[prost(btree_map = "string, bytes", tag = "1")]
    pub rows: BTreeMap<String, Bytes>,
    /// The cancelled jobs, with the cluster time at which each was due.
    #[prost(btree_map = "string, uint64", tag = "2")]
    pub jobs: BTreeMap<String, u64>,
}

/// The token that made a change. Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
#[non_exhaustive]
pub struct Actor {
    /// Its display name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// Its entity, or empty.
    #[prost(string, tag = "2")]
    pub entity_id: String,
    /// Its accessor; empty for a batch token.
    #[prost(string, tag = "3")]
    pub accessor: String,
    /// The stored ID of its namespace.
    #[prost(bytes = "vec", tag = "4")]
    pub namespace: Vec<u8>,
}

impl Actor {
    /// The actor of a request with this token.
    pub fn of(token: &crate::tokens::TokenRecord) -> Self {
        let name = &token.display_name[..token.display_name.floor_char_boundary(NAME_BYTES_MAX)];
        let (entity_id, accessor) = (token.entity_id.clone(), token.accessor.clone());
        Self { name: name.into(), entity_id, accessor, namespace: token.namespace.clone() }
    }
}

impl Entry {
    /// An entry with a new ID, in which the revision orders the deletions of one millisecond.
    pub fn make(ports: &Ports, tx: &Transaction, actor: Actor, now_ms: u64) -> Self {
        let (order, random) = (tx.view().revision() & 0xffff, hex::encode(ports.random::<5>()));
        let id = format!("{}{order:04x}{random}", id_prefix(now_ms));
        Self { id, deleted_ms: now_ms, actor, ..Self::default() }
    }

    /// Whether one token is known to have deleted both entries.
    pub fn has_deleter_of(&self, other: &Self) -> bool {
        if !self.deleter_id.is_empty() && !other.deleter_id.is_empty() {
            return self.deleter_id == other.deleter_id;
        }
        self.actor == other.actor && !self.actor.accessor.is_empty()
    }

    /// Writes the entry.
    pub fn store(&self, tx: &mut Transaction) -> Result<(), Error> {
        rows::write(tx, &entry_row(&self.id), self)
    }
}

/// How the IDs of the deletions at this time begin.
pub fn id_prefix(time_ms: u64) -> String {
    format!("{time_ms:011x}")
}

/// An entry's row. Its directories span 4.7 hours and 66 seconds, which keeps listings short.
pub fn entry_row(id: &str) -> Path {
    rows::trash(&format!("entries/{id:.5}/{id:.7}/{id}"))
}

/// The cluster secret that gives a new cluster the default retention.
pub fn default_retention() -> (String, Zeroizing<Vec<u8>>) {
    (RETENTION_RECORD.into(), RETENTION_MS_DEFAULT.to_be_bytes().to_vec().into())
}

/// How long deleted data is kept; 0 if the trash is off.
pub fn retention_ms(tx: &mut Transaction) -> Result<u64, Error> {
    let Some(bytes) = cluster_secrets::get(tx, RETENTION_RECORD)? else { return Ok(0) };
    let retention_ms = bytes.as_slice().try_into().map(u64::from_be_bytes);
    retention_ms.map_err(|_| Error::internal("the trash retention is corrupt"))
}

/// Sets the retention. Turning the trash off stores nothing, so it works on a full disk.
pub fn set_retention_ms(tx: &mut Transaction, retention_ms: u64) -> Result<(), Error> {
    match retention_ms {
        0 => tx.delete(&rows::cluster_secret(RETENTION_RECORD)).map_err(errors::from_barrier),
        _ => cluster_secrets::put(tx, RETENTION_RECORD, &retention_ms.to_be_bytes()),
    }
}

/// Whether a mount of the transaction's namespace is in the trash.
pub fn has_mount(tx: &mut Transaction, id: &[u8]) -> Result<bool, Error> {
    Ok(rows::read::<()>(tx, &rows::retained_mount(id))?.is_some())
}

/// Whether a namespace is in the trash. Purging a namespace also purges its deleted children.
pub fn has_namespace(
    tx: &mut Transaction,
    table: &NamespaceTable,
    mut id: NamespaceId,
) -> Result<bool, Error> {
    let mut is_deleted = false;
    while let Some(namespace) = table.by_id(id).filter(|namespace| namespace.removed) {
        if tx.revision_of(&rows::retained_namespace(&id.0)).map_err(errors::from_barrier)? == 0 {
            return Ok(false);
        }
        (is_deleted, id) = (true, namespace.parent()?);
    }
    Ok(is_deleted)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_layout() {
        let entry = Entry {
            id: "i".into(),
            kind: "k".into(),
            mount: vec![3],
            name: "n".into(),
            deleted_ms: 5,
            actor: Actor {
                name: "a".into(),
                entity_id: "b".into(),
                accessor: "c".into(),
                namespace: vec![4],
            },
            contents_restored: 7,
            ..Entry::default()
        };
        let encoded = hex::encode(entry.encode_to_vec());
        assert_eq!(encoded, "0a016912016b1a010322016e2805320c0a01611201621a01632201043807");
        assert_eq!(
            entry_row("123456789").segments.join("/"),
            "trash/entries/12345/1234567/123456789"
        );
        let contents =
            vec![Content { kind: "k".into(), path: "p".into(), warnings: vec!["w".into()] }];
        let entry = Entry { deleter_id: vec![8], contents, contents_lead_ms: 10, ..entry };
        assert_eq!(
            hex::encode(entry.encode_to_vec()),
            encoded + "4201084a090a016b1201701a0177500a"
        );
        let entry = Entry { ended_access: true, ..Entry::default() };
        assert_eq!(hex::encode(entry.encode_to_vec()), "32005801");
        let removed =
            Removed { rows: [("r".into(), "v".into())].into(), jobs: [("j".into(), 2)].into() };
        assert_eq!(hex::encode(removed.encode_to_vec()), "0a060a017212017612050a016a1002");
        assert_eq!(hex::encode(&*default_retention().1), "00000000240c8400");
    }
}
