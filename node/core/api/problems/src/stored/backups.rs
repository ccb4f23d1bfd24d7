//! What a restore of the cluster would lack.

use conclave_access::internal::missing_backups;
use conclave_kernel::{Error, Kernel};
use conclave_routes::problems::Finding;
use conclave_sys_api::internal::recoverability;

/// Checks the schedules, the copies of their backups, and the seal.
pub(super) fn findings(kernel: &Kernel) -> Result<Vec<Finding>, Error> {
    let mut found = recoverability(kernel).map_or(Ok(Vec::new()), |node| node.findings())?;
    let mut missing = missing_backups(kernel)?;
    // A schedule's failure already says why it has no backup, and has the same remedy.
    missing.retain(|finding| found.iter().all(|other| other.remedy != finding.remedy));
    found.append(&mut missing);
    Ok(found)
}

/// What is unchecked if [`findings`] fails.
pub(super) const NAME: &str = "backups and keys";
