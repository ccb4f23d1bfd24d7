//! Security regression checks. Each is one function that repeats a known attack over HTTP, most of
//! them from advisories for Vault and OpenBao. It runs at the leader and a follower, before and
//! after a failover.
//!
//! Properties that only show inside a process, such as a parser's cost, are tested in their own
//! crate. The checks here cover the visible part: the input is rejected and the node keeps serving.

mod approle;
mod at_scale;
mod audit;
mod bodies;
mod bystander;
mod ceremonies;
mod cloud_logins;
mod connections;
mod door;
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
mod process;
mod results;
mod test_case;
mod timing;
mod tokens;
mod wrapping;

use futures::future::LocalBoxFuture;

pub(crate) use at_scale::AtScale;
pub(crate) use door::{Caller, Door, Reply, Request, Session};
pub(crate) use mfa::the_code_is_demanded_after;
pub(crate) use results::{Matrix, Place};
pub(crate) use test_case::{API_LOGS, Cell, HASHED_LOG, RAW_LOG, Site};

/// A security regression check.
#[derive(Clone, Copy)]
pub(crate) struct Row {
    /// The name of its function.
    pub(crate) name: &'static str,
    pub(crate) run: for<'a> fn(&'a Cell) -> LocalBoxFuture<'a, anyhow::Result<()>>,
}

impl Row {
    pub(crate) fn number(self) -> u16 {
        let digits = self.name.strip_prefix("row_").and_then(|rest| rest.get(..3));
        digits.and_then(|digits| digits.parse().ok()).expect("a row is named row_NNN_…")
    }
}

macro_rules! rows {
    ($($module:ident :: $row:ident),* $(,)?) => {
        &[$(Row {
            name: stringify!($row),
            run: |cell| Box::pin($module::$row(cell)),
        }),*]
    };
}

