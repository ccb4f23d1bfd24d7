//! Items for the other crates of this workspace. They are outside the compatibility promise.

pub use crate::kept_response::{KeptResponse, keep_cluster_response, parse_fetch};
/// What other features state about managed keys.
pub mod key_notices {
    pub use crate::key_notices::{bound_objects, namespaces, of_backup, registrations};
}
pub use crate::key_routes::is_rekey_update;
/// The registry of keys on devices.
pub mod managed_keys {
    pub use crate::managed_keys::{Registry, Unreachable, probe, set_devices, unreachable};
}
pub use crate::namespaces::rekey::discard_used_responses;
pub use crate::recoverability::{Recoverability, RecoverabilityHost, recoverability};
pub use crate::trash::environment::{Detached, RemovedEnvironment};
pub use crate::trash::removed_person::REMOVED_MARK;
