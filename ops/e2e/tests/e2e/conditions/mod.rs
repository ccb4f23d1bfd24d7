//! Usage conditions in policies.

mod approvals;
mod clients;
mod namespaces;

use conclave_e2e::{Api, Cluster, run};
use serde_json::{Value, json};

/// Logs in as a user with one policy. Returns the client and the entity ID.
fn user(root: &Api, name: &str, policy: &str) -> (Api, Value) {
    root.post(&format!("sys/policies/acl/{name}"), json!({"policy": policy}));
    root.post(&format!("auth/staff/users/{name}"), json!({"password": "pw", "policies": name}));
    let auth = &root.post(&format!("auth/staff/login/{name}"), json!({"password": "pw"}))["auth"];
    (root.with_token(auth["client_token"].as_str().expect("a token")), auth["entity_id"].clone())
}

fn start(nodes: u8) -> Cluster {
    let cluster = Cluster::start(nodes);
    cluster.api().post("sys/auth/staff", json!({"type": "userpass"}));
    cluster.api().post("secret/data/app", json!({"data": {"key": "value"}}));
    cluster
}

/// A rule that needs one approval from the group `leads`.
fn guarded(path: &str) -> String {
    format!(
        r#"path "{path}" {{
             capabilities = ["create", "read", "update", "patch", "delete", "list", "sudo"]
             control_group {{ factor "f" {{ identity {{ group_names = ["leads"], approvals = 1 }} }} }}
           }}
        "#
    )
}

fn rule(conditions: &str) -> String {
    format!(
        r#"path "secret/data/app" {{ capabilities = ["read", "update"], conditions {{ {conditions} }} }}
           path "secret/*" {{ capabilities = ["create", "read", "update"] }}"#
    )
}

#[test]
fn conditions_hold_on_every_node_and_for_copies() {
    let cluster = start(3);
    let cases = [
        (r#"source_cidrs = ["127.0.0.0/8"], time_windows = ["Mon-Sun"]"#, 200),
        (r#"source_cidrs = ["192.0.2.0/24"]"#, 403),
        (r#"auth_methods = ["userpass"]"#, 200),
        (r#"auth_methods = ["oidc", "staff/"]"#, 200),
        (r#"auth_methods = ["token", "userpass/"]"#, 403),
    ];
    for (case, (conditions, status)) in cases.into_iter().enumerate() {
        for (number, node) in cluster.nodes.iter().enumerate() {
            // A second rule for the path does not lift the conditions.
            let policy =
                rule(conditions) + r#" path "secret/data/app" { capabilities = ["read"] }"#;
            let (api, _) = user(&node.api, "user", &policy);
            let statuses = [
                api.request("GET", "secret/data/app", Value::Null).0,
                api.request("POST", "secret/data/app", json!({"data": {"a": "b"}})).0,
                api.request("POST", "secret/copy/app", json!({"to": format!("{case}-{number}")})).0,
            ];
            assert_eq!(statuses, [status; 3], "{conditions}");
        }
    }
}

#[test]
fn explain_and_parse_errors_name_the_condition() {
    let cluster = start(1);
    let write = |policy| cluster.api().request("POST", "sys/policy/p", json!({"policy": policy}));
    let conditions = r#"time_windows = ["Mon-Thu 9:00-17:00", "sunday, Fri 22:00-02:00"]
        time_zone = "Europe/Berlin", source_cidrs = ["127.0.0.1"], auth_methods = ["token"]"#;
    assert_eq!(write(rule(conditions)).0, 204);
    // 7 January and 1 July 2030 are Mondays.
    for (flags, expected) in [
        ("-time=2030-01-07T08:00:00Z", "Allowed"),
        ("-time=2030-01-07T07:59:59Z", "time_windows"),
        ("-time=2030-07-01T07:00:00Z", "Allowed"),
        ("-time=2030-01-10T17:00:00+01:00", "time_windows"),
        ("-time=2030-01-11T12:00:00+01:00", "time_windows"),
        ("-time=2030-01-07T01:59:00+01:00", "Allowed"),
        ("-time=2030-01-06T01:59:00+01:00", "time_windows"),
        ("-time=2030-01-07T08:00:00Z -source-address=192.0.2.1", "source_cidrs"),
        ("-time=2030-01-07T08:00:00Z -auth-method=ldap", "auth_methods"),
    ] {
        let mut explain = cluster.cli(&["policy", "explain", "-policy=p"]);
        let output = run(explain.args(flags.split(' ')).arg("secret/data/app"));
        assert!(output.contains(expected), "{flags}: {output}");
    }
    for invalid in [
        "source_cidrs = []",
        r#"source_cidrs = ["office"]"#,
        r#"time_windows = ["9-17"]"#,
        r#"time_windows = ["Mon 09:00-25:00"]"#,
        r#"time_zone = "Nowhere""#,
        r#"networks = ["127.0.0.1"]"#,
    ] {
        let (status, error) = write(rule(invalid));
        let key = invalid.split(' ').next().unwrap();
        assert!(status == 400 && error.to_string().contains(key), "{invalid}: {error}");
    }
    assert_eq!(write(rule(conditions).replacen("read", "deny", 1)).0, 400);
}
