//! The members' labels, and the stored record of the topology. [`crate::autopilot`] acts on them.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use conclave_core::Error;
use conclave_raft::RaftStatus;
use conclave_topology::{Cause, HealthReport, Labels, MissingPlugins, Record};
use prost::Message;

use crate::base::Base;
use crate::config::internal::SharedSettings;
use crate::errors::internal;

pub(crate) struct Topology {
    base: Arc<Base>,
    known: Mutex<Known>,
}

#[derive(Default)]
struct Known {
    /// The problems that a split of the cluster causes.
    split_causes: Vec<Cause>,
    /// The labels in each member's latest status response.
    reported: BTreeMap<u64, Labels>,
    /// The plugins that each member, including this node, last reported as missing.
    missing_plugins: BTreeMap<u64, MissingPlugins>,
    /// The health reports of the other members that responded to their latest status request.
    health: BTreeMap<u64, HealthReport>,
    leader_settings: BTreeMap<u64, Option<Vec<String>>>,
    /// Each member's shared settings as it sent them, and decoded.
    shared_settings: BTreeMap<u64, (Bytes, Option<Arc<SharedSettings>>)>,
    /// The record as it was last read.
    record: Option<Record>,
}

impl Topology {
    pub(crate) fn new(base: &Arc<Base>) -> Arc<Self> {
        Arc::new(Self { base: base.clone(), known: Mutex::default() })
    }

    pub(crate) fn own(&self) -> &Labels {
        &self.base.config.labels
    }

    /// A member's latest known labels. A tiebreaker stays one, whatever it reports later.
    pub(crate) fn labels(&self, node_id: u64) -> Labels {
        if self.base.phase().store().is_some_and(|store| store.node_id == node_id) {
            return self.own().clone();
        }
        let known = self.known();
        let stored = known.record.as_ref().and_then(|record| record.labels.get(&node_id));
        let mut labels = known.reported.get(&node_id).or(stored).cloned().unwrap_or_default();
        labels.tiebreaker |= stored.is_some_and(|stored| stored.tiebreaker);
        labels
    }

    /// Whether a node with this name needs an operator's consent to hold keys. A sealed node knows
    /// only what it had read before.
    pub(crate) fn expects_tiebreaker(&self, name: &str) -> bool {
        let record = self.record().ok().or_else(|| self.known().record.clone());
        let members = self.base.phase().store().map(|store| store.applied_members());
        let mut named = members.iter().flatten().filter(|member| member.name == name);
        record.is_some_and(|record| record.expects_tiebreaker(name))
            || named.any(|member| self.labels(member.node_id).tiebreaker)
    }

    /// Whether this node would give the root key to any node that knows the join secret.
    pub(crate) fn join_secret_unseals(&self) -> bool {
        let policy = self.base.config.peer_unseal;
        policy.allow && policy.allow_join_secret_members
    }

    /// Whether a tiebreaker reports that it is configured with the join secret.
    pub(crate) fn tiebreaker_has_join_secret(&self, status: &RaftStatus) -> bool {
        let ids = status.members.iter().map(|view| view.member.node_id);
        let tiebreakers = ids.filter(|id| self.labels(*id).tiebreaker);
        let mut settings = tiebreakers.filter_map(|id| self.leader_settings(id)).flatten();
        settings.any(|setting| setting == "`join_secret_file`")
    }

    /// A member's settings that matter when it leads, if it has reported them.
    pub(crate) fn leader_settings(&self, node_id: u64) -> Option<Vec<String>> {
        if self.base.phase().store().is_some_and(|store| store.node_id == node_id) {
            return Some(self.base.config.leader_settings());
        }
        self.known().leader_settings.get(&node_id)?.clone()
    }

    pub(crate) fn set_leader_settings(&self, node_id: u64, settings: Option<Vec<String>>) {
        self.known().leader_settings.insert(node_id, settings);
    }

    /// Another member's shared settings, if it has sent any. They may be too large or unreadable.
    pub(crate) fn shared_settings(&self, node_id: u64) -> Option<Option<Arc<SharedSettings>>> {
        self.known().shared_settings.get(&node_id).map(|(_, decoded)| decoded.clone())
    }

