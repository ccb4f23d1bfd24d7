//! Compares this node's shared settings with those of the other members.
//!
//! Members send theirs with every status response, so nothing is stored. Each node reports only
//! what it should change itself, because only it knows its files.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use conclave_proto::v1;
use conclave_raft::Target;
use conclave_routes::problems::{Finding, Kind, Remedy, Unchecked};
use futures::future::join_all;
use serde_json::{Map, Value};

use crate::base::Base;
use crate::config::NodeConfig;
use crate::config::internal::{Difference, Member, SharedSettings, differences, schedule_setting};
use crate::peer::TonicTransport;
use crate::phase::Phase;
use crate::topology::Topology;

/// Holds this node's shared settings.
pub(crate) struct MemberSettings {
    base: Arc<Base>,
    topology: Arc<Topology>,
    transport: Arc<TonicTransport>,
    own: Mutex<Arc<Own>>,
}

struct Own {
    /// The absolute paths of the configuration; none for an embedded node.
    paths: Vec<PathBuf>,
    running: SharedSettings,
    encoded: Bytes,
    /// What the files had at the latest reload. No shared setting applies before a restart.
    loaded: SharedSettings,
}

impl MemberSettings {
    pub(crate) fn new(
        base: &Arc<Base>,
        topology: &Arc<Topology>,
        transport: &Arc<TonicTransport>,
    ) -> Arc<Self> {
        let own = Mutex::new(Own::new(&base.config, &base.config, &[]));
        let (base, topology, transport) = (base.clone(), topology.clone(), transport.clone());
        Arc::new(Self { base, topology, transport, own })
    }

    pub(crate) fn spawn(self: &Arc<Self>) {
        self.base.spawn_periodic("settings", self, INTERVAL, BTreeSet::new(), |this, logged| {
            Box::pin(async move {
                this.poll_if_sealed().await;
                this.log_differences(logged);
            })
        });
    }

    /// Records where the configuration came from.
    pub(crate) fn set_paths(&self, paths: &[PathBuf]) {
        *self.lock() = Own::new(&self.base.config, &self.base.config, paths);
    }

    pub(crate) fn on_reload(&self, loaded: &NodeConfig) {
        let paths = self.own().paths.clone();
        *self.lock() = Own::new(&self.base.config, loaded, &paths);
    }

    /// The settings that this node runs with, for another node.
    pub(crate) fn encoded(&self) -> Bytes {
        self.lock().encoded.clone()
    }

    pub(crate) fn findings(&self) -> Vec<Finding> {
        let (own, node) = (self.own(), self.base.node_name());
        let restart = || Remedy::ApplySettings { node: node.to_owned() };
        let remaining = self.compare(&own.loaded);
        let finding = |Difference { name, detail, correction, .. }| {
            correction.as_ref()?;
            // The remedy starts from the files, which may have been corrected.
            let remaining = remaining.iter().find(|difference| difference.name == name);
            let remedy = remaining.and_then(|difference| own.remedy(node, difference));
            Some(Finding::new(Kind::SettingDiffers, name, detail, remedy.unwrap_or_else(restart)))
        };
        let mut findings =
            Vec::from_iter(self.compare(&own.running).into_iter().filter_map(finding));
        let mut pending = own.running.changes(&own.loaded);
        pending.retain(|name| !findings.iter().any(|finding| finding.subject == *name));
        if !pending.is_empty() {
            let detail = format!("a reload does not apply changes to `{}`", pending.join("`, `"));
            findings.push(Finding::new(Kind::RestartPending, "", detail, restart()));
        }
        findings
    }

    /// The entry for a member whose settings this node cannot compare with its own.
    pub(crate) fn unchecked(&self, member: &v1::Member) -> Option<Unchecked> {
        if self.topology.labels(member.node_id).tiebreaker {
            return None;
        }
        let reason = match self.topology.shared_settings(member.node_id)? {
            Some(shared) if shared.version == self.own().running.version => return None,
            Some(_) => "it runs another version; finish the upgrade",
            None => "they exceed the size limit, or it runs a later version; compare them by hand",
        };
        let [check, node, reason] =
            ["the shared settings", member.name.as_str(), reason].map(str::to_owned);
        Some(Unchecked { check, node, reason, ..Unchecked::default() })
    }

