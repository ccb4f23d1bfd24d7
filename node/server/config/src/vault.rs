//! Keys of Vault's and OpenBao's server configuration that a node accepts and ignores.
//!
//! A key has no warning only if ignoring it changes nothing that an operator could observe, or if
//! the node always behaves as the key requests.

use crate::section::Section;

/// A key, and the reason to log if it is set.
type Ignored = (&'static str, Option<&'static str>);

/// Accepts every key of `table`.
pub(crate) fn ignore(section: &mut Section, table: &[Ignored], warnings: &mut Vec<String>) {
    for (key, reason) in table {
        section.ignore(key, *reason, warnings);
    }
}

pub(crate) const ROOT: &[Ignored] = &[
    ("adaptive_overload_protection", NOT_IMPLEMENTED),
    ("administrative_namespace_path", NOT_IMPLEMENTED),
    ("allow_unauthenticated_workflows", NOT_IMPLEMENTED),
    ("cache_size", None),
    ("cluster_cipher_suites", Some("nodes always use TLS 1.3 with each other")),
    ("detect_deadlocks", None),
    ("disable_cache", Some("set `state_cache_mib` in the storage block to size the cache")),
    ("disable_clustering", NO_CLUSTERING_SWITCH),
    ("disable_indexing", None),
    ("disable_mlock", Some("keys are locked in memory whenever the system permits it")),
    ("disable_performance_standby", EVERY_NODE_READS),
    ("disable_printable_check", Some("paths with control characters are always rejected")),
    ("disable_sealwrap", None),
    ("disable_sentinel_trace", None),
    ("disable_ssct", None),
    ("disable_ssct_tokens", None),
    ("disable_standby_reads", EVERY_NODE_READS),
    ("enable_post_unseal_trace", NOT_IMPLEMENTED),
    ("enable_raw_endpoint", NOT_IMPLEMENTED),
    (
        "enable_unauthenticated_access",
        Some("set `compat` to \"vault\" to allow rekey and generate-root without a token"),
    ),
    ("entropy", NOT_IMPLEMENTED),
    ("experiments", NOT_IMPLEMENTED),
    ("feature_flags", NOT_IMPLEMENTED),
    ("ha_backend", Some("high availability comes from `storage \"raft\"`")),
    ("ha_storage", Some("high availability comes from `storage \"raft\"`")),
    ("imprecise_lease_role_tracking", None),
    ("introspection_endpoint", NOT_IMPLEMENTED),
    ("license_path", None),
    ("log_requests_level", Some("use an audit device to log requests")),
    ("log_rotate_bytes", NO_ROTATION),
    ("log_rotate_duration", NO_ROTATION),
    ("log_rotate_max_files", NO_ROTATION),
    ("observations", NOT_IMPLEMENTED),
    ("plugin", NO_DOWNLOADS),
    ("plugin_auto_download", NO_DOWNLOADS),
    ("plugin_auto_register", NO_DOWNLOADS),
    ("plugin_download_behavior", NO_DOWNLOADS),
    ("plugin_download_max_size", NO_DOWNLOADS),
    ("plugin_file_permissions", None),
    ("plugin_file_uid", None),
    ("plugin_oci_auth", NO_DOWNLOADS),
    ("plugins", NO_DOWNLOADS),
    ("post_unseal_trace_directory", NOT_IMPLEMENTED),
    ("raw_storage_endpoint", NOT_IMPLEMENTED),
    ("remove_irrevocable_lease_after", NOT_IMPLEMENTED),
    ("replication", NOT_IMPLEMENTED),
    ("reporting", None),
    ("reporting_scan_directory", None),
    ("request_limiter", NOT_IMPLEMENTED),
    ("sentinel", NOT_IMPLEMENTED),
    (
        "service_registration",
        Some("the node does not register with Consul or label its pod; probe sys/health instead"),
    ),
    ("unsafe_cross_namespace_identity", NOT_IMPLEMENTED),
];

pub(crate) const LISTENER: &[Ignored] = &[
    ("agent_api", NOT_IMPLEMENTED),
    ("cors_allowed_headers", Some("configure CORS at sys/config/cors")),
    ("cors_allowed_origins", Some("configure CORS at sys/config/cors")),
    ("cors_enabled", Some("configure CORS at sys/config/cors")),
    ("disable_request_limiter", None),
    ("disable_unauthed_generate_root_endpoints", TOKEN_UNLESS_COMPAT),
    ("disable_unauthed_rekey_endpoints", TOKEN_UNLESS_COMPAT),
    ("http_write_timeout", Some("set `max_request_duration` to limit a request")),
    ("inflight_requests_logging", NOT_IMPLEMENTED),
    ("max_request_json_complexity", NOT_IMPLEMENTED),
    ("max_token_header_size", Some("tokens are limited to 8 KiB")),
    ("profiling", NOT_IMPLEMENTED),
    ("proxy_api", NOT_IMPLEMENTED),
    ("purpose", None),
    ("role", NOT_IMPLEMENTED),
    ("tls_acme_alpn_challenge_port", NO_ACME),
    ("tls_acme_ca_directory", NO_ACME),
    ("tls_acme_ca_root", NO_ACME),
    ("tls_acme_cache_path", NO_ACME),
    ("tls_acme_challenge_host", NO_ACME),
    ("tls_acme_disable_alpn_challenge", NO_ACME),
    ("tls_acme_disable_http_challenge", NO_ACME),
    ("tls_acme_domains", NO_ACME),
    ("tls_acme_eab_key_id", NO_ACME),
    ("tls_acme_eab_mac_key", NO_ACME),
    ("tls_acme_email", NO_ACME),
    ("tls_acme_http_challenge_port", NO_ACME),
    ("tls_acme_key_type", NO_ACME),
    ("tls_acme_test_ca_directory", NO_ACME),
    ("tls_auto_reload", ALWAYS_RELOADED),
    ("tls_auto_reload_interval", ALWAYS_RELOADED),
    ("tls_key_exchange_preferences", NOT_IMPLEMENTED),
    ("tls_prefer_server_cipher_suites", None),
    ("x_forwarded_for_client_cert_header_decoders", None),
];

