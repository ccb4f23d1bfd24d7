//! What a node with a full disk still serves.

use std::collections::BTreeSet;
use std::fs;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use conclave_core::testing::Bench;
use conclave_mount::{Access, Class, MountOptions, Purpose, Route};
use conclave_testkit::Api;
use serde_json::{Value, json};

use crate::{grpc, nodes};

/// A new route that writes must have a purpose, or be added to `reserve_refused.txt`. That file also
/// has sessions and transactions, whose handlers claim the reserve themselves, and reads that only
/// the leader serves.
#[test]
fn every_route_that_a_full_disk_refuses_is_listed_and_removes_nothing() {
    let mut refused = BTreeSet::new();
    let mut check = |owner: &str, route: &Route, access: Access, purpose: Purpose| {
        if access == Access::Write && purpose == Purpose::Ordinary {
            let (pattern, help) = (route.pattern, route.help.to_lowercase());
            let mut words = pattern.split(['/', '-']).chain(help.split(' ').take(1));
            assert!(
                !words.any(|word| REMOVING.split(' ').any(|verb| verb == word)),
                "{owner} {pattern}"
            );
            refused.insert(format!("{owner} {pattern}\n"));
        }
    };
    let bench = Bench::new();
    for route in &bench.kernel().routes {
        check("system", route, route.access(), route.purpose);
    }
    let kv = bench.kernel().engines.get(Class::Secret, "kv").unwrap();
    for engine in conclave_server::engines().iter().chain([kv]) {
        for version in ["1", "2"] {
            let options = MountOptions::from([("version".into(), version.into())]);
            for route in engine.routes(&options) {
                let (path, operation) =
                    (route.pattern.replace([':', '*'], "x"), route.operations[0]);
                let default = Purpose::of(engine.class(), operation, route.public);
                let purpose = engine.purpose(&options, operation, &path).unwrap_or(default);
                check(engine.kind(), route, engine.access(&options, operation, &path), purpose);
            }
        }
    }
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/server/reserve_refused.txt");
    if std::env::var_os("UPDATE").is_some() {
        fs::write(file, String::from_iter(refused.clone())).unwrap();
    }
    // A build with fewer engines has only some of the routes.
    for line in fs::read_to_string(file).unwrap().split_inclusive('\n') {
        refused.remove(line);
    }
    assert!(refused.is_empty(), "add .removes() or .controls(), or run with UPDATE=1: {refused:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_operator_logs_in_after_a_flood_removes_access_and_frees_the_disk() -> anyhow::Result<()>
{
    let directory = tempfile::tempdir()?;
    let config = json!({"storage": {"raft": {"data_bytes_max": 64 << 20}}});
    let mut node = nodes::start_tls(directory.path(), &config)?;
    let (_, recovery_key) = nodes::init(&mut node);
    let root = &node.api;
    let removals = prepare(root);
    let log_in = |user: &str| {
        let login = root
            .with_token("")
            .post(&format!("auth/userpass/login/{user}"), json!({"password": "p"}));
        root.with_token(login["auth"]["client_token"].as_str().unwrap())
    };
    // Compaction can free some space at any time, so the disk is topped up before each step.
    let mut names = 0..WRITES_MAX;
    let mut fill = || {
        let value = json!({"a": "x".repeat(256 << 10)});
        assert!(names.any(|n| root.request("PUT", &format!("bulk/{n}"), value.clone()).0 == 507));
    };
    fill();
    let (app, token) = (log_in("app"), json!({"meta": {"a": "x".repeat(15_000)}}));
    assert!(
        (0..WRITES_MAX).any(|_| app.request("POST", "auth/token/create", token.clone()).0 == 507)
    );

    let operator = log_in("admin");
    grpc::connect(root, app.token()).await?.kv("secret").delete("b", &[]).await?;
    root.expect(404, "GET", "secret/data/b", Value::Null);
    for (index, (method, path, body)) in removals.into_iter().enumerate() {
        fill();
        operator.with_header("Idempotency-Key", &format!("key-{index}")).ok(method, path, body);
    }
    root.retrying(&[503])
        .wait_for("pki/tidy-status", |status| status["data"]["state"] == "Finished");
    for (path, retention, warns) in [("sys/pause", "2d", true), ("sys/resume", "1d", false)] {
        fill();
        operator.post(path, json!({}));
        let lowered = operator.post("sys/config/trash", json!({"retention": retention}));
        assert_eq!(lowered.to_string().contains("only hidden"), warns, "{lowered}");
    }
    fill();
    let generated = generate_root(&operator, &recovery_key);
    generated.ok("DELETE", "sys/mounts/bulk", Value::Null);
    generated.post("sys/trash/purge/bulk", json!({}));
    root.retrying(&[503, 507]).post("secret/data/after", json!({"data": {"a": 1}}));
    Ok(())
}

fn generate_root(api: &Api, key: &str) -> Api {
    let attempt = api.post("sys/generate-root/attempt", json!({}));
    let body = json!({"nonce": attempt["nonce"], "key": key});
    let done = api.with_token("").post("sys/generate-root/update", body);
    let encoded = STANDARD_NO_PAD.decode(done["encoded_token"].as_str().unwrap()).unwrap();
    let pairs = encoded.iter().zip(attempt["otp"].as_str().unwrap().bytes());
    api.with_token(&String::from_iter(pairs.map(|(byte, pad)| char::from(byte ^ pad))))
}

/// Creates one of each kind of object, and returns the requests that remove them.
fn prepare(root: &Api) -> Vec<(&'static str, &'static str, Value)> {
    for (path, kind) in [
        ("mounts/bulk", "kv"),
        ("mounts/secret", "kv-v2"),
        ("mounts/pki", "pki"),
        ("mounts/transit", "transit"),
        ("auth/userpass", "userpass"),
        ("auth/approle", "approle"),
    ] {
        root.retrying(&[503]).post(&format!("sys/{path}"), json!({"type": kind}));
    }
    for (name, extra) in [("admin", "sudo"), ("app", "read")] {
        let policy = format!(r#"path "*" {{ capabilities = ["update", "delete", "{extra}"] }}"#);
        root.post(&format!("sys/policies/acl/{name}"), json!({"policy": policy}));
        root.post(
            &format!("auth/userpass/users/{name}"),
            json!({"password": "p", "policies": name}),
        );
    }
    for path in ["transit/keys/k", "auth/approle/role/r", "sys/namespaces/a", "sys/namespaces/b"] {
        root.post(path, json!({}));
    }
    for path in ["secret/data/a", "secret/data/b"] {
        root.post(path, json!({"data": {"a": 1}}));
    }
    let entity = root.post("identity/entity", json!({"name": "e"}));
    root.post("identity/group/name/g", json!({"member_entity_ids": [entity["data"]["id"]]}));
    root.post("pki/root/generate/internal", json!({"common_name": "ca", "key_type": "ec"}));
    root.post("pki/roles/r", json!({"allow_any_name": true, "key_type": "ec", "ttl": "1h"}));
    let issued = root.post("pki/issue/r", json!({"common_name": "a"}));
    let mut removals = vec![
        ("POST", "secret/delete/a", json!({"versions": [1]})),
        ("POST", "secret/destroy/a", json!({"versions": [1]})),
        ("POST", "sys/trash/purge/secret/b", json!({})),
        ("POST", "identity/entity/name/e", json!({"disabled": true})),
        ("POST", "identity/group/name/g", json!({"member_entity_ids": []})),
        ("POST", "pki/revoke", json!({"serial_number": issued["data"]["serial_number"]})),
        ("POST", "sys/auth/approle/tune", json!({"max_lease_ttl": "1h"})),
        ("POST", "pki/tidy", json!({"tidy_cert_store": true})),
        ("POST", "transit/keys/k/config", json!({"deletion_allowed": true})),
        ("POST", "sys/policies/acl/app", json!({"policy": "# nothing"})),
        ("POST", "sys/namespaces/api-lock/lock/a", json!({})),
    ];
    let deleted = "secret/metadata/a transit/keys/k sys/policies/acl/app auth/approle/role/r \
                   identity/entity/name/e pki/roles/r sys/auth/approle sys/namespaces/b";
    removals.extend(deleted.split(' ').map(|path| ("DELETE", path, Value::Null)));
    removals
}

const WRITES_MAX: u32 = 2000;
const REMOVING: &str =
    "delete deny destroy disable discard erase lock pause purge remove revoke seal tidy trim";
