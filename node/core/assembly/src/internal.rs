//! Items for the other crates of this workspace. They are outside the compatibility promise.

pub use conclave_kernel::internal::activity;
pub use conclave_kernel::internal::clock;
pub use conclave_kernel::internal::{CaStep, api_ca};
pub use conclave_kernel::internal::{ancestry, is_for_route, lineage, safeguards};
pub use conclave_kernel::{cluster_secrets, transaction::update};
pub use conclave_sys_api::internal::{Recoverability, RecoverabilityHost};
pub use conclave_sys_api::internal::{is_rekey_update, keep_cluster_response, parse_fetch};

pub use crate::ceremony_audit::end_ceremony_step;
pub use crate::monitor::{managed_key_findings, tend_problems};
pub use crate::restore::{
    BACKUP_STATUS_PREFIX, Merged, PROOFS_RECORD, Replacing, describe_contents, merge,
};
pub use crate::rollback::without_key_names;

pub use conclave_kernel::internal::audit_anchors::SavedAnchors;
pub use conclave_problems::internal as problems;
pub use conclave_sys_api::internal::{key_notices, managed_keys};

/// Gives a core the clients for the devices of managed keys.
pub fn set_key_devices(
    core: &crate::Core,
    devices: std::sync::Arc<dyn conclave_mount::internal::managed_keys::Devices>,
) {
    managed_keys::set_devices(core.kernel(), devices);
}
