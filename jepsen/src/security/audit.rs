//! The audit log hides secrets, and the API cannot point a device at an arbitrary file.

use std::os::unix::fs::symlink;
use std::path::Path;

use anyhow::{Context, ensure};
use serde_json::{Value, json};

use super::{API_LOGS, TestCase};
use crate::http::NodeClient;
use crate::response::ResponseExt;
use crate::time;

/// CVE-2024-8365: tokens and accessors were logged in plaintext.
pub(super) async fn tokens_and_accessors_are_hashed(case: &TestCase) -> anyhow::Result<()> {
    let mount = case.kv().await?;
    let body = json!({"policies": ["default"], "id": case.canary("id")});
    let created = case.root().post("auth/token/create", &body).await?.check_ok("a token")?;
    let accessor = created.string("/auth/accessor")?;
    let child = case.token(json!({"policies": "default"})).await?;
    let secrets = [case.canary("id"), accessor, child.token.clone()];
    let root = case.root();
    for (path, body) in [
        ("auth/token/lookup", json!({"token": secrets[0]})),
        ("auth/token/lookup-accessor", json!({"accessor": secrets[1]})),
        ("auth/token/renew-accessor", json!({"accessor": secrets[1]})),
        ("sys/capabilities", json!({"token": secrets[2], "paths": ["x"]})),
        ("sys/policies/explain", json!({"token": secrets[2], "path": "x", "operation": "read"})),
    ] {
        root.post(path, &body).await?.check_ok(path)?;
    }
    for token in [&secrets[0], &secrets[2]] {
        let bearer = format!("Bearer {token}");
        let headers = [("Authorization", bearer.as_str())];
        let used = case.anonymous().call("GET", "auth/token/lookup-self", &headers, b"").await?;
        used.check_ok("a bearer")?;
        case.node
            .with_token(token)
            .get(&format!("{mount}/data/x"))
            .await?
            .check(&[403], "a read")?;
    }
    root.post("auth/token/revoke-accessor", &json!({"accessor": secrets[1]}))
        .await?
        .check_ok("a revocation")?;
    root.post("auth/token/revoke", &json!({"token": secrets[2]}))
        .await?
        .check_ok("a revocation")?;
    for token in &secrets {
        case.node
            .with_token(token)
            .get(&format!("{mount}/data/x"))
            .await?
            .check(&[403], "a revoked token")?;
    }
    case.wait_audited(&mount).await?;
    case.check_not_logged(secrets.iter().chain([&case.shared.root_token]))
}

/// CVE-2024-0831: `log_raw` on one device applied to all devices.
pub(super) async fn raw_device_does_not_affect_others(case: &TestCase) -> anyhow::Result<()> {
    let (mount, canary) = (case.kv().await?, case.canary("raw"));
    case.put(&format!("{mount}/data/x"), json!({"key": canary})).await?;
    case.root().get(&format!("{mount}/data/x")).await?.check_ok("a read")?;
    let is_logged = async || {
        case.raw_audit_logs().is_ok_and(|logs| logs.iter().any(|log| log.contains(&canary)))
    };
    time::wait_until(LOGGED_MAX, "the canary in the raw audit log", is_logged).await?;
    case.wait_audited(&mount).await?;
    case.check_not_logged([&canary])
}

/// CVE-2025-62513: byte arrays and raw bodies escaped redaction.
pub(super) async fn values_of_every_type_are_hashed(case: &TestCase) -> anyhow::Result<()> {
    let mount = case.kv().await?;
    let canaries = write_canaries(case, &case.root(), &mount).await?;
    case.wait_audited(&format!("{mount}/data/x")).await?;
    case.check_not_logged(&canaries)
}

