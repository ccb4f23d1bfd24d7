//! A CA whose managed key is in another cluster's transit engine, which stops granting access.

use conclave_testkit::{Api, Cluster, run};
use serde_json::{Value, json};

use super::{Case, Doctor, Fixture, Problem, check, run_remedy};

struct Clusters {
    own: Cluster,
    device: Cluster,
}

impl Fixture for Clusters {
    fn doctor(&self) -> Doctor {
        self.own.doctor()
    }
}

#[test]
fn a_device_that_denies_access() {
    let mut clusters = Clusters::start();
    let cases = [
        Case { id: "crl_expiring", cause: deny_and_rotate, repair: allow_and_rotate },
        Case { id: "managed_key_unreachable", cause: deny_and_rotate, repair: diagnose_and_allow },
    ];
    check(&mut clusters, &cases);
}

#[test]
fn a_backup_states_what_it_lacks_and_its_drill_cannot_sign() {
    let (clusters, drill) = (Clusters::start(), Cluster::start(1));
    let (doctor, file) = (clusters.doctor(), drill.directory().join("backup.snap"));
    let snapshot = |arguments| format!("conclave operator snapshot {arguments} {}", file.display());
    run(&mut doctor.shell(&snapshot("save")));
    let (code, preview) = doctor.output(&snapshot("restore -dry-run"));
    assert!(code == 0 && preview.contains("needs their devices: team/pki/key/hsm"), "{preview}");

    run(&mut drill.doctor().shell(&snapshot("restore -force -drill -yes")));
    let api = drill.api().with_token(clusters.own.root_token());
    for key in clusters.own.unseal_keys() {
        api.retrying(&[400, 503]).post("sys/unseal", json!({"key": key}));
    }
    Doctor::new(&api).wait_until("the drill's notice", |report| {
        report.find("cluster_paused").is_some_and(|it| it.detail.contains("calls no managed key"))
    });
    let (status, refusal) = api.request("POST", &format!("team/{KEY}/test/sign"), json!({}));
    assert!(status == 400 && refusal.to_string().contains("drill"), "{refusal}");
}

impl Clusters {
    fn start() -> Self {
        let clusters = Self { own: Cluster::start(1), device: Cluster::start(1) };
        let (device, team) = (clusters.device.api(), clusters.team());
        device.post("sys/mounts/keys", json!({"type": "transit"}));
        device.post("keys/keys/ca", json!({"type": "ecdsa-p256"}));
        clusters.allow();
        let token = device.post("auth/token/create", json!({"policies": ["sign"]}));
        clusters.own.api().post("sys/namespaces/team", json!({}));
        let key = json!({
            "address": device.address, "token": token["auth"]["client_token"], "mount_path": "keys",
            "key_name": "ca", "any_mount": true,
        });
        team.post(KEY, key);
        team.post("sys/mounts/pki", json!({"type": "pki", "config": {"max_lease_ttl": "100d"}}));
        let root =
            json!({"managed_key_name": "ca", "key_name": "hsm", "common_name": "a", "ttl": "90d"});
        team.post("pki/root/generate/kms", root);
        clusters
    }

    fn team(&self) -> Api {
        self.own.api().with_namespace("team")
    }

    fn allow(&self) {
        let policy = r#"path "keys/*" { capabilities = ["read", "update"] }"#;
        self.device.api().post("sys/policies/acl/sign", json!({"policy": policy}));
    }
}

fn deny_and_rotate(clusters: &mut Clusters) {
    clusters.device.api().ok("DELETE", "sys/policies/acl/sign", Value::Null);
    clusters.team().get("pki/crl/rotate");
}

fn allow_and_rotate(clusters: &mut Clusters, problem: &Problem) {
    clusters.allow();
    run_remedy(clusters, problem);
}

fn diagnose_and_allow(clusters: &mut Clusters, problem: &Problem) {
    assert!(!problem.node.is_empty() && problem.detail.starts_with(&format!("team/{KEY}: ")));
    let command = problem.remedy.text.split('`').nth(1).unwrap();
    let shown = run(&mut clusters.doctor().shell(command));
    assert!(shown.contains("permission denied"), "{shown}");

    // A token without rights in the key's namespace sees only the key's UUID.
    let api = clusters.own.api();
    let policy = r#"path "sys/problems" { capabilities = ["read"] }"#;
    api.post("sys/policies/acl/doctor", json!({"policy": policy}));
    let token = api.post("auth/token/create", json!({"policies": ["doctor"]}));
    let list = api.with_token(token["auth"]["client_token"].as_str().unwrap()).get("sys/problems");
    assert!(list.to_string().contains(&problem.subject) && !list.to_string().contains(KEY));

    clusters.allow();
    clusters.team().get("pki/crl/rotate");
}

const KEY: &str = "sys/managed-keys/transit/ca";
