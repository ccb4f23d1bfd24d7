//! The help texts of metrics.

use metrics::{Unit, describe_counter, describe_gauge, describe_histogram};

/// A metric's name, unit and help text.
type Description = (&'static str, Unit, &'static str);

pub(crate) fn describe() {
    for &(name, unit, text) in GAUGES {
        describe_gauge!(name, unit, text);
    }
    for &(name, unit, text) in COUNTERS {
        describe_counter!(name, unit, text);
    }
    for &(name, unit, text) in HISTOGRAMS {
        describe_histogram!(name, unit, text);
    }
}

/// The help text of a series that does not pass through the recorder.
pub(crate) fn help(name: &str) -> &'static str {
    GAUGES.iter().chain(COUNTERS).find(|known| known.0 == name).map_or("", |known| known.2)
}

const GAUGES: &[Description] = &[
    ("conclave_local_state_age_seconds", Unit::Seconds, "Age of the state; -1 if it is unknown"),
    ("conclave_local_reads_cut_off", Unit::Count, "1 while the outage allowance applies"),
    ("conclave_disk_free_bytes", Unit::Bytes, "Space available to the data directory"),
    ("conclave_clock_skew_seconds", Unit::Seconds, "Wall clock of this node minus cluster time"),
    ("conclave_problems", Unit::Count, "Listed problems, by ID; the cluster's on the leader"),
    ("conclave_problems_unchecked", Unit::Count, "Checks for problems that could not run"),
    ("conclave_disk_full", Unit::Count, "1 if the available space is below the reserve"),
    ("conclave_raft_term", Unit::Count, "Current Raft term"),
    ("conclave_raft_leader", Unit::Count, "1 if this node is the leader"),
    ("conclave_raft_committed_index", Unit::Count, "Index of the last committed log entry"),
    ("conclave_raft_applied_index", Unit::Count, "Index of the last applied log entry"),
    (
        "conclave_raft_purged_index",
        Unit::Count,
        "Index of the last log entry removed by compaction",
    ),
    ("conclave_raft_apply_seconds_max", Unit::Seconds, "Longest time to apply a log entry"),
    ("conclave_raft_proposals_waiting", Unit::Count, "Pending Raft proposals"),
    ("conclave_node_ready", Unit::Count, "1 if this node is ready for requests"),
    ("conclave_node_writes_refused", Unit::Count, "1 if writes to this node are refused"),
    ("conclave_node_problem", Unit::Count, "1 while this node has a problem with this cause"),
    ("conclave_autopilot_healthy", Unit::Count, "1 if every member is healthy"),
    ("conclave_autopilot_failure_tolerance", Unit::Count, "Healthy voters beyond a quorum"),
    ("conclave_region_lag_seconds", Unit::Seconds, "Replication lag of a region's slowest member"),
    ("conclave_region_healthy_members", Unit::Count, "Healthy members of a region"),
    ("conclave_region_survives_loss", Unit::Count, "1 if a quorum remains without a region"),
    ("conclave_region_members_not_fenced", Unit::Count, "Lost members that may still be serving"),
    ("conclave_region_rivals", Unit::Count, "Rival clusters in contact with this node"),
    ("conclave_core_tiebreaker", Unit::Count, "1 if this node is a tiebreaker"),
    ("conclave_backup_age_seconds", Unit::Seconds, "Age of a schedule's latest good backup"),
    ("conclave_backup_interval_seconds", Unit::Seconds, "Configured time between backups"),
    ("conclave_backup_size_bytes", Unit::Bytes, "Size of a schedule's latest good backup"),
    ("conclave_lost_writes_unacknowledged", Unit::Count, "1 if lost writes await an operator"),
    ("conclave_clock_hold", Unit::Count, "1 if nothing is erased because the cluster time jumped"),
    ("conclave_core_paused", Unit::Count, "1 if revocations, rotations and backups are paused"),
    ("conclave_memory_limit_bytes", Unit::Bytes, "Memory limit of the cgroup or the machine"),
    ("conclave_memory_budget_bytes", Unit::Bytes, "Memory for child processes and reports"),
    ("conclave_memory_budget_used_bytes", Unit::Bytes, "Use of the memory budget, by kind"),
    ("conclave_child_processes", Unit::Count, "Running child processes, by kind"),
    ("conclave_access_history_pending_bytes", Unit::Bytes, "Access history not yet in a batch"),
    ("conclave_plugins_missing", Unit::Count, "Registered plugins that this node cannot run"),
    ("conclave_core_sealed", Unit::Count, "1 if this node is sealed"),
    ("conclave_lease_revocations_pending", Unit::Count, "Ended leases that await revocation"),
    ("conclave_outside_calls_unknown", Unit::Count, "Calls to plugins whose outcome is unknown"),
    ("conclave_lease_revocations_failing", Unit::Count, "Leases whose revocation has failed"),
    (
        "conclave_tls_certificate_remaining_seconds",
        Unit::Seconds,
        "Time until a certificate expires",
    ),
    ("conclave_tls_certificate_warning", Unit::Count, "1 if a certificate needs attention"),
    ("conclave_seal_healthy", Unit::Count, "1 if every seal passed its last check"),
    ("conclave_seal_key_shares", Unit::Count, "Unseal or recovery shares of the cluster"),
    ("conclave_state_overlay_bytes", Unit::Bytes, "Applied state not yet written to disk"),
    ("conclave_state_live_bytes", Unit::Bytes, "Size of the live data"),
    ("conclave_state_engine_bytes", Unit::Bytes, "Size of the state on disk"),
    ("conclave_snapshot_last_index", Unit::Count, "Last log index in the latest local snapshot"),
    ("conclave_autopilot_member_healthy", Unit::Count, "1 if a member is healthy"),
    ("conclave_http_requests_in_flight", Unit::Count, "Requests in progress"),
    ("conclave_tokens", Unit::Count, "Valid service tokens"),
    ("conclave_tokens_expiring", Unit::Count, "Valid service tokens that have a TTL"),
    ("conclave_tokens_by_auth", Unit::Count, "Valid service tokens, by auth method"),
    ("conclave_tokens_by_policy", Unit::Count, "Valid service tokens, by policy"),
    ("conclave_tokens_by_ttl", Unit::Count, "Valid service tokens, by initial TTL"),
    ("conclave_leases", Unit::Count, "Leases of secrets engines"),
    ("conclave_lease_quota_used", Unit::Count, "Leases that count against a quota"),
    ("conclave_lease_quota_max", Unit::Count, "The limit of a lease count quota"),
    ("conclave_entities", Unit::Count, "Identity entities"),
    ("conclave_entity_aliases", Unit::Count, "Entity aliases, by auth method"),
    ("conclave_mounts", Unit::Count, "Secrets engines and auth methods"),
    ("conclave_policies", Unit::Count, "ACL policies other than root"),
    ("conclave_kv_secrets", Unit::Count, "Secrets in KV mounts"),
    ("conclave_usage_skipped_namespaces", Unit::Count, "Namespaces that could not be counted"),
    ("process_resident_memory_bytes", Unit::Bytes, "Resident memory"),
    ("process_resident_anonymous_bytes", Unit::Bytes, "Resident heap and stacks"),
    ("process_virtual_memory_bytes", Unit::Bytes, "Virtual memory"),
    ("process_open_fds", Unit::Count, "Open file descriptors"),
    ("process_max_fds", Unit::Count, "Limit on open file descriptors"),
    ("process_threads", Unit::Count, "Threads"),
    ("process_start_time_seconds", Unit::Seconds, "Unix time at which the process started"),
];

