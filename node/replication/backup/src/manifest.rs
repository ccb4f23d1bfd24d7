//! `meta.json`: the unencrypted metadata of a backup.

use conclave_proto::v1::{self, SnapshotHeader};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::{BackupError, PublicKey, changed, layout};

/// Backup metadata. It is signed, and must agree with the header of the state file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Manifest {
    /// The format version, 1 or 2.
    pub format: u32,
    /// The version of the program that wrote it.
    pub version: String,
    /// The creation time by the serving node's clock, in RFC 3339.
    pub created: String,
    /// 16 bytes in hex.
    pub cluster_id: String,
    /// The cluster's display name.
    pub cluster_name: String,
    /// The epoch of the state.
    pub epoch: u64,
    /// The last log entry in it.
    pub index: u64,
    /// The term of that entry.
    pub term: u64,
    /// The leader that wrote that entry.
    pub leader_id: u64,
    /// The members, sorted by ID.
    pub members: Vec<Peer>,
    /// The term of the active data key.
    pub keyring_term: u32,
    /// The set hash of the state, in hex.
    pub state_hash: String,
    /// How many records it has.
    pub record_count: u64,
    /// The length of the state file.
    pub state_bytes: u64,
    /// The Ed25519 public key that verifies it, in hex.
    pub backup_key: String,
}

/// A member when the backup was made.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Peer {
    /// Its Raft id.
    pub id: u64,
    /// Its name.
    pub name: String,
    /// `host:port` of its peer listener.
    pub cluster_addr: String,
}

/// The manifest fields that the snapshot header lacks.
pub(crate) struct ManifestInfo {
    pub(crate) created: String,
    pub(crate) cluster_name: String,
    pub(crate) keyring_term: u32,
    pub(crate) state_bytes: u64,
    pub(crate) backup_key: PublicKey,
}

impl Manifest {
    pub(crate) fn new(header: &SnapshotHeader, info: ManifestInfo) -> Self {
        let last = header.last_log_id.unwrap_or_default();
        Self {
            format: FORMAT,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            created: info.created,
            cluster_id: hex::encode(&header.cluster_id),
            cluster_name: info.cluster_name,
            epoch: header.epoch,
            index: last.index,
            term: last.term,
            leader_id: last.leader_id,
            members: peers_of(header),
            keyring_term: info.keyring_term,
            state_hash: hex::encode(&header.state_hash),
            record_count: header.record_count,
            state_bytes: info.state_bytes,
            backup_key: info.backup_key.to_string(),
        }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut json = serde_json::to_string_pretty(self)
            .expect("numbers and strings are written into memory");
        if self.format == FORMAT_FRAMED {
            let Self { term, index, state_bytes, .. } = self;
            let id = format!("conclave-{term}-{index}");
            let mut object = json!(self);
            object["conclave_version"] = object["version"].take();
            (object["ID"], object["Size"]) = (json!(id), json!(state_bytes));
            object["version"] = json!(VERSION_FOR_VAULT);
            json = format!("{object:#}");
        }
        (json + "\n").into_bytes()
    }

    pub(crate) fn decode(json: &[u8]) -> Result<Self, BackupError> {
        let manifest = Self::decode_framed(json)
            .or_else(|| serde_json::from_slice(json).ok())
            .ok_or_else(|| layout("its meta.json has an unsupported format"))?;
        if ![FORMAT, FORMAT_FRAMED].contains(&manifest.format) {
            return Err(layout(format!(
                "it has the format {}, this version supports {FORMAT} and {FORMAT_FRAMED}",
                manifest.format
            )));
        }
        Ok(manifest)
    }

    /// Decodes format 2, without the fields that only Vault's CLI reads.
    fn decode_framed(json: &[u8]) -> Option<Self> {
        let mut object: Map<String, Value> = serde_json::from_slice(json).ok()?;
        object.remove("ID").and(object.remove("Size"))?;
        let version = object.remove("conclave_version")?;
        object.insert("version".into(), version);
        serde_json::from_value(object.into()).ok()
    }

    /// Checks the manifest against the snapshot header.
    pub(crate) fn check(&self, header: &SnapshotHeader) -> Result<(), BackupError> {
        let last = header.last_log_id.unwrap_or_default();
        let agrees = self.cluster_id == hex::encode(&header.cluster_id)
            && self.epoch == header.epoch
            && (self.index, self.term, self.leader_id) == (last.index, last.term, last.leader_id)
            && self.members == peers_of(header)
            && self.state_hash == hex::encode(&header.state_hash)
            && self.record_count == header.record_count;
        if agrees { Ok(()) } else { Err(changed("meta.json does not match the state")) }
    }
}

fn peers_of(header: &SnapshotHeader) -> Vec<Peer> {
    let members = header.membership.as_ref().and_then(|stored| stored.membership.as_ref());
    let peer = |member: &v1::Member| Peer {
        id: member.node_id,
        name: member.name.clone(),
        cluster_addr: member.cluster_addr.clone(),
    };
    let mut peers: Vec<_> =
        members.map(|membership| membership.members.iter().map(peer).collect()).unwrap_or_default();
    peers.sort_by_key(|peer| peer.id);
    peers
}

const FORMAT: u32 = 1;
pub(crate) const FORMAT_FRAMED: u32 = 2;
/// Vault's CLI needs a number. Its server restores only 0 and 1, so even a forced restore cannot
/// replace a Vault's data with this backup.
const VERSION_FOR_VAULT: u32 = 2;
pub(crate) const BYTES_MAX: u64 = 256 << 10;
