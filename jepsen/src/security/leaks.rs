//! Information leaks in responses and logs.

use anyhow::ensure;
use conclave_testkit::Response;
use serde_json::json;

use super::TestCase;
use crate::http::NodeClient;
use crate::response::ResponseExt;

/// CVE-2026-4525: the bearer token was passed through to plugins.
pub(super) async fn token_headers_reach_no_engine(case: &TestCase) -> anyhow::Result<()> {
    let mount = case.kv().await?;
    let pass = json!({"passthrough_request_headers": ["Authorization", "X-Vault-Token"]});
    let tuned = case.root().post(&format!("sys/mounts/{mount}/tune"), &pass).await?;
    tuned.check(&[200, 400], "passing authorization headers through")?;
    let rule =
        format!("path \"{mount}/*\" {{ capabilities = [\"create\", \"update\", \"read\"] }}");
    let caller = case.with_policy("bearer", &rule).await?;
    let bearer = format!("Bearer {}", caller.token);
    let path = format!("{mount}/data/x");
    for headers in [
        vec![("Authorization", bearer.as_str())],
        vec![("X-Vault-Token", caller.token.as_str())],
        vec![("X-Vault-Token", caller.token.as_str()), ("Authorization", bearer.as_str())],
    ] {
        for node in &case.nodes {
            let anonymous = node.anonymous();
            let put = anonymous.call("POST", &path, &headers, b"{\"data\":{\"a\":1}}").await?;
            let get = anonymous.call("GET", &path, &headers, b"").await?.check_ok("a read")?;
            let metadata = case.root().get(&format!("{mount}/metadata/x")).await?;
            for response in [put.check_ok("a write")?, get, metadata.check_ok("its metadata")?] {
                ensure!(
                    !response.mentions(&caller.token),
                    "a response holds the token: {response:?}"
                );
            }
        }
    }
    case.check_not_logged([&caller.token])
}