const COUNTERS: &[Description] = &[
    ("conclave_state_scrub_rounds_total", Unit::Count, "Completed scrub passes"),
    ("conclave_log_written_bytes_total", Unit::Bytes, "Bytes written to the Raft log"),
    ("conclave_mlock_failures_total", Unit::Count, "Keys that could not be locked in memory"),
    ("conclave_autopilot_removed_servers_total", Unit::Count, "Dead members removed by this node"),
    ("conclave_backup_failures_total", Unit::Count, "Scheduled backups that failed on this node"),
    ("conclave_snapshots_total", Unit::Count, "Local snapshots created"),
    ("conclave_raft_read_barrier_rounds_total", Unit::Count, "Read barrier rounds"),
    ("conclave_local_reads_total", Unit::Count, "Requests that allowed a local read, by outcome"),
    ("conclave_reads_handed_on_total", Unit::Count, "Reads forwarded to the leader"),
    ("conclave_access_history_batches_total", Unit::Count, "Batches of access history committed"),
    ("conclave_access_history_dropped_total", Unit::Count, "Records lost to a full buffer"),
    ("conclave_core_lost_races_total", Unit::Count, "Commits retried after a conflict"),
    ("conclave_connections_delayed_total", Unit::Count, "Connections delayed by flood control"),
    ("conclave_connections_evicted_total", Unit::Count, "Idle connections closed to make room"),
    ("conclave_panics_total", Unit::Count, "Panics that failed a request, job or connection"),
    ("conclave_namespace_refusals_total", Unit::Count, "Requests beyond a namespace's share"),
    ("conclave_offloaded_steps_total", Unit::Count, "Request steps moved to a worker thread"),
    ("conclave_child_process_failures_total", Unit::Count, "Failed child processes, by reason"),
    ("conclave_hand_over_timeouts_total", Unit::Count, "Hand-overs that cut off outside calls"),
    ("conclave_memory_budget_evictions_total", Unit::Count, "Consumers ended to meet the budget"),
    ("conclave_plugin_calls_total", Unit::Count, "Calls to plugins, by type"),
    ("conclave_plugin_call_failures_total", Unit::Count, "Calls to plugins without a response"),
    ("conclave_alarms_total", Unit::Count, "Suspicious requests, by alarm"),
    ("conclave_audit_records_total", Unit::Count, "Audit records written"),
    ("conclave_audit_refusals_total", Unit::Count, "Requests that no audit device could log"),
    ("conclave_audit_missed_records_total", Unit::Count, "Records that an audit device missed"),
    ("conclave_audit_summarized_requests_total", Unit::Count, "Requests logged only in a summary"),
    ("conclave_audit_young_files_deleted_total", Unit::Count, "Audit files deleted too early"),
    ("conclave_audit_young_files_ratio", Unit::Count, "Young audit files, as a part of the limit"),
    ("conclave_core_quota_refusals_total", Unit::Count, "Requests rejected by a rate quota"),
    (
        "conclave_core_quota_refusals_unaudited_total",
        Unit::Count,
        "Rate-limited requests not audited",
    ),
    ("conclave_core_lease_quota_refusals_total", Unit::Count, "Requests rejected by a lease quota"),
    ("conclave_engine_job_failures_total", Unit::Count, "Failed background jobs of engines"),
    ("conclave_http_requests_total", Unit::Count, "Requests by protocol, route and status"),
    ("conclave_peer_handshakes_total", Unit::Count, "TLS handshakes on the peer port by outcome"),
    ("conclave_peer_refused_total", Unit::Count, "Peer messages rejected as unauthorized"),
    (
        "conclave_audit_failed_records_total",
        Unit::Count,
        "Records that no device accepted, by type",
    ),
    ("conclave_audit_accepted_records_total", Unit::Count, "Audit records written, by type"),
    ("conclave_tokens_created_total", Unit::Count, "Tokens issued by this node"),
    ("conclave_leases_created_total", Unit::Count, "Leases issued by this node"),
    ("conclave_raft_elections_won_total", Unit::Count, "Times that this node became leader"),
    ("conclave_core_seals_total", Unit::Count, "Times that this node was sealed"),
    ("conclave_core_unseals_total", Unit::Count, "Times that this node was unsealed"),
    ("conclave_state_reads_total", Unit::Count, "Rows read from the state"),
    ("process_cpu_seconds_total", Unit::Seconds, "User and system CPU time"),
];

const HISTOGRAMS: &[Description] = &[
    ("conclave_raft_proposal_seconds", Unit::Seconds, "Time from proposal to apply"),
    ("conclave_raft_leadership_seconds", Unit::Seconds, "Duration of an ended leadership"),
    ("conclave_raft_step_down_seconds", Unit::Seconds, "Duration of a requested step-down"),
    ("conclave_autopilot_last_contact_seconds", Unit::Seconds, "Age of a contact with a voter"),
    ("conclave_log_fsync_seconds", Unit::Seconds, "Duration of a Raft log fsync"),
    ("conclave_http_request_seconds", Unit::Seconds, "Duration of an API request"),
];
