//! Anchors: the heads of each node's audit log hash chains, committed to replicated storage.
//!
//! Rows are keyed by node name, so a node that rejoins keeps its anchors. Sequence numbers only
//! rise, so a truncated or rewritten log is detected. Old anchors are thinned out, never changed.

use std::sync::Arc;

use conclave_audit::Head;
use conclave_barrier::Transaction;
use conclave_barrier::ledger::LedgerView;
use conclave_records::transaction::update;
use conclave_records::{errors, rows};
use prost::Message;

use crate::restores::Cluster;
use crate::{AuditDevices, Error};

/// The most anchors kept per device.
const ANCHORS_MAX: usize = 16;

/// The most devices per node, including disabled ones. The least recently updated is dropped first.
const DEVICES_MAX: usize = 32;

const PATH_BYTES_MAX: usize = 1024;

const NODES_MAX: usize = 1000;

/// The durable head of a device's hash chain, as its node reports it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AuditHead {
    /// The device ID.
    pub device: [u8; 16],
    /// The device path with a trailing slash, such as `file/`.
    pub path: String,
    /// The sequence number and hash of the newest durable log line.
    pub head: Head,
}

/// The anchors of one node. Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct NodeAnchors {
    /// The node name.
    #[prost(string, tag = "1")]
    pub node: String,
    /// One entry for each device and cluster. A device's newest entry comes first.
    #[prost(message, repeated, tag = "2")]
    pub devices: Vec<DeviceAnchors>,
}

/// The anchors of one device on one node.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct DeviceAnchors {
    /// The 16-byte device ID.
    #[prost(bytes = "vec", tag = "1")]
    pub id: Vec<u8>,
    /// The device path with a trailing slash, such as `file/`.
    #[prost(string, tag = "2")]
    pub path: String,
    /// The device's anchors, in ascending order of sequence number.
    #[prost(message, repeated, tag = "3")]
    pub anchors: Vec<Anchor>,
}

/// The head of an audit log's hash chain, and when it was committed.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Anchor {
    #[prost(uint64, tag = "1")]
    pub(crate) seq: u64,
    /// The 32-byte chain hash at line `seq`.
    #[prost(bytes = "vec", tag = "2")]
    pub hash: Vec<u8>,
    /// The cluster's time, milliseconds since the Unix epoch.
    #[prost(uint64, tag = "3")]
    pub time_ms: u64,
    /// The cluster epoch, which a restore increments.
    #[prost(uint64, tag = "4")]
    pub epoch: u64,
    /// The 16-byte Raft cluster ID, or empty if a release up to 0.3.0 wrote the row.
    #[prost(bytes = "vec", tag = "5")]
    pub(crate) cluster: Vec<u8>,
}

