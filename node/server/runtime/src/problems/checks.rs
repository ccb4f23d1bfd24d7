//! The checks that each node runs on itself.

use std::sync::Arc;

use conclave_routes::problems::Finding;

use super::{causes, cluster, resources};
use crate::auditor::Auditor;
use crate::autopilot::Autopilot;
use crate::backups::BackupScheduler;
use crate::base::Base;
use crate::certificates::Certificates;
use crate::health::HealthCheck;
use crate::member_settings::MemberSettings;
use crate::replica::Replica;
use crate::seal_migration::SealMigrator;
use crate::unseal::Unsealer;

/// The services that checks read. Add the one that a new check needs.
pub(crate) struct Services {
    pub(crate) auditor: Arc<Auditor>,
    pub(crate) replica: Arc<Replica>,
    pub(crate) base: Arc<Base>,
    pub(crate) schedules: Arc<BackupScheduler>,
    pub(crate) settings: Arc<MemberSettings>,
    pub(crate) autopilot: Arc<Autopilot>,
    pub(crate) certificates: Arc<Certificates>,
    pub(crate) health: Arc<HealthCheck>,
    pub(crate) migrator: Arc<SealMigrator>,
    pub(crate) unsealer: Arc<Unsealer>,
}

/// A check runs every few seconds and for each request of the list, in every phase, so it must not
/// block. Its findings are sent to other members, also by a sealed node: **they must not name a
/// tenant's object**. Those belong to the checks of the stored state, in `conclave-problems`.
pub(super) type Check = fn(&Services) -> Vec<Finding>;

pub(super) const CHECKS: &[Check] = &[
    // A node and its links.
    causes::of_node,
    resources::seal,
    resources::managed_keys,
    resources::clock,
    resources::audit_devices,
    resources::certificates,
    // The members' settings.
    |node| node.settings.findings(),
    // Backups and keys.
    |node| node.schedules.node_findings(),
    // The audit log and disk space.
    super::space::audit_logs,
    super::space::disk,
    // Readiness of the installation.
    super::renewal::check,
];

/// The checks that have the same result on every node. The list has those of the node that makes
/// it, without a node's name.
pub(super) const CLUSTER_CHECKS: &[Check] =
    &[causes::of_cluster, cluster::members, cluster::pause, cluster::clock_hold, |node| {
        Vec::from_iter(node.certificates.replacement_finding())
    }];
