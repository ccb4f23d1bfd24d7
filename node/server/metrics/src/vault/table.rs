//! Vault's series, and how each follows from ours.

use super::page::Page;
use crate::sample::Labels;
use Scope::{Cluster, Leader, Node, Peer};
use Source::{
    Calls, Computed, Counter, Counters, Gauges, Incidents, Latency, Never, Statuses, Traffic,
};

/// Which nodes export a series, and which labels they add.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    /// Every node, without labels.
    Node,
    /// Only the leader, without labels. It goes on without a quorum, so that alerts fire.
    Leader,
    /// Every node, with `cluster`.
    Cluster,
    /// Every node, with `cluster` and `peer_id`.
    Peer,
}

/// The type and the values of a series.
#[derive(Clone, Copy)]
pub(super) enum Source {
    /// A copy of this gauge, with its labels.
    Gauges(&'static str),
    /// A gauge, unless its value is unknown.
    Computed(fn(&Page<'_>) -> Option<f64>),
    /// A copy of this counter, with its labels.
    Counters(&'static str),
    /// A counter that exists from the start, so that `increase()` sees its first event.
    Counter(fn(&Page<'_>) -> f64),
    /// A counter that, with `emulate_vault`, appears with its first event. So do `Latency` and `Calls`.
    Traffic(fn(&Page<'_>) -> f64),
    /// The counters of HTTP responses, by `code` and `type`.
    Statuses,
    /// A summary in milliseconds of the selected series of this histogram.
    Latency(&'static str, fn(&Labels<'_>) -> bool),
    /// A summary in milliseconds of this histogram. It exists from the start, as `Counter` does.
    Incidents(&'static str),
    /// A summary that stays empty, because the failure that it counts cannot happen.
    Never,
    /// A summary with only `_count`, because the operation is not timed.
    Calls(fn(&Page<'_>) -> Option<f64>),
}

/// Each series' dotted name without the prefix, its scope and its source.
pub(super) const SERIES: &[(&str, Scope, Source)] = &[
    ("audit.log_request", Node, Calls(|page| Some(audit_records(page, "request")))),
    ("audit.log_request_failure", Node, Counter(|page| audit_failures(page, "request"))),
    ("audit.log_response", Node, Calls(|page| Some(audit_records(page, "response")))),
    ("audit.log_response_failure", Node, Counter(|page| audit_failures(page, "response"))),
    ("autopilot.failure_tolerance", Leader, Gauges("conclave_autopilot_failure_tolerance")),
    ("autopilot.healthy", Leader, Gauges("conclave_autopilot_healthy")),
    ("autopilot.node.healthy", Leader, Gauges(MEMBERS)),
    ("barrier.get", Node, Calls(|page| page.get("conclave_state_reads_total"))),
    ("core.active", Cluster, Computed(|page| Some(page.node.is_active.into()))),
    ("core.handle_login_request", Node, Latency(REQUESTS, is_login)),
    ("core.handle_request", Node, Latency(REQUESTS, is_other_core_request)),
    ("core.in_flight_requests", Cluster, Gauges("conclave_http_requests_in_flight")),
    ("core.leadership_lost", Node, Incidents("conclave_raft_leadership_seconds")),
    ("core.response_status_code", Node, Statuses),
    ("core.unsealed", Cluster, Computed(|page| page.node.is_unsealed.map(f64::from))),
    ("expire.num_irrevocable_leases", Leader, Gauges("conclave_lease_revocations_failing")),
    ("expire.num_leases", Leader, Computed(leases_and_tokens)),
    ("identity.entity.alias.count", Cluster, Gauges("conclave_entity_aliases")),
    ("identity.entity.count", Cluster, Gauges(ENTITIES)),
    ("identity.num_entities", Leader, Computed(entities)),
    ("quota.lease_count.counter", Cluster, Gauges("conclave_lease_quota_used")),
    ("quota.lease_count.max", Cluster, Gauges("conclave_lease_quota_max")),
    ("quota.lease_count.violation", Cluster, Counter(|page| page.total(LEASE_REFUSALS))),
    ("quota.rate_limit.violation", Cluster, Counter(|page| page.total(RATE_REFUSALS))),
    ("raft.apply", Node, Traffic(|page| page.total("conclave_raft_proposal_seconds_count"))),
    ("raft.commitTime", Node, Latency("conclave_raft_proposal_seconds", |_| true)),
    ("raft.leader.dispatchLog", Leader, Latency("conclave_log_fsync_seconds", |_| true)),
    ("raft.leader.lastContact", Leader, Latency(LAST_CONTACT, |_| true)),
    ("raft.peers", Leader, Computed(members)),
    ("raft.state.leader", Node, Counter(|page| page.total("conclave_raft_elections_won_total"))),
    ("raft_storage.stats.applied_index", Peer, Gauges(APPLIED)),
    ("raft_storage.stats.commit_index", Peer, Gauges(COMMITTED)),
    ("raft_storage.stats.fsm_pending", Peer, Computed(unapplied_entries)),
    ("raft_storage.stats.term", Peer, Gauges("conclave_raft_term")),
    ("runtime.alloc_bytes", Node, Gauges("process_resident_anonymous_bytes")),
    ("runtime.sys_bytes", Node, Gauges("process_resident_memory_bytes")),
    ("secret.kv.count", Cluster, Gauges("conclave_kv_secrets")),
    ("secret.lease.creation", Cluster, Counters("conclave_leases_created_total")),
    ("token.count", Cluster, Gauges("conclave_tokens")),
    ("token.count.by_auth", Cluster, Gauges("conclave_tokens_by_auth")),
    ("token.count.by_policy", Cluster, Gauges("conclave_tokens_by_policy")),
    ("token.count.by_ttl", Cluster, Gauges("conclave_tokens_by_ttl")),
    ("token.create", Node, Calls(|page| Some(page.total(NEW_TOKENS)))),
    ("token.creation", Cluster, Counters(NEW_TOKENS)),
];

/// The series that only a node with `emulate_vault` exports.
pub(super) const EMULATED_SERIES: &[(&str, Scope, Source)] = &[
    ("core.leadership_setup_failed", Node, Never),
    ("core.mount_table.num_entries", Cluster, Gauges("conclave_mounts")),
    ("core.seal-internal", Node, Calls(|page| page.get("conclave_core_seals_total"))),
    ("core.step_down", Node, Incidents("conclave_raft_step_down_seconds")),
    ("core.unseal", Node, Calls(|page| page.get("conclave_core_unseals_total"))),
    ("expire.register", Node, Calls(|page| Some(page.total("conclave_leases_created_total")))),
    ("expire.register-auth", Node, Calls(|page| Some(new_service_tokens(page)))),
    ("policy.configured.count", Cluster, Gauges("conclave_policies")),
    ("token.createAccessor", Node, Calls(|page| Some(new_service_tokens(page)))),
];

fn new_service_tokens(page: &Page<'_>) -> f64 {
    page.sum(NEW_TOKENS, |labels| labels.get("token_type") == Some(&"service"))
}

fn audit_records(page: &Page<'_>, kind: &str) -> f64 {
    page.sum("conclave_audit_accepted_records_total", |labels| labels.get("type") == Some(&kind))
}

fn audit_failures(page: &Page<'_>, kind: &str) -> f64 {
    page.sum("conclave_audit_failed_records_total", |labels| labels.get("type") == Some(&kind))
}

fn is_login(labels: &Labels<'_>) -> bool {
    labels.contains_key("login")
}

/// Health checks and scrapes would hide the latency of real requests.
fn is_other_core_request(labels: &Labels<'_>) -> bool {
    let outside = [
        "none",
        "ui",
        "sys/health",
        "sys/init",
        "sys/leader",
        "sys/metrics",
        "sys/seal-status",
        "sys/unseal",
    ];
    !is_login(labels) && labels.get("route").is_some_and(|route| !outside.contains(route))
}

/// In Vault, each token with a TTL has a lease.
fn leases_and_tokens(page: &Page<'_>) -> Option<f64> {
    Some(page.get("conclave_leases")? + page.total("conclave_tokens_expiring"))
}

fn entities(page: &Page<'_>) -> Option<f64> {
    (!page.all(ENTITIES).is_empty()).then(|| page.total(ENTITIES))
}

fn members(page: &Page<'_>) -> Option<f64> {
    Some(page.all(MEMBERS).len() as f64).filter(|count| *count > 0.0)
}

fn unapplied_entries(page: &Page<'_>) -> Option<f64> {
    Some((page.get(COMMITTED)? - page.get(APPLIED)?).max(0.0))
}

const APPLIED: &str = "conclave_raft_applied_index";
const COMMITTED: &str = "conclave_raft_committed_index";
const ENTITIES: &str = "conclave_entities";
const LAST_CONTACT: &str = "conclave_autopilot_last_contact_seconds";
const LEASE_REFUSALS: &str = "conclave_core_lease_quota_refusals_total";
const MEMBERS: &str = "conclave_autopilot_member_healthy";
const NEW_TOKENS: &str = "conclave_tokens_created_total";
const RATE_REFUSALS: &str = "conclave_core_quota_refusals_total";
const REQUESTS: &str = "conclave_http_request_seconds";

#[cfg(test)]
mod tests {
    #[test]
    fn the_manual_lists_every_series() {
        let manual = include_str!("../../../../../docs/vault/metrics.md");
        for (name, ..) in super::SERIES.iter().chain(super::EMULATED_SERIES) {
            assert!(manual.contains(&format!("`{}`", name.replace(['.', '-'], "_"))), "{name}");
        }
    }
}