impl Anchor {
    /// The sequence number and hash that were committed.
    pub fn head(&self) -> Result<Head, Error> {
        let hash = self.hash.as_slice().try_into().map_err(|_| corrupt())?;
        Ok(Head { seq: self.seq, hash })
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum HeadStatus {
    New,
    Known,
    /// The head is behind an anchor or contradicts it.
    Refused,
}

impl DeviceAnchors {
    fn take(&mut self, anchor: Anchor) -> HeadStatus {
        let same = |known: &Anchor| (known.seq, &known.hash) == (anchor.seq, &anchor.hash);
        if self.anchors.last().is_some_and(same) {
            return HeadStatus::Known;
        }
        if self.anchors.last().is_some_and(|newest| newest.seq >= anchor.seq) {
            return HeadStatus::Refused;
        }
        self.anchors.push(anchor);
        if self.anchors.len() > ANCHORS_MAX {
            self.thin();
        }
        HeadStatus::New
    }

    /// Drops every second anchor of the older half.
    fn thin(&mut self) {
        let half = self.anchors.len() / 2;
        let mut number = 0;
        self.anchors.retain(|_| {
            number += 1;
            number > half || number % 2 == 1
        });
    }
}

impl NodeAnchors {
    /// Records new heads. Returns whether anything changed, and the rejected devices.
    fn take(&mut self, heads: &[AuditHead], time_ms: u64, of: Cluster) -> (bool, Vec<String>) {
        let (mut changed, mut refused) = (false, Vec::new());
        for AuditHead { device, path, head } in heads {
            let (seq, hash) = (head.seq, head.hash.to_vec());
            let anchor = Anchor { seq, hash, time_ms, epoch: of.epoch, cluster: of.id.to_vec() };
            match self.device(device, path, of).take(anchor) {
                HeadStatus::New => changed = true,
                HeadStatus::Known => {}
                HeadStatus::Refused => refused.push(path.clone()),
            }
        }
        self.devices.retain(|device| !device.anchors.is_empty());
        while self.devices.len() > DEVICES_MAX {
            let ages = self.devices.iter().enumerate();
            let oldest = ages.min_by_key(|(_, device)| device.anchors.last().map(|a| a.time_ms));
            let Some((oldest, _)) = oldest else { break };
            self.devices.remove(oldest);
        }
        (changed, refused)
    }

    /// The newest committed head of a device.
    pub fn newest(&self, id: &[u8; 16]) -> Result<Option<Head>, Error> {
        let device = self.devices.iter().find(|device| device.id == id);
        let newest = device.and_then(|device| device.anchors.last());
        newest.map(Anchor::head).transpose()
    }

    /// A cluster's entry for a device. A new one precedes the inherited ones, because older members
    /// use the first.
    fn device(&mut self, id: &[u8; 16], path: &str, of: Cluster) -> &mut DeviceAnchors {
        let own = self.devices.iter().position(|device| device.id == id && of.owns(device));
        let at = own.unwrap_or_else(|| {
            let inherited = self.devices.iter().position(|device| device.id == id);
            let at = inherited.unwrap_or(self.devices.len());
            let (id, path) = (id.to_vec(), path.to_owned());
            self.devices.insert(at, DeviceAnchors { id, path, anchors: Vec::new() });
            at
        });
        &mut self.devices[at]
    }
}

impl super::AuditDevices {
    /// The durable heads of this node's open devices.
    #[must_use]
    pub fn heads(&self) -> Vec<AuditHead> {
        let Some(enabled) = self.newest() else { return Vec::new() };
        let heads = enabled.ids.iter().zip(enabled.audit.durable_heads());
        let heads = heads.map(|(id, (path, head))| AuditHead { device: *id, path, head });
        heads.filter(|head| head.head.seq > 0).collect()
    }

    /// Commits a node's heads. A log that is behind its anchor is an error; the others are still
    /// committed.
    pub async fn anchor(&self, node: &str, heads: &[AuditHead]) -> Result<(), Error> {
        if heads.len() > DEVICES_MAX || heads.iter().any(|head| head.path.len() > PATH_BYTES_MAX) {
            return Err(Error::invalid("too many audit log heads for one node"));
        }
        let view = self.barrier.ledger().view();
        let mut record = read_row(&mut self.barrier.transaction(view.clone()), node)?;
        let (changed, mut refused) = record.take(heads, 0, Cluster::of(self, &*view)?);
        if changed {
            refused = update(&self.barrier, |tx, now_ms| {
                let mut record = read_row(tx, node)?;
                let (changed, refused) =
                    record.take(heads, now_ms, Cluster::of(self, &**tx.view())?);
                if changed {
                    let row = record.encode_to_vec().into();
                    tx.put(&rows::audit_anchors(node), row).map_err(errors::from_barrier)?;
                }
                Ok(refused)
            })
            .await?;
        }
        match refused.is_empty() {
            true => Ok(()),
            false => Err(behind(node, &refused)),
        }
    }
}

impl AuditDevices {
    /// This node's committed anchors in `view`.
    pub(crate) fn known(&self, view: &Arc<dyn LedgerView>) -> Result<NodeAnchors, Error> {
        let Some(node) = self.places.node() else { return Ok(NodeAnchors::default()) };
        read_row(&mut self.barrier.transaction(view.clone()), node)
    }
}

/// The anchors of all nodes, sorted by node name.
pub fn read_anchors(tx: &mut Transaction) -> Result<Vec<NodeAnchors>, Error> {
    let found = tx.scan(&rows::audit_anchor_nodes(), NODES_MAX).map_err(errors::from_barrier)?;
    let nodes = found.names.iter().map(|name| read_path(tx, &rows::audit_anchors_at(name)));
    let mut nodes = nodes.collect::<Result<Vec<_>, Error>>()?;
    nodes.sort_by(|one, other| one.node.cmp(&other.node));
    Ok(nodes)
}

fn read_row(tx: &mut Transaction, node: &str) -> Result<NodeAnchors, Error> {
    let mut record = read_path(tx, &rows::audit_anchors(node))?;
    record.node = node.to_owned();
    Ok(record)
}

fn read_path(tx: &mut Transaction, path: &conclave_barrier::Path) -> Result<NodeAnchors, Error> {
    Ok(rows::read(tx, path)?.unwrap_or_default())
}

fn behind(node: &str, devices: &[String]) -> Error {
    let devices = devices.join(", ");
    tracing::error!(
        node,
        devices,
        "an audit log is behind its anchor, so it was truncated or replaced; run `conclave audit \
         verify`"
    );
    Error::invalid(format!(
        "the audit log of {devices} on {node} is behind its anchor; it was truncated or replaced"
    ))
}

fn corrupt() -> Error {
    Error::internal("the anchors of an audit log cannot be read")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn head(seq: u64) -> Head {
        Head { seq, hash: [seq as u8; 32] }
    }

    fn heads(seq: u64) -> Vec<AuditHead> {
        vec![AuditHead { device: [7; 16], path: "file/".into(), head: head(seq) }]
    }

    fn cluster(id: u8, epoch: u64) -> Cluster {
        let mut cluster = Cluster::default();
        (cluster.id, cluster.epoch) = ([id; 16], epoch);
        cluster
    }

    #[test]
    fn golden_layout() {
        let mut record = NodeAnchors { node: "n".into(), devices: Vec::new() };
        record.take(&heads(3), 5, cluster(9, 2));
        assert_eq!(
            hex::encode(record.encode_to_vec()),
            [
                "0a016e",
                "1255",
                "0a10",
                &"07".repeat(16),
                "120566696c652f",
                "1a3a",
                "0803",
                "1220",
                &"03".repeat(32),
                "1805",
                "2002",
                "2a10",
                &"09".repeat(16),
            ]
            .concat()
        );
    }

    #[test]
    fn sequence_numbers_only_increase() {
        let mut record = NodeAnchors::default();
        assert_eq!(record.take(&heads(5), 1, cluster(1, 1)), (true, vec![]));
        assert_eq!(record.take(&heads(5), 2, cluster(1, 1)), (false, vec![]), "it is known");
        assert_eq!(record.take(&heads(4), 3, cluster(1, 1)), (false, vec!["file/".to_owned()]));
        let mut forged = heads(5);
        forged[0].head.hash = [9; 32];
        assert_eq!(record.take(&forged, 4, cluster(1, 1)), (false, vec!["file/".to_owned()]));
        assert_eq!(record.take(&heads(6), 5, cluster(1, 1)), (true, vec![]));
        assert_eq!(record.newest(&[7; 16]).unwrap(), Some(head(6)));
    }

    #[test]
    fn only_anchors_of_another_cluster_do_not_constrain_the_log() {
        let mut record = NodeAnchors::default();
        for seq in [3, 90] {
            record.take(&heads(seq), 1, cluster(1, 1));
        }
        assert_eq!(record.take(&heads(7), 2, cluster(1, 2)).1.len(), 1, "a restore in place");
        assert_eq!(record.take(&heads(7), 2, cluster(2, 2)), (true, vec![]));
        let seqs = |at: usize| Vec::from_iter(record.devices[at].anchors.iter().map(|it| it.seq));
        assert_eq!([seqs(0), seqs(1)], [vec![7], vec![3, 90]]);
        assert_eq!(record.take(&heads(6), 3, cluster(2, 2)).1.len(), 1);
    }

    #[test]
    fn old_anchors_are_thinned_and_the_row_is_bounded() {
        let mut record = NodeAnchors::default();
        for seq in 1..=10_000 {
            record.take(&heads(seq), seq, cluster(1, 1));
            assert!(record.devices[0].anchors.len() <= ANCHORS_MAX);
        }
        let seqs: Vec<_> = record.devices[0].anchors.iter().map(|anchor| anchor.seq).collect();
        assert_eq!((seqs[0], *seqs.last().unwrap()), (1, 10_000));
        assert!(seqs.is_sorted());
        for number in 0..=255 {
            let mut other = heads(1);
            other[0].device = [number; 16];
            record.take(&other, 20_000, cluster(1, 1));
        }
        assert_eq!(record.devices.len(), DEVICES_MAX);
        assert!(record.devices.iter().all(|device| device.id != [7; 16] || device.path == "file/"));
    }
}
