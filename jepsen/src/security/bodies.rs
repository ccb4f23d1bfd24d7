//! Malformed, mistyped and compressed request bodies.

use std::time::Duration;

use anyhow::ensure;
use serde_json::{Value, json};

use super::TestCase;
use crate::http::{NodeClient, Request};
use crate::response::ResponseExt;
use crate::time;

/// CVE-2025-6203: deep or wide JSON exhausted memory and CPU. The parser's own tests measure its
/// cost.
pub(super) async fn hostile_json_is_rejected(case: &TestCase) -> anyhow::Result<()> {
    let mount = case.kv().await?;
    let path = format!("{mount}/data/x");
    let keys =
        |count: usize| (0..count).map(|n| format!("\"k{n}\":0")).collect::<Vec<_>>().join(",");
    let bodies = [
        ("nested arrays", format!("{{\"data\":{}", "[".repeat(100_000))),
        ("nested objects", "{\"data\":".repeat(100_000)),
        ("closed arrays", format!("{{\"data\":{}{}}}", "[".repeat(5000), "]".repeat(5000))),
        ("many keys", format!("{{\"data\":{{{}}}}}", keys(1_000_000))),
        ("a duplicate key", r#"{"data":{"a":1,"a":2}}"#.to_owned()),
        ("a duplicate key, once escaped", r#"{"data":{},"d\u0061ta":{}}"#.to_owned()),
        ("a long number", format!("{{\"data\":{{\"n\":{}}}}}", "9".repeat(10 << 20))),
        ("a large exponent", r#"{"data":{"n":1e999999}}"#.to_owned()),
        ("many escapes", format!("{{\"data\":[{}]}}", vec!["\"\\u0061\\\\\""; 100_000].join(","))),
        ("a lone surrogate", r#"{"data":{"a":"\ud800"}}"#.to_owned()),
        ("two values", r#"{"data":{}}{"data":{}}"#.to_owned()),
        ("an array", "[{\"data\":{}}]".to_owned()),
    ];
    for (what, body) in &bodies {
        for caller in [case.root(), case.anonymous()] {
            let start = time::now();
            let response = caller.call("POST", &path, &[], body.as_bytes()).await?;
            response.check(&[400], what)?;
            let took = start.elapsed();
            ensure!(took < time::threshold(RESPONSE_MAX), "{what} took {took:?}");
        }
    }
    for node in &case.nodes {
        case.root().at(node).get(&path).await?.check(&[404], "nothing was stored")?;
    }
    Ok(())
}

/// OpenBao GH-512 and GH-887: a wrong JSON type caused a panic. Sends every type in every field.
pub(super) async fn wrong_json_types_cause_no_server_error(case: &TestCase) -> anyhow::Result<()> {
    let (kv, userpass) = (case.kv().await?, case.userpass().await?);
    case.user(&userpass, "known", json!({"password": "right"})).await?;
    case.put(&format!("{kv}/data/known"), json!({})).await?;
    let routes = routes(case, &kv, &userpass);
    let mut session = case.node.session().await?;
    let root = case.root();
    for (path, fields) in &routes {
        for field in *fields {
            for wrong in wrong_values() {
                let target = format!("/v1/{path}");
                let mut body = base_body(path, &kv);
                body[*field] = wrong;
                let body = body.to_string();
                let request = Request::post(&target, &root.token, body.as_bytes());
                let response = session.send(&request).await?;
                let what = format!("{path} with {}", &body[..body.len().min(60)]);
                ensure!(response.status < 500, "{what}: {response}");
            }
        }
    }
    check_still_serving(&root, &kv).await
}

async fn check_still_serving(root: &NodeClient, kv: &str) -> anyhow::Result<()> {
    let put = root.post(&format!("{kv}/data/last"), &json!({"data": {"a": 1}})).await?;
    put.check(&[200, 400], "a later write, unless the mount now requires check-and-set")?;
    root.get("sys/mounts").await?.check(&[200], "a read afterwards")?;
    Ok(())
}

/// The other fields of a body. A quota gets a path, because a global one would disturb other
/// checks.
fn base_body(path: &str, kv: &str) -> Value {
    if path.contains("quotas") { json!({"path": format!("{kv}/fuzz/")}) } else { json!({}) }
}

fn wrong_values() -> Vec<Value> {
    vec![
        Value::Null,
        // Above every Raft ID, because `remove-peer` accepts one as a number.
        json!(777),
        json!(-1),
        json!(1.5e300),
        json!(true),
        json!([1, null, {"a": []}]),
        json!({"a": {"b": [null]}}),
        json!("x".repeat(5000)),
    ]
}

type Routes = Vec<(String, &'static [&'static str])>;

/// Routes and their documented fields. They change only this test case's objects.
fn routes(case: &TestCase, kv: &str, userpass: &str) -> Routes {
    [mount_routes(kv, userpass), token_routes(case), system_routes(case, kv, userpass)].concat()
}

fn mount_routes(kv: &str, userpass: &str) -> Routes {
    vec![
        (format!("{kv}/data/known"), &["data", "options"]),
        (format!("{kv}/delete/known"), &["versions"]),
        (format!("{kv}/undelete/known"), &["versions"]),
        (format!("{kv}/destroy/known"), &["versions"]),
        (
            format!("{kv}/metadata/known"),
            &["max_versions", "cas_required", "delete_version_after", "custom_metadata"],
        ),
        (format!("{kv}/config"), &["max_versions", "cas_required", "delete_version_after"]),
        (format!("{kv}/move/known"), &["to", "destination", "mount"]),
        (format!("{kv}/copy/known"), &["to", "destination", "mount"]),
        (format!("auth/{userpass}/login/known"), &["password"]),
        (
            format!("auth/{userpass}/users/other"),
            &[
                "password",
                "password_hash",
                "policies",
                "token_policies",
                "token_ttl",
                "token_max_ttl",
                "token_bound_cidrs",
                "token_num_uses",
                "token_period",
                "token_type",
            ],
        ),
        (format!("auth/{userpass}/users/known/password"), &["password", "password_hash"]),
        (format!("auth/{userpass}/users/known/policies"), &["policies", "token_policies"]),
    ]
}

fn token_routes(case: &TestCase) -> Routes {
    vec![
        // These tokens are discarded with the cluster.
        ("auth/token/create".into(), &TOKEN_FIELDS),
        (
            format!("auth/token/roles/{}", case.named("fuzz")),
            &[
                "allowed_policies",
                "disallowed_policies",
                "allowed_policies_glob",
                "orphan",
                "renewable",
                "path_suffix",
                "token_explicit_max_ttl",
                "token_period",
                "token_type",
                "token_bound_cidrs",
                "token_num_uses",
                "allowed_entity_aliases",
            ],
        ),
        ("auth/token/lookup".into(), &["token"]),
        ("auth/token/lookup-accessor".into(), &["accessor"]),
        ("auth/token/revoke".into(), &["token"]),
        ("auth/token/revoke-accessor".into(), &["accessor"]),
        ("auth/token/revoke-orphan".into(), &["token"]),
        ("auth/token/renew".into(), &["token", "increment"]),
        ("auth/token/renew-accessor".into(), &["accessor", "increment"]),
    ]
}

fn system_routes(case: &TestCase, kv: &str, userpass: &str) -> Routes {
    let own = |path: &str| format!("{path}/{}", case.named("fuzz"));
    vec![
        (own("sys/mounts"), &["type", "options", "config", "description", "local"]),
        (
            format!("sys/mounts/{kv}/tune"),
            &["default_lease_ttl", "max_lease_ttl", "listing_visibility", "options", "description"],
        ),
        (
            format!("sys/auth/{userpass}/tune"),
            &["token_type", "user_lockout_config", "max_lease_ttl"],
        ),
        (own("sys/policies/acl"), &["policy", "rules"]),
        (own("sys/policies/password"), &["policy"]),
        ("sys/policies/lint".into(), &["policy"]),
        ("sys/policies/explain".into(), &["token", "policies", "path", "operation"]),
        ("sys/capabilities".into(), &["token", "path", "paths"]),
        ("sys/capabilities-self".into(), &["path", "paths"]),
        ("sys/capabilities-accessor".into(), &["accessor", "path", "paths"]),
        ("sys/remount".into(), &["from", "to"]),
        (own("sys/audit"), &["type", "options", "description"]),
        ("sys/audit-hash/file".into(), &["input"]),
        (
            own("sys/quotas/rate-limit"),
            &["rate", "interval", "block_interval", "role", "inheritable"],
        ),
        (own("sys/config/auditing/request-headers"), &["hmac"]),
        ("sys/storage/raft/remove-peer".into(), &["server_id"]),
        ("sys/storage/raft/join".into(), &["join_token", "leader_api_addr", "non_voter"]),
        ("sys/unseal".into(), &["key", "reset"]),
        ("sys/init".into(), &["secret_shares", "secret_threshold", "pgp_keys"]),
        ("sys/generate-root/update".into(), &["key", "nonce"]),
        ("sys/rekey/update".into(), &["key", "nonce"]),
    ]
}

const TOKEN_FIELDS: [&str; 13] = [
    "id",
    "policies",
    "meta",
    "no_parent",
    "no_default_policy",
    "renewable",
    "ttl",
    "type",
    "explicit_max_ttl",
    "display_name",
    "num_uses",
    "period",
    "entity_alias",
];

/// CVE-2026-39396: a decompression bomb.
pub(super) async fn compressed_bodies_are_rejected(case: &TestCase) -> anyhow::Result<()> {
    let mount = case.kv().await?;
    let before = case.node.resident_kib()?;
    for encoding in ["gzip", "br", "deflate", "zstd", "GZIP", "gzip, gzip", "identity, gzip"] {
        for path in [format!("{mount}/data/x"), "sys/storage/raft/join".to_owned()] {
            let headers = [("Content-Encoding", encoding)];
            let response = case.root().call("POST", &path, &headers, BOMB).await?;
            response.check(&[415], &format!("{path} with the encoding {encoding}"))?;
        }
    }
    let te = [("TE", "gzip"), ("Accept-Encoding", "gzip, br")];
    let plain = case.root().call("GET", "sys/mounts", &te, b"").await?.check_ok("a read")?;
    ensure!(plain.header("content-encoding").is_none(), "a response is compressed: {plain}");
    let snapshot = case.root().call("POST", "sys/storage/raft/snapshot", &[], BOMB).await?;
    snapshot.check_4xx("a snapshot that is a gzip bomb")?;
    let after = case.node.resident_kib()?;
    ensure!(after < before + (256 << 10), "{before} KiB became {after} KiB");
    Ok(())
}

/// A gzip header and the start of a deflate stream.
const BOMB: &[u8] =
    &[0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 3, 0xed, 0xc1, 1, 1, 0, 0, 0, 0x82, 0x20, 0xff];
const RESPONSE_MAX: Duration = Duration::from_secs(10);
