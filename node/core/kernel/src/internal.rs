//! Items for the other crates of this workspace. They are outside the compatibility promise.

pub use conclave_audit_devices::internal as audit_anchors;
pub use conclave_records::internal::ancestry::{self, Ancestry};
pub use conclave_records::internal::api_ca;
pub use conclave_records::internal::clock;
pub use conclave_records::internal::namespace_rekey_response;
pub use conclave_records::internal::{lineage, safeguards};
pub use conclave_state::acl_cache::AclCache;

pub use crate::attachments::attachment;
/// Disabled copies of mounts, which revoke the leases of lost connections.
pub mod mount_copy {
    pub use crate::leases::mount_copy::{
        ACCESSOR_SUFFIX, FEATURE_LEVEL, hold, id_for, is_copy, is_needed,
    };
}
/// Tokens that get no access from their entity's policies.
pub mod narrow {
    pub use conclave_state::internal::is_narrow;

    pub use crate::authorization::inheritance::{restrict_child, whole_identity};
}
/// Held requests that apply when they are approved.
pub mod proposals {
    pub use crate::authorization::{REVIEW_FACTOR, needs_review};
    pub use crate::control_group::proposal::{
        FEATURE_LEVEL, Outcome, Proposal, State, conclude, ended_ms, find, make, state, submit,
    };
}
/// The counts of operations that a node exports while it emulates Vault.
pub mod activity {
    pub use crate::counting::{Event, Series, count, count_on_commit, report};
}

pub use crate::endpoint::typed::{Data, data_of, typed};
pub use crate::engine_host::failing::{FailingJob, visit_job_failures};
pub use crate::engine_host::trial::admit_new_key;
pub use crate::leases::failing::failing_revocations;
pub use crate::login::names::Named;
pub use crate::managed_keys::{ManagedKeys, bound_keys, set_managed_keys};
pub use crate::operator::ca_step::CaStep;
pub use crate::pipeline::internal::run_work;
pub use crate::request_audit::background::log_expiry;
pub use crate::review::{Review, Reviewed, Work};
pub use crate::set_back::{set_time_back, tend_clock};
pub use crate::trash_delay::{TrashDelay, trash_kept_ms};

pub use crate::authorization::token_source::{SourceState, TokenSource};
/// What has happened to a user or role since it issued its tokens.
pub mod source_changes {
    pub use crate::authorization::source_changes::{Cause, FEATURE_LEVEL, Mark, SourceChanges};
}

/// The version in `sys/health` and `sys/seal-status`. Vault's clients enable features by it, so it
/// is the version of the API. Some of their parsers reject a dot after the `+`.
pub const API_VERSION: &str = "1.21.0+conclave";

/// Whether a request is for the system route with this pattern, in any namespace.
pub fn is_for_route(kernel: &crate::Kernel, request: &crate::Request, pattern: &str) -> bool {
    use crate::routing::{Target, cached_target};
    let target = cached_target(kernel, &request.namespace, &request.path, request.operation);
    matches!(target, Ok((_, Ok(Target::System { route, .. }))) if route.pattern == pattern)
}

/// Whether a composite route has sent the call.
pub fn is_step(call: &crate::call::Call<'_>) -> bool {
    call.is_step()
}

/// Whether a call was authorized on this node's own state, which no quorum has confirmed.
pub fn is_unconfirmed(call: &crate::call::Call<'_>) -> bool {
    call.audit.local().is_some_and(|local| local.age_ms.is_some())
}

/// Whether the caller could GET `path` in the namespace with this full path.
pub fn may_get_in(
    call: &crate::call::Call<'_>,
    kernel: &crate::Kernel,
    namespace: &str,
    path: &str,
) -> bool {
    call.may_get_in(kernel, namespace, path)
}