/// Checks that can run concurrently.
pub(crate) const TOGETHER: &[Row] = rows![
    // The slow checks start first. They mostly wait.
    floods::row_056_a_head_that_trickles_is_cut_and_floods_of_frames_disturb_nobody,
    tokens::row_029_a_renewal_at_the_end_prolongs_nothing,
    tokens::row_028_a_batch_token_ends_on_time_at_every_node,
    paths::row_001_no_spelling_of_dots_reaches_another_secret,
    policies::row_002_a_denied_name_is_denied_in_every_spelling,
    policies::row_003_no_kind_of_list_slips_past_a_deny,
    policies::row_004_no_page_is_longer_than_the_policy_allows,
    paths::row_005_what_decoders_disagree_about_is_refused_or_one_key,
    paths::row_006_doubled_and_trailing_slashes_are_refused,
    namespaces::row_007_a_policy_covers_a_namespace_created_later,
    identity::row_008_a_slash_in_metadata_adds_no_segment,
    identity::row_009_a_wildcard_in_metadata_opens_nothing,
    policies::row_010_a_deny_whose_template_cannot_be_rendered_denies,
    identity::row_011_a_template_means_the_alias_of_its_mount,
    identity::row_012_no_entity_has_the_policy_root,
    tokens::row_013_no_spelling_of_root_gives_root,
    identity::row_014_no_group_has_the_policy_root,
    identity::row_015_an_alias_moves_onto_nobody_who_has_one,
    identity::row_016_aliases_of_one_name_keep_their_own_metadata,
    identity::row_017_who_left_a_group_has_lost_its_rights_at_every_node,
    logins::row_018_spellings_share_one_count_of_failures_at_all_nodes,
    logins::row_020_a_lock_tells_nothing_about_a_user,
    logins::row_021_whatever_is_wrong_with_a_login_has_one_answer,
    logins::row_022_an_empty_password_is_none,
    logins::row_023_long_passwords_differ_and_foreign_hashes_are_refused,
    identity::row_024_no_spelling_of_a_name_is_somebody_new,
    mfa::row_025_no_spelling_of_a_used_code_counts,
    mfa::row_026_wrong_codes_share_one_count_at_all_nodes,
    mfa::row_027_every_node_demands_the_code_at_once,
    tokens::row_030_a_batch_token_cannot_be_more_than_it_is,
    logins::row_031_a_failed_login_leaves_no_token,
    logins::row_032_no_method_and_no_header_means_another_operation,
    leaks::row_035_no_token_header_reaches_an_engine,
    namespaces::row_036_an_accessor_does_nothing_in_another_namespace,
    namespaces::row_037_no_lease_is_reached_from_another_namespace,
    namespaces::row_038_a_deleted_namespace_is_gone_at_once_and_for_good,
    namespaces::row_039_a_namespace_is_what_it_says_or_refused,
    namespaces::row_040_no_policys_name_leads_into_another_namespace,
    namespaces::row_041_no_entity_is_reached_from_another_namespace,
    namespaces::row_042_what_is_the_clusters_is_refused_to_tenants,
    namespaces::row_043_a_policy_decides_in_its_own_namespace_alone,
    namespaces::row_044_what_cannot_be_stored_is_not_there_and_the_next_try_makes_it,
    ceremonies::row_045_cancelling_a_rekey_asks_for_a_token_and_the_nonce,
    ceremonies::row_046_a_ceremony_completes_while_strangers_try_to_start_and_cancel,
    bodies::row_049_hostile_json_is_refused,
    floods::row_050_a_quota_is_asked_before_the_body_is_read,
    kv::row_054_what_is_too_long_is_refused_and_no_node_dies,
    bodies::row_055_wrong_types_make_no_server_error,
    bodies::row_057_compressed_bodies_are_refused,
    leaks::row_059_an_answer_to_strangers_names_no_place,
    nodes::row_060_no_member_is_moved_without_a_token,
    nodes::row_061_a_join_in_an_existing_name_changes_no_voter,
    nodes::row_062_every_file_is_private_whatever_the_umask,
    nodes::row_063_a_forged_backup_is_refused_at_every_node,
    kv::row_066_quotes_and_newlines_are_data,
    audit::row_067_no_token_or_accessor_stands_in_the_audit_log,
    audit::row_068_a_raw_device_leaks_on_no_other,
    audit::row_069_values_of_every_type_are_hashed,
    audit::row_070_no_header_of_authority_is_logged,
    audit::row_071_a_refusal_repeats_nothing_that_was_sent,
    audit::row_072_what_another_node_hands_on_is_hidden_as_well,
    leaks::row_073_secrets_of_environment_and_configuration_are_in_no_log,
    leaks::row_074_secrets_of_the_configuration_are_in_no_answer,
    audit::row_075_an_api_enables_only_files_in_the_allowed_directory,
    audit::row_076_the_old_name_of_the_path_is_guarded_as_well,
    approle::row_085_a_role_reaches_no_secret_id_of_another,
    tokens::row_086_a_token_of_a_network_works_from_there_alone,
    approle::row_087_a_secret_id_for_k_logins_yields_k_tokens,
    cloud_logins::row_099_a_cloud_login_trusts_only_what_the_provider_confirms,
    connections::row_101_answers_are_json_that_nobody_keeps,
    policies::row_105_the_value_that_is_judged_is_the_value_that_is_used,
    kv::row_106_each_route_of_kv_needs_its_own_capability,
    tokens::row_107_no_child_has_more_than_its_parent,
    connections::row_108_a_request_has_one_length_and_one_method,
    connections::row_109_nobody_says_from_where_somebody_else_asks,
    connections::row_110_a_stranger_at_the_peer_port_is_cut_off,
    wrapping::row_112_only_what_was_wrapped_opens_and_only_once,
];

/// Checks that measure time or memory, or starve a node. They run last, one at a time.
pub(crate) const ALONE: &[Row] = rows![
    timing::row_019_a_missing_user_costs_a_whole_password_hash,
    timing::row_034_a_token_that_is_nearly_right_takes_as_long,
    timing::row_058_mounts_cannot_be_told_apart_without_a_token,
    floods::row_047_joins_of_strangers_take_no_memory,
    floods::row_048_huge_and_endless_bodies_are_refused_early,
    floods::row_051_deciding_takes_no_memory,
    connections::row_052_garbage_resets_and_a_lack_of_descriptors_end_no_listener,
];

pub(crate) fn all() -> impl Iterator<Item = Row> {
    TOGETHER.iter().chain(ALONE).copied()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn asked_for() -> BTreeSet<u16> {
        let ranges = [1..=32, 34..=52, 54..=63, 66..=76, 85..=87, 99..=99, 101..=101];
        ranges.into_iter().flatten().chain(105..=110).chain([112]).collect()
    }

    #[test]
    fn every_row_has_one_check() {
        let shown: BTreeSet<u16> = all().map(Row::number).collect();
        assert_eq!(shown.len(), all().count(), "a row has one function");
        assert_eq!(shown, asked_for());
    }
}
