//! What a cluster needs before it holds real secrets.

use conclave_barrier::Transaction;
use conclave_kernel::internal::safeguards;
use conclave_kernel::{Error, Kernel};
use conclave_routes::problems::{Finding, Kind, Remedy};
use conclave_team::internal::count_administrators;

/// Checks that audit and safeguards are on.
pub(super) fn settings(kernel: &Kernel, tx: &mut Transaction) -> Result<Vec<Finding>, Error> {
    let mut found = Vec::new();
    if kernel.audit_devices.at(tx)?.audit.is_silent() {
        let detail = "no audit device is enabled";
        found.push(Finding::new(Kind::AuditOff, "", detail, Remedy::EnableAudit));
    }
    if !safeguards::is_on(tx)? {
        let detail = "the setting safeguards is off";
        found.push(Finding::new(Kind::SafeguardsOff, "", detail, Remedy::EnableSafeguards));
    }
    Ok(found)
}

/// Checks that at least two people can administer the cluster.
pub(super) async fn administrators(kernel: &Kernel, now_ms: u64) -> Result<Option<Finding>, Error> {
    let detail = match count_administrators(kernel, now_ms, 2).await? {
        0 => "no administrator can log in",
        1 => "only one administrator can log in",
        _ => return Ok(None),
    };
    Ok(Some(Finding::new(Kind::TooFewAdministrators, "", detail, Remedy::InviteAdministrator)))
}
