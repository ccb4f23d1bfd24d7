//! Reports what the old cluster's plugins did. Their rows are opaque, so nothing can be merged.

use conclave_kernel::call_journal::CallRecord;
use conclave_kernel::mounts::MountStorage;
use conclave_kernel::{Error, rows};
use conclave_mount::Storage as _;
use conclave_mount::repair::{Fate, Finding, LostRow, Remedy, Severity, Status};

use crate::AreaContext;

/// Handles a lost row of a plugin mount. The private data of a lease is copied, because its
/// revocation needs it. All that the plugin itself stored shares one finding.
pub(super) fn row(cx: &mut AreaContext<'_>, lost: &mut LostRow<'_>) -> Result<(), Error> {
    let Some(mount) = cx.mount.filter(|mount| mount.plugin().is_some()) else { return Ok(()) };
    lost.ignore();
    match (lost.path.split_once('/'), lost.value.clone()) {
        // The private data of a large lease.
        (Some(("leases", _)), Some(value)) => {
            MountStorage::new(cx.tx, mount).put(lost.path, value)?
        }
        (Some(("data", _)), _) => {
            let finding = Finding::new(
                Severity::Critical,
                Status::NeedsOperator,
                "plugin-mount",
                "",
                CHANGED,
            );
            lost.report(finding.remedy(Remedy::ExportOldData));
        }
        _ => {}
    }
    Ok(())
}

/// Copies a plugin call whose outcome the old cluster had not recorded into `sys/leases/unknown`,
/// and reports it, because it may have created a credential.
pub(super) fn call(cx: &mut AreaContext<'_>, lost: &mut LostRow<'_>) -> Result<(), Error> {
    lost.ignore();
    let Some(call) = lost.decode::<CallRecord>()?.filter(|_| lost.fate == Fate::Absent) else {
        return Ok(());
    };
    let finding = Finding::new(
        Severity::Warning,
        Status::NeedsOperator,
        "plugin-call",
        "sys/leases/unknown",
        UNKNOWN,
    );
    lost.report(finding.remedy(Remedy::ListUnknownLeases));
    rows::write(cx.tx, cx.row, &call)
}

const CHANGED: &str = "The plugin changed its data in the old cluster, and that cannot be merged. Passwords that it rotated may be outdated here, what it deleted is back, and it may be unable to revoke adopted leases. Keep set-aside-N until you have checked the mount.";
const UNKNOWN: &str = "The old cluster called a plugin and recorded no outcome, so a credential may exist without a lease.";