pub(crate) const LISTENER_TELEMETRY: &[Ignored] =
    &[("metrics_path", Some("metrics are served at /v1/sys/metrics"))];

pub(crate) const RAFT: &[Ignored] = &[
    ("autopilot_reconcile_interval", AUTOPILOT),
    ("autopilot_update_interval", AUTOPILOT),
    ("autopilot_upgrade_version", AUTOPILOT),
    ("disable_clustering", NO_CLUSTERING_SWITCH),
    ("election_timeout", Some("set the timeouts in the `raft` block")),
    ("heartbeat_timeout", Some("set the timeouts in the `raft` block")),
    ("leader_lease_timeout", Some("set the timeouts in the `raft` block")),
    ("max_entry_size", Some("values are limited to 1 MiB")),
    ("max_mount_and_namespace_table_entry_size", None),
    ("max_transaction_size", None),
    ("raft_log_verification_interval", None),
    ("raft_log_verifier_enabled", None),
    ("raft_wal", None),
    ("snapshot_interval", Some("snapshots are taken every `snapshot_threshold` entries")),
];

/// A joining node and the cluster authenticate each other with a shared secret, not certificates.
pub(crate) const RETRY_JOIN: &[Ignored] = &[
    ("auto_join", Some("cloud discovery is not supported; list the peers with `leader_api_addr`")),
    ("auto_join_port", None),
    ("auto_join_scheme", None),
    ("leader_ca_cert", None),
    ("leader_ca_cert_file", None),
    ("leader_client_cert", None),
    ("leader_client_cert_file", None),
    ("leader_client_key", None),
    ("leader_client_key_file", None),
    ("leader_tls_servername", None),
];

pub(crate) const TELEMETRY: &[Ignored] = &[
    ("add_lease_metrics_namespace_labels", NOT_EXPORTED),
    ("add_mount_point_rollback_metrics", NOT_EXPORTED),
    ("circonus_api_app", NOT_PUSHED),
    ("circonus_api_token", NOT_PUSHED),
    ("circonus_api_url", NOT_PUSHED),
    ("circonus_broker_id", NOT_PUSHED),
    ("circonus_broker_select_tag", NOT_PUSHED),
    ("circonus_check_display_name", NOT_PUSHED),
    ("circonus_check_force_metric_activation", NOT_PUSHED),
    ("circonus_check_id", NOT_PUSHED),
    ("circonus_check_instance_id", NOT_PUSHED),
    ("circonus_check_search_tag", NOT_PUSHED),
    ("circonus_check_tags", NOT_PUSHED),
    ("circonus_submission_interval", NOT_PUSHED),
    ("circonus_submission_url", NOT_PUSHED),
    ("disable_hostname", None),
    ("dogstatsd_addr", NOT_PUSHED),
    ("dogstatsd_tags", NOT_PUSHED),
    ("lease_metrics_epsilon", NOT_EXPORTED),
    ("num_lease_metrics_buckets", NOT_EXPORTED),
    ("prometheus_retention_time", None),
    ("stackdriver_debug_logs", NOT_PUSHED),
    ("stackdriver_location", NOT_PUSHED),
    ("stackdriver_namespace", NOT_PUSHED),
    ("stackdriver_project_id", NOT_PUSHED),
    ("statsd_address", NOT_PUSHED),
    ("statsite_address", NOT_PUSHED),
];

const EVERY_NODE_READS: Option<&str> = Some("every node serves reads, and they are linearizable");
const NOT_EXPORTED: Option<&str> = Some("the metrics that it configures are not exported");
const NO_ACME: Option<&str> = Some("ACME is not supported; set `tls_cert_file` and `tls_key_file`");
const AUTOPILOT: Option<&str> = Some("autopilot runs every second, without upgrade migration");
const NO_CLUSTERING_SWITCH: Option<&str> =
    Some("a node with `storage \"raft\"` always accepts peers");
const NO_DOWNLOADS: Option<&str> =
    Some("install plugins in `plugin_directory`, and register them through the API");
const NO_ROTATION: Option<&str> = Some("rotate `log_file` externally, then send SIGHUP");
const NOT_IMPLEMENTED: Option<&str> = Some("this feature is not implemented");
const NOT_PUSHED: Option<&str> = Some("metrics are not pushed; scrape sys/metrics");
const ALWAYS_RELOADED: Option<&str> = Some("changed certificates are always reloaded");
const TOKEN_UNLESS_COMPAT: Option<&str> =
    Some("starting this operation requires a token unless `compat` is set");