/// Writes and reads values of every JSON type. Returns the canaries, which no log may contain.
async fn write_canaries(
    case: &TestCase,
    caller: &NodeClient,
    mount: &str,
) -> anyhow::Result<Vec<String>> {
    let canary = |what: &str| case.canary(what);
    let number = 918_273_645_000_000_u64 + case.name.bytes().map(u64::from).sum::<u64>();
    let secret = json!({
        "text": canary("text"),
        "number": number,
        "fraction": 0.918_273_645_546,
        "flag": true,
        canary("name"): {canary("inner"): null},
        "list": [canary("list"), [canary("deep")], {"in": canary("inlist")}],
        "object": {"key": {"deeper": canary("leaf")}},
        "bytes": canary("bytes").bytes().collect::<Vec<u8>>(),
    });
    let path = format!("{mount}/data/x");
    caller.post(&path, &json!({ "data": secret })).await?.check_ok("a write")?;
    caller.get(&path).await?.check_ok("a read")?;
    caller
        .call_json("PATCH", &path, &json!({"data": {"patched": canary("patched")}}))
        .await?
        .check_ok("a patch")?;
    caller.get(&format!("{mount}/subkeys/x")).await?.check_ok("its keys")?;
    let metadata = json!({"custom_metadata": {"k": canary("meta")}});
    caller.post(&format!("{mount}/metadata/x"), &metadata).await?.check_ok("metadata")?;
    caller.post("cubbyhole/x", &json!({"key": canary("cub")})).await?.check_ok("a cubbyhole")?;
    caller.get("cubbyhole/x").await?.check_ok("a cubbyhole")?;
    let raw = canary("rawbody");
    caller.call("POST", &path, &[], raw.as_bytes()).await?.check(&[400], "a non-JSON body")?;
    let query = format!("{path}?version={}", canary("query"));
    caller.get(&query).await?.check(&[400], "a non-numeric query")?;
    let kinds = [
        "text", "list", "deep", "inlist", "leaf", "bytes", "patched", "meta", "cub", "rawbody",
        "query", "name", "inner",
    ];
    let mut canaries: Vec<String> = kinds.into_iter().map(canary).collect();
    canaries.push(number.to_string());
    canaries.push("918273645546".to_owned());
    Ok(canaries)
}

/// CVE-2026-46358: redaction was inverted, so authentication headers were logged in plaintext.
pub(super) async fn authentication_headers_are_not_logged(case: &TestCase) -> anyhow::Result<()> {
    let mount = case.kv().await?;
    let names = [
        "X-Vault-Token",
        "Authorization",
        "Cookie",
        "Proxy-Authorization",
        "X-Vault-MFA",
        "X-Vault-Inline-Auth-Path",
        "X-Vault-Inline-Auth-Parameter-password",
        "X-Vault-Policy-Override",
        "Idempotency-Key",
    ];
    let rules = "sys/config/auditing/request-headers";
    for name in ["X-Vault-Token", "x-vault-token", "AUTHORIZATION", "Authorization"] {
        let listed = case.root().post(&format!("{rules}/{name}"), &json!({"hmac": false})).await?;
        listed.check(&[400], &format!("{name} must be logged in clear"))?;
    }
    let canary = |name: &str| case.canary(&name.to_lowercase().replace('-', ""));
    for name in names {
        let (value, path) = (canary(name), format!("{mount}/data/x"));
        for value in [value.clone(), format!("Bearer {value}"), format!("Basic {value}")] {
            let headers = [(name, value.as_str())];
            case.anonymous().call("GET", &path, &headers, b"").await?.check_4xx(name)?;
        }
        let headers = [(name, value.as_str())];
        if name != "X-Vault-Token" {
            case.root().call("GET", &path, &headers, b"").await?.check(&[404, 400], name)?;
        }
    }
    case.wait_audited(&mount).await?;
    case.check_not_logged(&names.map(canary))
}

/// CVE-2025-4166: parse errors quoted the secret, which then reached the server and audit logs.
pub(super) async fn errors_do_not_echo_the_request(case: &TestCase) -> anyhow::Result<()> {
    let mount = case.kv().await?;
    let canary = case.canary("malformed");
    check_no_echo(case, &case.root(), &mount, &canary).await?;
    case.wait_audited(&mount).await?;
    case.check_not_logged([&canary])
}

