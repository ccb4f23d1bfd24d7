//! Issuing, revocation, policies and expiry reports on three nodes.

use conclave_e2e::{Api, Cluster, run};
use conclave_testkit::wait_for;
use serde_json::{Value, json};

use crate::pki::{VERIFY, download, expect_ocsp, hierarchy, openssl, post, save, text};

#[test]
#[ignore = "needs openssl"]
fn every_node_issues_and_reports_a_revocation_even_after_tidy_and_failover() {
    let mut cluster = Cluster::start(3);
    hierarchy(&cluster);
    let api = cluster.follower();
    let issue = |api: &Api, role: &str, ttl: &str| {
        post(
            api,
            &format!("pki/issue/{role}"),
            json!({"common_name": "a.example.test", "ttl": ttl}),
        )
    };
    let (kept, brief) = (issue(&api, "web", "72h"), issue(&api, "web", "1s"));
    api.post("pki/roles/fast", json!({"allow_any_name": true, "key_type": "ec", "no_store": true}));
    for node in &cluster.nodes {
        save(&cluster, "leaf.pem", &issue(&node.api, "fast", "1h")["certificate"]);
        expect_status(&cluster, &node.api, "good", "leaf.pem: OK");
    }
    api.post("pki/roles/lease", json!({"allow_any_name": true, "generate_lease": true}));
    let leased = api.post("pki/issue/lease", json!({"common_name": "b.example.test", "ttl": "1h"}));
    save(&cluster, "leaf.pem", &leased["data"]["certificate"]);
    api.post("sys/leases/revoke", json!({"lease_id": leased["lease_id"], "sync": true}));
    expect_revoked(&cluster);

    wait_for("tidy to delete the expired certificate", || {
        let options =
            json!({"tidy_cert_store": true, "tidy_revoked_certs": true, "safety_buffer": 1});
        api.post("pki/tidy", options);
        let is_finished = || api.get("pki/tidy-status")["data"]["state"] == "Finished";
        wait_for("tidy to finish", || is_finished().then_some(()));
        let path = format!("pki/cert/{}", text(&brief["serial_number"]));
        (api.request("GET", &path, Value::Null).0 == 404).then_some(())
    });
    api.get("pki/crl/rotate");
    leases_that_race_are_all_revoked(&api);
    only_reading_an_issuer_is_public(&api);
    cluster.kill_leader();
    for node in &cluster.nodes {
        node.api.retrying(&[503]).wait_for_status("pki/cert/ca", 200);
    }
    expect_revoked(&cluster);
    expiry_reports(&cluster, text(&kept["serial_number"]));
}

fn expect_status(cluster: &Cluster, api: &Api, status: &str, verdict: &str) {
    expect_ocsp(cluster, api, "leaf.pem", status);
    download(cluster, api, "pki/crl/pem", "full.crl");
    openssl(cluster, &format!("{VERIFY} -crl_check -CRLfile full.crl leaf.pem"), &[verdict]);
}

fn expect_revoked(cluster: &Cluster) {
    for node in &cluster.nodes {
        expect_status(cluster, &node.api, "revoked", "certificate revoked");
    }
}

/// Among this many serial numbers, some almost surely share a row of revocations.
fn leases_that_race_are_all_revoked(api: &Api) {
    let revoked =
        || api.get("pki/certs/revoked?list=true")["data"]["keys"].as_array().map_or(0, Vec::len);
    let before = revoked();
    let role = json!({"allow_any_name": true, "key_type": "ec", "generate_lease": true});
    api.post("pki/roles/lease", role);
    for _ in 0..64 {
        api.post("pki/issue/lease", json!({"common_name": "example.test", "ttl": "1h"}));
    }
    api.post("sys/leases/revoke-prefix/pki/issue/lease", json!({"sync": true}));
    assert_eq!(revoked(), before + 64);
}

fn only_reading_an_issuer_is_public(api: &Api) {
    api.post("sys/policy/reader", json!({"policy": r#"path "pki/*" { capabilities = ["read"] }"#}));
    let token = api.post("auth/token/create", json!({"policies": ["reader"]}));
    let (anonymous, before) = (api.with_token(""), api.get("pki/issuer/default")["data"].take());
    for caller in [&api.with_token(text(&token["auth"]["client_token"])), &anonymous] {
        for suffix in ["", "/json", "/der", "/pem", "/crl", "/revoke"] {
            for method in ["POST", "PATCH", "DELETE"] {
                let path = format!("pki/issuer/default{suffix}");
                let (status, _) = caller.request(method, &path, json!({"issuer_name": "taken"}));
                assert_eq!(status, 403, "{method} {path}");
            }
        }
        assert_eq!(caller.request("POST", "pki/acme/new-eab", json!({})).0, 403);
    }
    for path in ["issuer/default", "crl/rotate", "certs/expiring", "acme/mgmt/account/keyid/a"] {
        assert_eq!(anonymous.request("GET", &format!("pki/{path}"), Value::Null).0, 403, "{path}");
    }
    assert_eq!(api.get("pki/issuer/default")["data"], before);
}

fn expiry_reports(cluster: &Cluster, serial: &str) {
    let table = run(&mut cluster.cli(&["pki", "expiring", "-within=30d"]));
    let rows: Vec<Vec<_>> =
        table.lines().skip(2).map(|row| row.split_whitespace().skip(1).collect()).collect();
    assert_eq!(rows, [["a.example.test", "false", "pki", "web", serial]]);
    assert_eq!(
        run(&mut cluster.cli(&["pki", "expiring", "-within=1d", "-format=json", "pki"])),
        "[]"
    );
    assert!(
        !cluster.cli(&["pki", "expiring", "secret"]).output().expect("it runs").status.success()
    );

    // A change to the issuers or their URLs starts a scan.
    cluster.api().post("pki/config/cluster", json!({"path": "https://ca.example.test/v1/pki"}));
    wait_for("the metric", || {
        let metrics = cluster.nodes[cluster.leader()].api.metrics();
        let is_expected = |line: &str| {
            line.starts_with("conclave_pki_certificates_expiring") && line.ends_with("\"7d\"} 1")
        };
        metrics.lines().any(is_expected).then_some(())
    });
}
