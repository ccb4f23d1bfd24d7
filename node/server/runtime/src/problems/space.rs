//! Checks that the audit logs and the data directory have room.

use std::time::Duration;

use conclave_audit::internal::RetentionStatus;
use conclave_routes::problems::{Finding, Kind, Remedy};

use super::Services;

/// Finds the logs that have deleted young records, or are about to.
pub(super) fn audit_logs(node: &Services) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (device, status) in node.auditor.devices().retention_statuses() {
        if let Some((kind, detail)) = lack_of_room(&status) {
            findings.push(Finding::new(kind, &device, detail, Remedy::EnlargeAuditLog));
        }
        if let Some(deleted_ms) = status.deleted_early_ms {
            let marker = std::path::absolute(&status.marker).unwrap_or(status.marker);
            let remedy = Remedy::AcknowledgeAuditLoss { marker: marker.display().to_string() };
            let detail = "records were deleted before `rotate_min_age`, because the log was full";
            let finding = Finding::new(Kind::AuditRecordsDeleted, &device, detail, remedy);
            findings.push(finding.since(deleted_ms));
        }
    }
    findings
}

fn lack_of_room(status: &RetentionStatus) -> Option<(Kind, String)> {
    let &RetentionStatus { young_files, files_max, is_summarizing, .. } = status;
    if status.age_min.is_none() {
        let covered = rounded_up(status.oldest_age);
        let detail = format!("the log is full, and its oldest file ended less than {covered} ago");
        return (young_files >= files_max).then_some((Kind::AuditLogShort, detail));
    }
    let flood = if is_summarizing { ", so unauthenticated requests are summarized" } else { "" };
    let detail =
        format!("{young_files} of {files_max} files are younger than `rotate_min_age`{flood}");
    let is_close = young_files * 4 >= files_max.saturating_mul(3);
    (is_summarizing || is_close).then_some((Kind::AuditLogFilling, detail))
}

fn rounded_up(age: Duration) -> String {
    match age.as_secs() / 60 + 1 {
        minutes @ ..120 => format!("{minutes} min"),
        minutes => format!("{} h", minutes.div_ceil(60)),
    }
}

/// A disk that is full already is a cause of `sys/health`.
pub(super) fn disk(node: &Services) -> Vec<Finding> {
    let space = node.replica.space();
    Vec::from_iter(space.low_headroom_bytes().filter(|_| !space.is_full()).map(|bytes| {
        let detail =
            format!("{} MiB are left beyond the reserve and the next snapshot", bytes >> 20);
        Finding::new(Kind::DiskNearlyFull, "", detail, Remedy::MakeRoom)
    }))
}
