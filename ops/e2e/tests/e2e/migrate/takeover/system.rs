//! Mounts, policies and the settings of the cluster.

use conclave_testkit::wait_until;
use serde_json::{Value, json};

use super::Scenario;

pub(super) fn fill(scenario: &mut Scenario) {
    let vault = scenario.vault.clone();
    for (path, body) in settings() {
        vault.post(path, body);
    }
    for path in [
        "sys/mounts/system-kv/tune",
        "sys/auth/system-users/tune",
        "sys/policies/acl/default",
        "sys/policies/acl/system/reader",
        "sys/policies/password/system",
        "sys/quotas/rate-limit/system",
        "sys/quotas/config",
        "sys/config/cors",
        "sys/config/auditing/request-headers",
        "sys/rotate/config",
        "sys/storage/raft/autopilot/configuration",
    ] {
        scenario.same(path, &[]);
    }
    for path in ["sys/mounts/system-kv", "sys/auth/system-users"] {
        scenario.same(path, &["running_plugin_version", "config"]);
    }

    // Records of several keyring terms, and of a rekey that nobody has finished.
    vault.post("sys/rotate", json!({}));
    vault.post("system-kv/later", json!({"password": "canary-later"}));
    vault.post("sys/rekey/init", json!({"secret_shares": 7, "secret_threshold": 5}));
    scenario.same("system-kv/earlier", &[]);
    scenario.same("system-kv/later", &[]);

    vault.post("sys/mounts/system-queue", json!({"type": "rabbitmq"}));
    scenario.expect_finding("system-queue/", "logical/rabbitmq/cmd/rabbitmq");
    scenario.check(|conclave| {
        wait_until("the pause", || conclave.metrics().contains("conclave_core_paused 1"));
    });
}

fn settings() -> Vec<(&'static str, Value)> {
    let tuning = json!({
        "default_lease_ttl": "1h", "max_lease_ttl": "2h", "listing_visibility": "unauth",
        "audit_non_hmac_request_keys": ["name"], "audit_non_hmac_response_keys": ["user"],
    });
    let lockout = json!({
        "lockout_threshold": "3", "lockout_duration": "10m", "lockout_counter_reset_duration": "5m",
    });
    let reader = r#"path "system-kv/{{identity.entity.name}}/*" { capabilities = ["read"] }"#;
    let password = "length = 20\nrule \"charset\" { charset = \"abc123\" }";
    let quota = json!({"rate": 100.5, "path": "system-kv/", "interval": "2s", "block_interval": 3});
    let autopilot = json!({
        "server_stabilization_time": "20s",
        "cleanup_dead_servers": true, "min_quorum": 3, "dead_server_last_contact_threshold": "2m",
    });
    vec![
        (
            "sys/mounts/system-kv",
            json!({"type": "kv", "description": "Settings", "config": tuning}),
        ),
        ("system-kv/earlier", json!({"password": "canary-earlier"})),
        ("sys/auth/system-users", json!({"type": "userpass"})),
        (
            "sys/auth/system-users/tune",
            json!({"token_type": "batch", "user_lockout_config": lockout}),
        ),
        ("sys/policies/acl/system/reader", json!({"policy": reader})),
        ("sys/policies/password/system", json!({"policy": password})),
        ("sys/quotas/rate-limit/system", quota),
        ("sys/quotas/config", json!({"enable_rate_limit_response_headers": true})),
        (
            "sys/config/cors",
            json!({"allowed_origins": "https://a.test", "allowed_headers": "X-Team"}),
        ),
        ("sys/config/auditing/request-headers/x-team", json!({"hmac": true})),
        ("sys/rotate/config", json!({"interval": "48h", "max_operations": 2_000_000})),
        ("sys/storage/raft/autopilot/configuration", autopilot),
    ]
}
