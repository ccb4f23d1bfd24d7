//! No client takes a held request for a success.

use conclave_e2e::run;
use serde_json::{Value, json};

use crate::conditions::{guarded, start, user};

const AGENT: &str = r#"
exit_after_auth = true
vault { retry { num_retries = -1 } }
auto_auth { method "token_file" { config = { token_file_path = "token" } } }
template_config { exit_on_retry_failure = true }
template {
  contents    = "{{ with secret \"secret/app\" }}{{ .Data }}{{ end }}"
  destination = "rendered"
}"#;

#[test]
fn commands_fail_until_the_request_is_approved_and_unwrapped() {
    let cluster = start(1);
    let root = cluster.api();
    let paths = ["secret/*", "sys/mounts/*", "sys/step-down", "sys/storage/*"];
    let (requester, _) = user(&root, "requester", &paths.map(guarded).concat());
    let lead = user(&root, "lead", r#"path "sys/control-group/*" { capabilities = ["update"] }"#);
    root.post("identity/group/name/leads", json!({"member_entity_ids": [lead.1]}));
    let token = requester.get("auth/token/lookup-self")["data"]["id"].take();
    let token = token.as_str().unwrap();
    std::fs::write(cluster.directory().join("token"), token).unwrap();
    std::fs::write(cluster.directory().join("agent.hcl"), AGENT).unwrap();
    let fails = |line: &str, expected: &str| {
        let mut command = cluster.cli(&Vec::from_iter(line.split(' ')));
        let output = command.env("VAULT_TOKEN", token).output().unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && error.contains(expected), "{line}: {output:?}");
        output.stdout
    };
    for (line, expected) in [
        ("kv get -field=key secret/app", "wrapping_token:"),
        ("kv put secret/app a=b", "wrapping_token:"),
        ("kv patch secret/app a=b", "wrapping_token:"),
        ("kv list secret", "wrapping_token:"),
        ("delete -wrap-ttl=1m secret/data/app", "wrapping_token:"),
        ("secrets disable secret", "wrapping_token:"),
        ("kv export secret/app", "needs approval"),
        ("run -env secret/app -- echo started", "needs approval"),
        ("operator step-down", "permission denied"),
        ("operator raft remove-peer other", "permission denied"),
        ("agent -config=agent.hcl", "needs approval"),
    ] {
        assert_eq!(fails(line, expected), b"", "{line}");
    }
    assert!(!cluster.directory().join("rendered").exists());

    // The response stays wrapped as requested, which is not another hold.
    let held = fails("kv get -format=json -wrap-ttl=1h secret/app", "needs approval");
    let held: Value = serde_json::from_slice(&held).unwrap();
    lead.0.post("sys/control-group/authorize", json!({"accessor": held["wrap_info"]["accessor"]}));
    let unwrap = |wrapped: Value| -> Value {
        let token = wrapped["wrap_info"]["token"].as_str().unwrap();
        serde_json::from_str(&run(&mut cluster.cli(&["unwrap", "-format=json", token]))).unwrap()
    };
    assert_eq!(unwrap(unwrap(held))["data"]["data"], json!({"key": "value"}));
}