    /// Shows an error in each of this node's backup schedules that the leader does not have. Their
    /// stored status is that of the last leader that had them.
    pub(crate) fn mark_idle_schedules(&self, statuses: &mut Map<String, Value>) {
        let leader = self.base.phase().running().and_then(|running| running.remote_leader());
        let Some(Target { node_id, member }) = leader else { return };
        // Unlike the shared settings, this list also comes from a leader of the previous release.
        let Some(settings) = self.topology.leader_settings(node_id) else { return };
        let is_idle = |name: &str| !settings.contains(&schedule_setting(name));
        for (_, status) in statuses.iter_mut().filter(|(name, _)| is_idle(name)) {
            let errors = status["consecutive_errors"].as_u64().unwrap_or_default();
            status["consecutive_errors"] = errors.max(1).into();
            status["in_progress"] = false.into();
            status["next_snapshot_start"] = "".into();
            status["last_snapshot_error"] = format!(
                "the leader, {}, has no such `backup` block, so this schedule does not run; see \
                 `conclave doctor`",
                member.name
            )
            .into();
        }
    }

    /// How `own` differs from the members of this release that hold keys.
    fn compare(&self, own: &SharedSettings) -> Vec<Difference> {
        let phase = self.base.phase();
        let Some(running) = phase.running() else { return Vec::new() };
        let (views, standbys) = (running.raft.status().members, self.topology.standbys());
        let mut known = Vec::new();
        for view in &views {
            let id = view.member.node_id;
            let (labels, shared) = (self.topology.labels(id), self.topology.shared_settings(id));
            known.extend((!labels.tiebreaker).then(|| (view, labels, shared.flatten())));
        }
        let members = known.iter().filter_map(|(view, labels, shared)| {
            let (id, name) = (view.member.node_id, view.member.name.as_str());
            let shared = if id == running.node_id { own } else { shared.as_deref()? };
            let may_lead = view.voter || view.member.voter_wanted || standbys.contains(&id);
            Some(Member { id, name, region: &labels.region, may_lead, shared })
        });
        let members = members.filter(|member| member.shared.version == own.version);
        let (this, others): (Vec<_>, Vec<_>) = members.partition(|it| it.id == running.node_id);
        this.first().map(|this| differences(this, &others)).unwrap_or_default()
    }

    /// Autopilot requests every member's status, but only while this node is unsealed.
    async fn poll_if_sealed(&self) {
        let Phase::Sealed(running) = self.base.phase() else { return };
        if self.base.is_tiebreaker() {
            return;
        }
        let (from, members) = (running.node_id, running.raft.status().members);
        drop(running);
        let poll = |member: v1::Member| async move {
            let target = Target { node_id: member.node_id, member };
            let request = v1::StatusRequest { from, ..Default::default() };
            let response = self.transport.member_status(&target, request);
            if let Ok((Ok(_), report)) = self.base.ports.within(INTERVAL, response).await {
                self.topology.on_report(target.node_id, report.labels.unwrap_or_default());
                self.topology.set_shared_settings(target.node_id, report.shared_settings);
            }
        };
        let others = members.into_iter().map(|view| view.member).filter(|it| it.node_id != from);
        join_all(others.map(poll)).await;
    }

    /// Logs each difference once, including those that another member should correct.
    fn log_differences(&self, logged: &mut BTreeSet<String>) {
        let found = self.compare(&self.own().running);
        for difference in found.iter().filter(|difference| !logged.contains(&difference.name)) {
            let detail = &difference.detail;
            tracing::warn!("the members' settings differ: {detail}; see `conclave doctor`");
        }
        *logged = found.into_iter().map(|difference| difference.name).collect();
    }

    fn own(&self) -> Arc<Own> {
        self.lock().clone()
    }

    fn lock(&self) -> MutexGuard<'_, Arc<Own>> {
        self.own.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Own {
    fn new(running: &NodeConfig, loaded: &NodeConfig, paths: &[PathBuf]) -> Arc<Self> {
        let [running, loaded] = [running, loaded].map(|config| SharedSettings::of(config, paths));
        // Only a path that is not UTF-8 fails. Other members then report the settings as unknown.
        let encoded = serde_json::to_vec(&running).unwrap_or_default().into();
        let paths = paths.iter().filter_map(|path| std::path::absolute(path).ok()).collect();
        Arc::new(Self { paths, running, encoded, loaded })
    }

    fn remedy(&self, node: &str, difference: &Difference) -> Option<Remedy> {
        let node = node.to_owned();
        let reason = match difference.correction.as_ref()? {
            Ok(setting) if !self.paths.is_empty() => {
                let paths = self.paths.iter().map(|path| path.display().to_string()).collect();
                return Some(Remedy::Configure { node, paths, setting: setting.to_line() });
            }
            Ok(_) => "the node has no configuration file".to_owned(),
            Err(obstacle) => obstacle.to_string(),
        };
        let (from, name) = (difference.other.clone(), difference.name.clone());
        Some(Remedy::CopySetting { node, from, name, reason })
    }
}

const INTERVAL: Duration = Duration::from_secs(1);
