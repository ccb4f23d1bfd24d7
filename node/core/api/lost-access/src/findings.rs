//! The findings about access.

use conclave_mount::internal::RESTRICTION;
use conclave_mount::repair::{ACCESS, Finding, Remedy, Severity, Status};

pub(crate) fn repaired(object: &str, consequence: impl Into<String>) -> Finding {
    Finding::access_removed(object, consequence)
}

/// Builds the finding for a restriction that the repair has applied. It has its own kind, so that
/// it does not replace the finding of an earlier edit that still needs an operator. A partial
/// repair reports both, because only repairs are audited.
pub(crate) fn restricted(object: &str, consequence: impl Into<String>) -> Finding {
    Finding::new(Severity::Critical, Status::Repaired, RESTRICTION, object, consequence)
}

/// Builds the critical finding for a change that may have removed access, and that the repair could
/// not fully apply.
pub(crate) fn unapplied(object: &str, consequence: impl Into<String>) -> Finding {
    Finding::new(Severity::Critical, Status::NeedsOperator, ACCESS, object, consequence)
}

pub(crate) fn deleted(object: &str) -> Finding {
    repaired(object, "The old cluster deleted it, so it is deleted here too.")
}

pub(crate) fn not_deleted(object: &str, reason: &str) -> Finding {
    unapplied(object, format!("The old cluster deleted it, but {reason}."))
        .remedy(Remedy::Delete(object.into()))
}

/// Builds the finding for a deletion whose object this cluster has created since. It advises no
/// deletion, which would undo that.
pub(crate) fn newer(object: &str) -> Finding {
    let reason = "it stays here, because it was created or restored after the promotion";
    not_deleted(object, reason).remedy(Remedy::Read(object.into())).until_deleted()
}

/// Builds the finding for an unapplied change whose remedy is to restore the lost value. The caller
/// must also decline the row, or that value is not kept.
pub(crate) fn not_written(object: &str, consequence: impl Into<String>) -> Finding {
    unapplied(object, consequence).remedy(Remedy::restore_lost(object, true))
}

pub(crate) const MAY_GRANT: &str =
    "it still applies here, because deleting it may lift a restriction";
