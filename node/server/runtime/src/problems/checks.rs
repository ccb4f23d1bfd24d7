//! The checks that each node runs on itself.

use std::sync::Arc;

use conclave_routes::problems::Finding;

use super::phase;
use crate::auditor::Auditor;
use crate::backups::BackupScheduler;
use crate::base::Base;
use crate::member_settings::MemberSettings;
use crate::replica::Replica;

/// The services that checks read. Add the one that a new check needs.
pub(crate) struct Services {
    pub(crate) auditor: Arc<Auditor>,
    pub(crate) replica: Arc<Replica>,
    pub(crate) base: Arc<Base>,
    pub(crate) schedules: Arc<BackupScheduler>,
    pub(crate) settings: Arc<MemberSettings>,
}

/// A check runs every few seconds and for each request of the list, in every phase, so it must not
/// block. Its findings are sent to other members, also by a sealed node: **they must not name a
/// tenant's object**. Those belong to the checks of the stored state, in `conclave-problems`.
type Check = fn(&Services) -> Vec<Finding>;

pub(super) const CHECKS: &[Check] = &[
    // A node and its links.
    phase::check,
    // The members' settings.
    |node| node.settings.findings(),
    // Certificates of the nodes.
    // Backups and keys.
    |node| node.schedules.node_findings(),
    // The audit log and disk space.
    super::space::audit_logs,
    super::space::disk,
    // Readiness of the installation.
];