async fn check_no_echo(
    case: &TestCase,
    caller: &NodeClient,
    mount: &str,
    canary: &str,
) -> anyhow::Result<()> {
    let path = format!("{mount}/data/y");
    let bodies = [
        format!("{{\"data\":{{\"k\":\"{canary}\""),
        format!("{{\"data\":{canary}}}"),
        format!("{{\"{canary}\":1,\"{canary}\":2}}"),
        format!("{{\"data\":\"{canary}\"}}"),
        format!("{{\"data\":[\"{canary}\"]}}"),
        format!("{{\"options\":{{\"cas\":\"{canary}\"}},\"data\":{{}}}}"),
        format!("{{\"options\":\"{canary}\",\"data\":{{}}}}"),
        format!("[\"{canary}\"]"),
        canary.to_owned(),
    ];
    let mut echoes = Vec::new();
    for body in &bodies {
        let response =
            caller.call("POST", &path, &[], body.as_bytes()).await?.check(&[400], body)?;
        if response.text().contains(canary) {
            echoes.push(format!("{body}: {response}"));
        }
    }
    let own = |path: &str| format!("{path}/{}", case.named("bad"));
    for (path, fields) in [
        (format!("{mount}/config"), &["max_versions", "cas_required", "delete_version_after"][..]),
        (format!("{mount}/metadata/y"), &["max_versions", "cas_required", "custom_metadata"]),
        (format!("{mount}/destroy/y"), &["versions"]),
        ("auth/token/create".into(), &["ttl", "period", "num_uses", "meta", "renewable", "type"]),
        (
            own("auth/token/roles"),
            &["token_bound_cidrs", "token_type", "orphan", "token_period", "token_num_uses"],
        ),
        (own("sys/policies/acl"), &["policy"]),
        (own("sys/policies/password"), &["policy"]),
        (own("sys/quotas/rate-limit"), &["rate", "interval"]),
        // Not `type`: the error for an unknown engine quotes it, and clients compare that text.
        (own("sys/mounts"), &["config", "options"]),
        (format!("sys/mounts/{mount}/tune"), &["listing_visibility", "default_lease_ttl"]),
        (own("sys/audit"), &["type", "options"]),
        ("sys/unseal".into(), &["key"]),
        ("sys/storage/raft/join".into(), &["join_token", "leader_cluster_addr"]),
        ("sys/generate-root/update".into(), &["key", "nonce"]),
        ("auth/token/lookup".into(), &["token"]),
        ("auth/token/lookup-accessor".into(), &["accessor"]),
    ] {
        for field in fields {
            // Field names stay readable in the log, so the canary is only used as a value.
            for value in [json!(canary), json!([canary, 7]), json!({"b": {"a": canary}})] {
                let body = json!({ *field: value });
                let response = caller.post(&path, &body).await?;
                let what = format!("{path} with {field}, {}", value_kind(&value));
                ensure!(response.status < 500, "{what}: {response}");
                if response.text().contains(canary) {
                    echoes.push(format!("{what}: {response}"));
                }
            }
        }
    }
    ensure!(echoes.is_empty(), "responses echo the request: {}", echoes.join("; "));
    Ok(())
}

fn value_kind(value: &Value) -> &'static str {
    match value {
        Value::String(_) => "a string",
        Value::Array(_) => "a list",
        _ => "an object",
    }
}

/// CVE-2024-2877: a standby logged forwarded requests in plaintext.
pub(super) async fn forwarded_requests_are_hashed(case: &TestCase) -> anyhow::Result<()> {
    let mount = case.kv().await?;
    let malformed = case.canary("forwarded");
    let mut canaries = vec![malformed.clone()];
    for node in case.nodes.iter().rev() {
        let caller = case.token(json!({"policies": "root", "ttl": "1h"})).await?.at(node);
        canaries.extend(write_canaries(case, &caller, &mount).await?);
        check_no_echo(case, &caller, &mount, &malformed).await?;
        let bearer = format!("Bearer {}", caller.token);
        let headers = [("Authorization", bearer.as_str())];
        let body = json!({"data": {"a": 1}}).to_string();
        let path = format!("{mount}/data/bearer");
        node.anonymous()
            .call("POST", &path, &headers, body.as_bytes())
            .await?
            .check_ok("a bearer")?;
        canaries.push(caller.token);
    }
    case.wait_audited(&format!("{mount}/data/bearer")).await?;
    case.check_not_logged(&canaries)
}

