//! Security regression checks. Each is one function that repeats a known attack over HTTP, most of
//! them from advisories for Vault and OpenBao. It runs at the leader and a follower, before and
//! after a failover.
//!
//! Properties that only show inside a process, such as a parser's cost, are tested in their own
//! crate. The checks here cover the visible part: the input is rejected and the node keeps serving.

mod results;
mod test_case;

mod approle;
mod audit;
mod bodies;
mod ceremonies;
mod cloud_logins;
mod connections;
mod floods;
mod identity;
mod kv;
mod leaks;
mod logins;
mod mfa;
mod namespaces;
mod nodes;
mod paths;
mod policies;
mod timing;
mod tokens;
mod wrapping;

mod at_scale;
mod bystander;
mod process;

use futures::future::LocalBoxFuture;

pub(crate) use at_scale::AtScale;
pub(crate) use mfa::check_enforced_after;
pub(crate) use results::{Position, Results};
pub(crate) use test_case::{API_LOGS, HASHED_LOG, RAW_LOG, Shared, TestCase};

/// A security regression check.
#[derive(Clone, Copy)]
pub(crate) struct Check {
    /// The name of its function.
    pub(crate) name: &'static str,
    pub(crate) run: for<'a> fn(&'a TestCase) -> LocalBoxFuture<'a, anyhow::Result<()>>,
}

impl Check {
    /// Its index in [`all`], which makes the names of its test cases unique.
    pub(crate) fn number(self) -> usize {
        all().position(|check| check.name == self.name).expect("every check is listed")
    }
}

macro_rules! checks {
    ($($module:ident :: $check:ident),* $(,)?) => {
        &[$(Check {
            name: stringify!($check),
            run: |case| Box::pin($module::$check(case)),
        }),*]
    };
}

/// Checks that can run concurrently.
pub(crate) const CONCURRENT: &[Check] = checks![
    // The slow checks start first. They mostly wait.
    floods::slow_headers_and_http2_floods_are_contained,
    tokens::late_renewal_cannot_exceed_the_max_ttl,
    tokens::batch_token_and_its_leases_expire_on_time,
    paths::dot_segments_are_rejected,
    policies::deny_applies_to_every_name_variant,
    policies::deny_applies_to_every_form_of_list,
    policies::pagination_limit_cannot_be_bypassed,
    paths::ambiguous_path_encodings_are_rejected,
    paths::extra_slashes_are_redirected_or_rejected,
    namespaces::policy_covers_a_namespace_created_later,
    identity::slash_in_metadata_adds_no_path_segment,
    identity::wildcard_in_metadata_widens_no_rule,
    policies::failed_deny_template_denies_access,
    identity::template_uses_the_alias_of_its_mount,
    identity::entity_cannot_have_the_root_policy,
    tokens::no_variant_of_root_grants_root,
    identity::group_cannot_have_the_root_policy,
    identity::alias_update_cannot_merge_entities,
    identity::aliases_with_one_name_keep_separate_metadata,
    identity::leaving_a_group_revokes_access_at_every_node,
    logins::username_variants_share_one_lockout_counter,
    logins::lockout_does_not_reveal_users,
    logins::login_errors_are_identical,
    logins::empty_passwords_are_rejected,
    logins::bad_hashes_and_long_passwords_are_handled,
    identity::username_variants_share_one_entity,
    mfa::used_totp_code_cannot_be_replayed,
    mfa::wrong_totp_codes_share_one_limit,
    mfa::mfa_is_enforced_at_once_at_every_node,
    tokens::batch_token_cannot_be_forged_or_extended,
    logins::failed_login_creates_no_token,
    logins::internal_operations_are_unreachable,
    leaks::token_headers_reach_no_engine,
    namespaces::accessors_do_not_cross_namespaces,
    namespaces::leases_do_not_cross_namespaces,
    namespaces::deleted_namespace_leaves_nothing,
    namespaces::namespace_header_is_exact_or_rejected,
    namespaces::policy_names_cannot_traverse_namespaces,
    namespaces::entities_do_not_cross_namespaces,
    namespaces::cluster_endpoints_are_denied_to_tenants,
    namespaces::policies_do_not_affect_sibling_namespaces,
    namespaces::failed_mount_leaves_nothing_and_can_be_retried,
    ceremonies::cancelling_a_rekey_needs_a_token_and_the_nonce,
    ceremonies::anonymous_requests_cannot_block_a_ceremony,
    bodies::hostile_json_is_rejected,
    floods::rate_limit_applies_before_the_body_is_read,
    kv::oversized_input_is_rejected_without_a_crash,
    bodies::wrong_json_types_cause_no_server_error,
    bodies::compressed_bodies_are_rejected,
    leaks::anonymous_responses_reveal_no_internals,
    nodes::operator_endpoints_need_authorization_in_every_role,
    nodes::join_request_cannot_demote_a_voter,
    nodes::files_are_private_despite_the_umask,
    nodes::forged_backup_is_rejected_at_every_node,
    kv::quotes_and_newlines_are_data,
    audit::tokens_and_accessors_are_hashed,
    audit::raw_device_does_not_affect_others,
    audit::values_of_every_type_are_hashed,
    audit::authentication_headers_are_not_logged,
    audit::errors_do_not_echo_the_request,
    audit::forwarded_requests_are_hashed,
    leaks::configuration_secrets_are_not_logged,
    leaks::configuration_secrets_are_not_returned,
    audit::api_devices_stay_in_the_allowed_directory,
    audit::legacy_path_option_is_restricted_too,
    approle::roles_cannot_reach_other_secret_ids,
    tokens::cidr_bindings_apply_to_every_use,
    approle::use_limits_hold_under_concurrency,
    cloud_logins::cloud_login_trusts_only_the_provider,
    connections::responses_are_uncacheable_json,
    policies::parameter_constraints_cannot_be_bypassed,
    kv::each_kv_operation_needs_its_capability,
    tokens::child_token_cannot_exceed_its_parent,
    connections::request_smuggling_and_method_overrides_fail,
    connections::headers_cannot_spoof_the_client_address,
    connections::unauthenticated_peer_is_disconnected,
    wrapping::wrapping_tokens_are_unforgeable_and_single_use,
];

/// Checks that measure time or memory, or starve a node. They run last, one at a time.
pub(crate) const EXCLUSIVE: &[Check] = checks![
    timing::unknown_user_costs_a_full_password_hash,
    timing::token_lookup_time_ignores_matching_prefixes,
    timing::mounts_cannot_be_enumerated,
    floods::anonymous_joins_use_no_memory,
    floods::huge_and_endless_bodies_are_refused_early,
    floods::policy_checks_leak_no_memory,
    connections::listeners_survive_garbage_and_descriptor_exhaustion,
];

pub(crate) fn all() -> impl Iterator<Item = Check> {
    CONCURRENT.iter().chain(EXCLUSIVE).copied()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_check_is_listed_once() {
        let names: BTreeSet<&str> = all().map(|check| check.name).collect();
        assert_eq!((names.len(), all().count()), (84, 84));
    }
}