/// CVE-2021-3024: unauthenticated responses revealed internal addresses.
pub(super) async fn anonymous_responses_reveal_no_internals(case: &TestCase) -> anyhow::Result<()> {
    let anonymous = case.anonymous();
    let mut responses = Vec::new();
    for (method, path, body) in [
        ("GET", "sys/mounts", ""),
        ("GET", "nowhere/x", ""),
        ("GET", "sys/nowhere", ""),
        ("GET", "secret/data/x", ""),
        ("PURGE", "secret/data/x", ""),
        ("POST", "auth/userpass/login/x", "{"),
        ("POST", "secret/data/x", "{"),
        ("GET", "secret/data/../x", ""),
        ("GET", "secret/data/%ff", ""),
        ("PUT", "sys/init", r#"{"secret_shares":1,"secret_threshold":1}"#),
        ("PUT", "sys/unseal", r#"{"key":"00"}"#),
        ("POST", "sys/storage/raft/join", r#"{"leader_api_addr":"https://192.0.2.1:8200"}"#),
        ("GET", "sys/storage/raft/configuration", ""),
        ("GET", "sys/metrics", ""),
        ("GET", "sys/generate-root/attempt", ""),
        ("GET", "sys/rekey/init", ""),
        ("GET", "sys/internal/ui/mounts", ""),
        ("GET", "sys/internal/specs/openapi", ""),
        ("GET", "sys/host-info", ""),
        ("GET", "sys/config/state/sanitized", ""),
        ("GET", "sys/pprof/cmdline", ""),
        ("GET", "sys/health", ""),
        ("GET", "sys/seal-status", ""),
        ("GET", "sys/init", ""),
    ] {
        let response = anonymous.call(method, path, &[], body.as_bytes()).await?;
        responses.push((format!("{method} {path}"), response));
    }
    for target in ["/", "/v2/x", "/metrics", "/debug/pprof", "/.git/config", "/v1"] {
        let response = anonymous.call("GET", target, &[], b"").await?;
        responses.push((target.to_owned(), response));
    }
    for (what, response) in &responses {
        check_no_internals(case, what, response)?;
    }
    let large = "x".repeat(70 << 10);
    let headers = [("X-Large", large.as_str())];
    let response = anonymous.call("GET", "sys/health", &headers, b"").await?;
    check_no_internals(case, "a large header", &response.check_4xx("a large header")?)
}

fn check_no_internals(case: &TestCase, what: &str, response: &Response) -> anyhow::Result<()> {
    let documented =
        ["sys/health", "sys/seal-status", "sys/unseal"].iter().any(|path| what.ends_with(path));
    ensure!(response.status < 500, "{what}: {response}");
    let directory = case.shared.directory.display().to_string();
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname")?;
    let mut details = vec![
        "127.0.0.1",
        ".rs:",
        "panicked",
        "src/",
        "/home",
        // A plain `/root/` would match `sys/rotate/root/init`.
        "/root/.",
        "backtrace",
        "redb",
        "sled",
        "openraft",
        "hyper",
    ];
    details.push(&directory);
    // A short host name could be an ordinary word.
    if host.trim().len() > 5 {
        details.push(host.trim());
    }
    if !documented {
        details.extend(["conclave.0", "1.21.0", "node-1", "node-2", "node-3"]);
    }
    for detail in details {
        ensure!(!response.mentions(detail), "{what} names {detail}: {response:?}");
    }
    ensure!(response.header("server").is_none(), "{what} names the server software: {response:?}");
    Ok(())
}

/// CVE-2020-13223: proxy credentials were logged. The nodes log at trace level.
pub(super) async fn configuration_secrets_are_not_logged(case: &TestCase) -> anyhow::Result<()> {
    let logs = case.process_logs()?;
    let is_verbose = logs.iter().any(|(_, text)| text.contains("DEBUG") || text.contains("TRACE"));
    ensure!(is_verbose, "no log holds a debug message: invalid run");
    let shared = &case.shared;
    case.check_not_logged(shared.secrets.iter().chain(&shared.shares).chain([&shared.root_token]))
}

/// CVE-2026-115363: `sys/config/state/sanitized` returned a secret.
pub(super) async fn configuration_secrets_are_not_returned(case: &TestCase) -> anyhow::Result<()> {
    let rules = "path \"*\" { capabilities = [\"read\", \"list\", \"update\", \"sudo\"] }";
    let sudo = case.with_policy("all", rules).await?;
    for (path, must_exist) in [
        ("sys/metrics?format=prometheus", true),
        ("sys/mounts", true),
        ("sys/auth", true),
        ("sys/audit", true),
        ("sys/key-status", true),
        ("sys/rotate/config", true),
        ("sys/seal-status", true),
        ("sys/health?standbyok=true", true),
        ("sys/leader", true),
        ("sys/storage/raft/configuration", true),
        ("sys/internal/specs/openapi", true),
        ("sys/quotas/config", true),
        ("sys/config/auditing/request-headers", true),
        ("sys/config/state/sanitized", false),
        ("sys/host-info", false),
        ("sys/in-flight-req", false),
        ("sys/pprof/cmdline", false),
        ("sys/loggers", false),
        ("sys/raw/core/keyring", false),
    ] {
        let response = sudo.get(path).await?;
        ensure!(!must_exist || response.status == 200, "{path}: {response}");
        check_no_secret(case, &sudo, path, &response)?;
    }
    Ok(())
}

fn check_no_secret(
    case: &TestCase,
    caller: &NodeClient,
    path: &str,
    response: &Response,
) -> anyhow::Result<()> {
    let shared = &case.shared;
    let secrets =
        shared.secrets.iter().chain(&shared.shares).chain([&shared.root_token, &caller.token]);
    for secret in secrets {
        ensure!(!response.mentions(secret.as_str()), "{path} shows {secret}");
    }
    Ok(())
}
