//! `conclave migrate verify` compares a rehearsal with a real Vault.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use conclave_e2e::{Api, Node, built, run};
use conclave_testkit::{save_snapshot, start_raft_vault};
use serde_json::{Value, json};

use crate::migrate::{output, report, text};

#[test]
#[ignore = "needs vault"]
fn verify_finds_five_differences_and_changes_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let base = directory.path();
    let (vault, shares) = start_raft_vault(&base.join("vault"), &json!({}));
    let (application, lease) = fill(&vault.api, &base.join("audit.log"));
    fs::copy(base.join("audit.log"), base.join("clean.log")).unwrap();
    let source_token = documented_token(&vault.api);
    let node = rehearse(&vault.api, &shares, base);
    let pair = Pair {
        vault: vault.api.clone(),
        rehearsal: node.api.clone(),
        source_token,
        base: base.into(),
    };

    let before = pair.states();
    let clean = report(pair.verify(&["clean.log"]), 0);
    assert!(
        clean["equal"].as_u64() > Some(25) && clean["requests"]["accepted"].as_u64() > Some(20)
    );
    assert_eq!(pair.states(), before);

    let plugin = report(pair.verify_with_plugin(&["clean.log"]), 2);
    assert!(text(&plugin["differences"][0]["message"]).contains("lacks the plugin"), "{plugin:#}");
    assert_eq!(plugin["not_judged"][0]["path"], "queue/");
    let log = fs::read_to_string(base.join("audit.log")).unwrap();
    assert!(!log.contains(r#""path":"queue/"#), "the plugin was called");

    check_log_formats(&pair, &clean);
    check_differences(&pair, &application, &lease);
    check_refusals(&pair, &application);
    check_disabled_entity(&pair, &application);
}

struct Pair {
    vault: Api,
    rehearsal: Api,
    source_token: String,
    base: PathBuf,
}

impl Pair {
    fn verify(&self, arguments: &[&str]) -> Command {
        self.verify_with_plugin(&[&["-exclude=queue"], arguments].concat())
    }

    fn verify_with_plugin(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(built("conclave"));
        command.args(["migrate", "verify", "-source", &self.vault.address]).args(arguments);
        command.current_dir(&self.base).env_clear().env("HOME", &self.base).envs([
            ("CONCLAVE_ADDR", self.rehearsal.address.as_str()),
            ("CONCLAVE_TOKEN", self.rehearsal.token()),
            ("CONCLAVE_SOURCE_TOKEN", self.source_token.as_str()),
        ]);
        command
    }

    /// The position of Vault's Raft log, and the revisions of the rehearsal's mounts with its
    /// tokens. The rehearsal's own log also grows while it is idle.
    fn states(&self) -> (u64, [Value; 5], Value) {
        let read = |path: &str| self.rehearsal.get(path)["data"].take();
        // AppRole is left out, because its first background sweep writes a row.
        let mounts = ["old", "pki", "secret", "ssh", "transit"];
        (
            self.vault.get("sys/leader")["raft_committed_index"].as_u64().expect("an index"),
            mounts.map(|mount| read(&format!("sys/import/revision/{mount}"))),
            read("auth/token/accessors?list=true"),
        )
    }
}

/// Returns an application's client, and the ID of its lease.
fn fill(vault: &Api, log: &Path) -> (Api, String) {
    vault.post("sys/config/auditing/request-headers/content-length", json!({}));
    vault.post("sys/audit/file", json!({"type": "file", "options": {"file_path": log}}));
    for (path, kind) in [
        ("secret", "kv-v2"),
        ("old", "kv"),
        ("transit", "transit"),
        ("pki", "pki"),
        ("ssh", "ssh"),
        ("queue", "rabbitmq"),
    ] {
        vault.post(&format!("sys/mounts/{path}"), json!({"type": kind}));
    }
    vault.retrying(&[400]).post("secret/data/app", json!({"data": {"password": "canary"}}));
    let policy = r#"path "*" { capabilities = ["create", "read", "update", "sudo"] }"#;
    for (path, body) in [
        ("old/app", json!({"password": "canary"})),
        ("transit/keys/orders", json!({"exportable": true, "allow_plaintext_backup": true})),
        ("transit/keys/derived", json!({"derived": true})),
        ("transit/keys/derived/rotate", json!({})),
        ("transit/keys/signing", json!({"type": "ed25519"})),
        ("transit/keys/mac", json!({"type": "hmac", "key_size": 32})),
        ("pki/root/generate/internal", json!({"common_name": "CA", "key_type": "ec"})),
        ("pki/roles/web", json!({"allow_any_name": true, "key_type": "ec", "ttl": "1h"})),
        (
            "ssh/roles/otp",
            json!({"key_type": "otp", "default_user": "a", "cidr_list": "127.0.0.0/8"}),
        ),
        ("sys/policies/acl/app", json!({"policy": policy})),
        ("sys/auth/approle", json!({"type": "approle"})),
        ("auth/approle/role/shop", json!({"token_policies": "app", "role_id": "canary-role"})),
        ("auth/approle/role/shop/custom-secret-id", json!({"secret_id": "canary"})),
    ] {
        vault.post(path, body);
    }
    let login =
        vault.post("auth/approle/login", json!({"role_id": "canary-role", "secret_id": "canary"}));
    let application = vault.with_token(text(&login["auth"]["client_token"]));
    application.get("secret/data/app?version=1");
    application.post("pki/issue/web", json!({"common_name": "web", "misspelled": true}));
    application.expect(403, "DELETE", "old/app", Value::Null);
    let [wrapped, _] =
        [(); 2].map(|()| application.with_header("X-Vault-Wrap-TTL", "1h").get("old/app"));
    vault.with_token(text(&wrapped["wrap_info"]["token"])).post("sys/wrapping/unwrap", json!({}));
    let lease = application.post("ssh/creds/otp", json!({"ip": "127.0.0.1"}));
    (application, text(&lease["lease_id"]).to_owned())
}

/// A token with the manual's policy.
fn documented_token(vault: &Api) -> String {
    let page = include_str!("../../../../../../docs/vault/verify.md");
    let rules = page.split_inclusive('\n').filter(|line| line.starts_with("path "));
    vault.post("sys/policies/acl/verify", json!({"policy": rules.collect::<String>()}));
    let token = vault.post("auth/token/create", json!({"policies": ["verify"]}));
    text(&token["auth"]["client_token"]).to_owned()
}

fn rehearse(vault: &Api, shares: &[String], base: &Path) -> Node {
    save_snapshot(vault, &base.join("vault.snap"));
    let mut node = Node::new(&built("conclaved"), &base.join("conclave"), "one").expect("a node");
    let result =
        super::import(&node, &base.join("vault.snap"), &["--without-audit"], &shares.join("\n"));
    node.api = node.api.with_token(text(&result["root_token"]));
    node.start().expect("it starts");
    node.unseal(
        &serde_json::from_value::<Vec<String>>(result["unseal_keys_b64"].clone()).expect("shares"),
    );
    node.wait_until_active();
    node
}

/// Every form of a log gives the same verdicts, and no damage gives exit code 0.
fn check_log_formats(pair: &Pair, clean: &Value) {
    let script = r"head -n 9 clean.log | gzip > first.gz
        tail -n +10 clean.log | sed 's/^/Jan 2 vault[1]: {canary} /; s/$/\r/' > rest
        head -c 700 first.gz > cut.gz
        (tail -n 1 clean.log | head -c 300; cat clean.log) > torn";
    run(Command::new("sh").args(["-ec", script]).current_dir(&pair.base));
    let mut command = pair.verify(&["rest", "-"]);
    command.stdin(File::open(pair.base.join("first.gz")).expect("a file"));
    assert_eq!(report(command, 0)["requests"], clean["requests"]);
    let [damaged, _] = output(pair.verify(&["cut.gz", "torn"]), 3);
    assert!(
        damaged.contains("audit log cut.gz") && damaged.contains("audit log torn"),
        "{damaged}"
    );
    assert!(output(pair.verify(&[]), 3)[0].contains("no request was checked"));
}

fn check_differences(pair: &Pair, application: &Api, lease: &str) {
    let Pair { vault, rehearsal, .. } = pair;
    vault.post("old/app", json!({"password": "another canary"}));
    let token = application.post("auth/token/create", json!({}));
    vault.post("sys/leases/revoke", json!({"lease_id": lease, "sync": true}));
    rehearsal.post("sys/mounts/pki/tune", json!({"max_lease_ttl": "1000h"}));
    // Nothing but its material distinguishes this key.
    let script =
        r#"echo "$0" | base64 -d | sed 's/"key":"......../"key":"AAAAAAAA/g' | base64 -w0"#;
    let backup = vault.get("transit/backup/orders");
    let backup = run(Command::new("sh").args(["-c", script, text(&backup["data"]["backup"])]));
    vault.post("transit/restore/orders", json!({"backup": backup, "force": true}));

    let found = report(pair.verify(&["clean.log"]), 2);
    let dated = report(pair.verify(&["-snapshot-time=2020-01-01T00:00:00Z"]), 2);
    assert!(!dated["differences"].to_string().contains("accessors"), "{dated:#}");
    let expected = [
        ("only the rehearsal", format!("sys/leases/lookup/{lease}")),
        ("the key material", "transit/keys/orders".into()),
        (
            "the rehearsal lacks",
            format!("auth/token/accessors/{}", text(&token["auth"]["accessor"])),
        ),
        ("the value differs", "old/app".into()),
        ("max_lease_ttl is 2764800 s in Vault", "pki/".into()),
    ];
    let differences = found["differences"].as_array().expect("a list");
    assert_eq!(differences.len(), expected.len(), "{found:#}");
    for (difference, (message, path)) in differences.iter().zip(expected) {
        assert!(
            difference["path"] == path && text(&difference["message"]).contains(message),
            "{found:#}"
        );
    }
}

/// Vault serves each request, the report predicts its refusal, and the rehearsal does refuse it.
fn check_refusals(pair: &Pair, application: &Api) {
    let policy = r#"path "*" { capabilities = ["create", "read", "update", "sudo"] }
        path "auth/token/lookup*" { capabilities = ["deny"] }"#;
    pair.rehearsal.post("sys/policies/acl/app", json!({"policy": policy}));
    let large = Value::from_iter((0..6).map(|n| (n.to_string(), "canary".repeat(50_000))));
    let requests = [
        ("parameters", "GET", "secret/data/app?a=1&a=2", Value::Null, 400),
        ("permission", "POST", "auth/token/lookup", json!({"token": application.token()}), 403),
        ("route", "GET", "sys/experiments", Value::Null, 404),
        ("size", "POST", "transit/keys/orders/config", large, 413),
    ];
    File::create(pair.base.join("audit.log")).expect("the log is emptied");
    for (_, method, path, body, status) in &requests {
        application.ok(method, path, body.clone());
        pair.rehearsal.with_token(application.token()).expect(*status, method, path, body.clone());
    }
    let found = report(pair.verify(&["audit.log"]), 2);
    let refused = found["requests"]["refused"].as_array().expect("a list");
    assert!(refused.iter().all(|it| it["application"] == "approle (role shop)"), "{found:#}");
    let causes = Vec::from_iter(refused.iter().map(|it| text(&it["cause"])));
    assert_eq!(causes, requests.map(|request| request.0), "{found:#}");
}

/// Its login is refused, and its tokens do not differ.
fn check_disabled_entity(pair: &Pair, application: &Api) {
    let token = &application.get("auth/token/lookup-self")["data"];
    let entity = format!("identity/entity/id/{}", text(&token["entity_id"]));
    for api in [&pair.vault, &pair.rehearsal] {
        api.post(&entity, json!({"disabled": true, "policies": ["app"]}));
    }
    let found = report(pair.verify(&["clean.log"]), 2);
    assert!(found["requests"]["refused"].to_string().contains("login's entity"), "{found:#}");
    assert!(!found["differences"].to_string().contains("identity_policies"), "{found:#}");
}