/// CVE-2025-6000: a file device's path, prefix and mode could create an executable plugin.
pub(super) async fn api_devices_stay_in_the_allowed_directory(
    case: &TestCase,
) -> anyhow::Result<()> {
    check_paths_rejected(case, |path| json!({ "file_path": path })).await?;
    let inside = inside(case, "fine.log")?;
    for extra in [
        json!({"prefix": "#!/bin/sh\n"}),
        json!({"prefix": "x"}),
        json!({"mode": "0755"}),
        json!({"mode": "0777"}),
        json!({"mode": "4600"}),
        json!({"mode": "0666"}),
        json!({"mode": "rwx"}),
        json!({"log_raw": "true"}),
        json!({"danger_log_raw": true}),
        json!({"format": "jsonx"}),
    ] {
        let mut options = extra.clone();
        options["file_path"] = json!(inside);
        check_device_rejected(case, &json!({"type": "file", "options": options})).await?;
    }
    for (kind, options) in [
        ("socket", json!({"address": "127.0.0.1:9"})),
        ("socket", json!({"address": "/tmp/x.sock", "socket_type": "unix"})),
        ("syslog", json!({})),
        ("pipe", json!({"file_path": inside})),
    ] {
        check_device_rejected(case, &json!({"type": kind, "options": options})).await?;
    }
    ensure!(!Path::new(&inside).exists(), "a refused request created {inside}");
    Ok(())
}

/// CVE-2026-5051: the legacy option `path` bypassed the check of `file_path`.
pub(super) async fn legacy_path_option_is_restricted_too(case: &TestCase) -> anyhow::Result<()> {
    check_paths_rejected(case, |path| json!({ "path": path })).await?;
    check_paths_rejected(case, |path| json!({"path": path, "file_path": path})).await?;
    check_paths_rejected(case, |path| json!({"File_Path": path, "PATH": path})).await?;
    let (inside, outside) = (inside(case, "fine.log")?, case.shared.directory.join("outside.log"));
    for options in [json!({"file_path": outside, "path": inside}), json!({"file_path": ""})] {
        check_device_rejected(case, &json!({"type": "file", "options": options})).await?;
    }
    ensure!(!outside.exists(), "a refused request created {}", outside.display());
    Ok(())
}

/// A path in this node's allowed directory. The leader checks the request against its own
/// directory.
fn inside(case: &TestCase, name: &str) -> anyhow::Result<String> {
    let directory = case.node.info.directory.join(API_LOGS).canonicalize()?;
    let name = case.named(name);
    directory.join(name).to_str().map(str::to_owned).context("a UTF-8 path")
}

async fn check_paths_rejected(
    case: &TestCase,
    options: impl Fn(&str) -> Value,
) -> anyhow::Result<()> {
    let mut paths: Vec<String> = [
        "/dev/null",
        "/dev/full",
        "/etc/cron.d/x",
        "relative.log",
        "",
        "/",
        "/proc/self/mem",
        "discard",
        "~/x",
        "api-logs/x",
    ]
    .map(str::to_owned)
    .to_vec();
    for node in &case.nodes {
        let allowed = node.info.directory.join(API_LOGS);
        let link = allowed.join(case.named("link"));
        // An earlier call may have created the link.
        if !link.is_symlink() {
            symlink(&case.shared.directory, &link)?;
        }
        let allowed = allowed.display();
        let link = link.display();
        paths.extend([
            format!("{allowed}/../x.log"),
            format!("{allowed}/./../x.log"),
            format!("{link}"),
            format!("{link}/x.log"),
            format!("{allowed}"),
            format!("{allowed}/missing/x.log"),
            format!("{allowed}\0/x.log"),
            format!("{allowed}x/x.log"),
        ]);
    }
    for path in &paths {
        check_device_rejected(case, &json!({"type": "file", "options": options(path)})).await?;
    }
    ensure!(!case.shared.directory.join("x.log").exists(), "a refused request created a file");
    Ok(())
}

async fn check_device_rejected(case: &TestCase, body: &Value) -> anyhow::Result<()> {
    let path = format!("sys/audit/{}", case.named("device"));
    case.root().post(&path, body).await?.check(&[400], &format!("a device with {body}"))?;
    let devices = case.root().get("sys/audit").await?.check_ok("the devices")?;
    ensure!(!devices.text().contains(&case.name), "the device was enabled anyway: {devices}");
    Ok(())
}

const LOGGED_MAX: std::time::Duration = std::time::Duration::from_secs(5);
