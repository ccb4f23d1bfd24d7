//! `no_backup`, for the report and for the list of problems.

use conclave_kernel::{Error, Kernel};
use conclave_routes::problems::{Finding, Kind, Remedy};

/// Finds that no backups are scheduled, or the schedules that have never made one.
pub fn missing_backups(kernel: &Kernel) -> Result<Vec<Finding>, Error> {
    let schedules = kernel.operator.backup_statuses()?;
    if schedules.is_empty() {
        let detail = "no backups are scheduled";
        return Ok(vec![Finding::new(Kind::NoBackup, "", detail, Remedy::ScheduleBackups)]);
    }
    let mut found = Vec::new();
    for (name, status) in schedules {
        if status["last_success"].as_str().is_none_or(str::is_empty) {
            let (detail, schedule) = ("this schedule has not made a backup yet", name.clone());
            found.push(Finding::new(Kind::NoBackup, name, detail, Remedy::RunBackup { schedule }));
        }
    }
    Ok(found)
}