    pub(crate) fn set_shared_settings(&self, node_id: u64, encoded: Option<Bytes>) {
        let known = &mut self.known().shared_settings;
        let Some(encoded) = encoded else { return drop(known.remove(&node_id)) };
        if known.get(&node_id).is_none_or(|(old, _)| *old != encoded) {
            let decoded = serde_json::from_slice(&encoded).ok().map(Arc::new);
            known.insert(node_id, (encoded, decoded));
        }
    }

    /// The standbys in the record as it was last read.
    pub(crate) fn standbys(&self) -> Vec<u64> {
        self.known().record.iter().flat_map(|record| record.standbys.iter().copied()).collect()
    }

    pub(crate) fn on_report(&self, node_id: u64, labels: Labels) {
        self.known().reported.insert(node_id, labels);
    }

    pub(crate) fn missing_plugins(&self, node_id: u64) -> MissingPlugins {
        self.known().missing_plugins.get(&node_id).cloned().unwrap_or_default()
    }

    pub(crate) fn set_missing_plugins(&self, node_id: u64, missing: MissingPlugins) {
        self.known().missing_plugins.insert(node_id, missing);
    }

    pub(crate) fn health(&self, node_id: u64) -> Option<HealthReport> {
        self.known().health.get(&node_id).cloned()
    }

    pub(crate) fn set_health(&self, node_id: u64, report: Option<HealthReport>) {
        match report {
            Some(report) => self.known().health.insert(node_id, report),
            None => self.known().health.remove(&node_id),
        };
    }

    pub(crate) fn split_causes(&self) -> Vec<Cause> {
        self.known().split_causes.clone()
    }

    pub(crate) fn replace_split_causes(&self, causes: Vec<Cause>) -> Vec<Cause> {
        std::mem::replace(&mut self.known().split_causes, causes)
    }

    pub(crate) fn forget_former_members(&self, status: &RaftStatus) {
        let is_member = |id: u64| status.members.iter().any(|view| view.member.node_id == id);
        self.known().health.retain(|id, _| is_member(*id));
        self.known().leader_settings.retain(|id, _| is_member(*id));
        self.known().shared_settings.retain(|id, _| is_member(*id));
        self.known().reported.retain(|id, _| is_member(*id));
        self.known().missing_plugins.retain(|id, _| is_member(*id));
    }

    /// Reads the record from this node's state. The node must be unsealed.
    pub(crate) fn record(&self) -> Result<Record, Error> {
        self.decode(&self.base.core()?.cluster_secret(RECORD)?.unwrap_or_default())
    }

    /// Changes the record on the leader. Writes nothing if it stays the same.
    pub(crate) async fn update(
        &self,
        change: impl Fn(&mut Record) + Send + Sync,
    ) -> Result<(), Error> {
        let changed = |stored: &[u8]| -> Result<Vec<u8>, Error> {
            let mut record = self.decode(stored)?;
            let was_unused = stored.is_empty() && record.is_empty();
            change(&mut record);
            Ok(if was_unused && record.is_empty() { Vec::new() } else { record.encode_to_vec() })
        };
        let core = self.base.core()?;
        let stored = core.cluster_secret(RECORD)?.unwrap_or_default();
        if changed(&stored)? == *stored {
            return Ok(());
        }
        core.require_feature_level(FEATURE_LEVEL, "using regions and zones")?;
        core.update_cluster_secret(RECORD, changed).await?;
        self.record().map(drop)
    }

    /// A restore keeps the members, but brings the backup's record. The record from before the
    /// restore takes its place, until the leader has stored that in the new epoch.
    fn decode(&self, stored: &[u8]) -> Result<Record, Error> {
        let epoch = self.base.phase().serving()?.0.state.applied().epoch.max(1);
        let stored = Record::decode(stored).map_err(internal)?;
        let mut known = self.known();
        let earlier = known.record.take().filter(|_| stored.epoch != epoch);
        Ok(known.record.insert(earlier.unwrap_or(stored).into_epoch(epoch)).clone())
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.known.lock().expect("no code panics while it holds this")
    }
}

/// The feature level that introduced the record.
pub(crate) const FEATURE_LEVEL: u32 = 4;
/// The feature level from which it has the names of tiebreakers.
pub(crate) const NAMES_LEVEL: u32 = 6;
/// The record's name among the cluster's internal secrets.
const RECORD: &str = "topology";
