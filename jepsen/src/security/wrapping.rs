//! Response wrapping.

use anyhow::ensure;
use conclave_testkit::Response;
use futures::future::join_all;
use serde_json::{Value, json};

use super::TestCase;
use crate::http::NodeClient;
use crate::response::ResponseExt;
use crate::time;

/// A wrapping token cannot be forged, works only once, and obeys the TTL bounds of policies.
pub(super) async fn wrapping_tokens_are_unforgeable_and_single_use(
    case: &TestCase,
) -> anyhow::Result<()> {
    let (mount, canary) = (case.kv().await?, case.canary("wrapped"));
    let secret = format!("{mount}/data/x");
    case.put(&secret, json!({"x": canary})).await?;
    check_forgeries(case).await?;

    let first = wrap(&case.root(), "GET", &secret, "60s").await?.string("/wrap_info/token")?;
    for node in &case.nodes {
        let found = post_token(case, node, "lookup", &first)
            .await?
            .check_ok("a lookup without unwrapping")?;
        ensure!(found.string("/data/creation_path")? == secret, "{found}");
    }
    let second = post_token(case, &case.node, "rewrap", &first).await?.check_ok("rewrapping")?;
    let second = second.string("/wrap_info/token")?;
    check_used_up(case, &first).await?;
    let unwrapped =
        post_token(case, case.round_robin(1), "unwrap", &second).await?.check_ok("unwrapping")?;
    ensure!(unwrapped.string("/data/data/x")? == canary, "{unwrapped}");
    check_used_up(case, &second).await?;

    let token = wrap(&case.root(), "GET", &secret, "60s").await?.string("/wrap_info/token")?;
    let unwraps =
        (0..CONCURRENCY).map(|number| post_token(case, case.round_robin(number), "unwrap", &token));
    let mut granted = 0;
    for response in join_all(unwraps).await {
        granted += usize::from(response?.check(&[200, 400], "one of many at once")?.status == 200);
    }
    ensure!(granted == 1, "{granted} of {CONCURRENCY} concurrent unwraps succeeded");
    wait_for_alarm(case, &token).await?;
    case.check_not_logged([&canary])?;
    check_ttl_bounds(case, &mount).await
}

/// Requests a wrapped response. An empty `ttl` requests no wrapping.
async fn wrap(
    caller: &NodeClient,
    method: &str,
    path: &str,
    ttl: &str,
) -> anyhow::Result<Response> {
    let body: &[u8] = if method == "POST" { br#"{"data":{"a":"b"}}"# } else { b"" };
    caller.call(method, path, &[("X-Vault-Wrap-TTL", ttl)], body).await
}

/// Posts `token` to `sys/wrapping/{what}` as root.
async fn post_token(
    case: &TestCase,
    node: &NodeClient,
    what: &str,
    token: &str,
) -> anyhow::Result<Response> {
    let body = json!({ "token": token });
    case.root().at(node).post(&format!("sys/wrapping/{what}"), &body).await
}

async fn check_forgeries(case: &TestCase) -> anyhow::Result<()> {
    let body = json!({"policies": "response-wrapping", "num_uses": 1});
    case.root()
        .post("auth/token/create", &body)
        .await?
        .check(&[400], "a token like a wrapping one")?;
    let plain = case.token(json!({"policies": "default", "num_uses": 1})).await?.token;
    let jwt = "eyJhbGciOiJub25lIn0.eyJ0eXBlIjoid3JhcHBpbmciLCJqdGkiOiJodnMueCJ9.";
    let root = case.shared.root_token.as_str();
    for forged in [plain.as_str(), root, "hvs.000000000000000000000000", jwt] {
        for what in ["lookup", "rewrap", "unwrap"] {
            post_token(case, &case.node, what, forged)
                .await?
                .check(&[400], &format!("{what} of a non-wrapping token"))?;
        }
    }
    Ok(())
}

/// Checks that the token is rejected by every node and endpoint.
async fn check_used_up(case: &TestCase, token: &str) -> anyhow::Result<()> {
    for node in &case.nodes {
        for what in ["lookup", "rewrap", "unwrap"] {
            post_token(case, node, what, token)
                .await?
                .check(&[400], &format!("{what} after its use"))?;
        }
        let bearer = node.with_token(token);
        bearer
            .post("sys/wrapping/unwrap", &json!({}))
            .await?
            .check(&[400], "unwrapping with the token itself")?;
        bearer.get("cubbyhole/response").await?.check(&[403], "the wrapped response's path")?;
    }
    Ok(())
}

/// Waits until the raw audit log reports a second use of the token.
async fn wait_for_alarm(case: &TestCase, token: &str) -> anyhow::Result<()> {
    let names = |line: &str| line.contains(token) && line.contains("wrapping_token_used_twice");
    let found = async || {
        case.raw_audit_logs().is_ok_and(|logs| logs.iter().any(|log| log.lines().any(names)))
    };
    time::wait_until(LOGGED_MAX, "an alarm in the audit log", found).await
}

async fn check_ttl_bounds(case: &TestCase, mount: &str) -> anyhow::Result<()> {
    let rule = |path: &str| {
        format!(
            "path \"{path}\" {{ capabilities = [\"create\", \"read\", \"update\", \"list\"]\n\
             min_wrapping_ttl = \"30s\"\n max_wrapping_ttl = \"90s\" }}\n"
        )
    };
    let secrets = format!("{mount}/*");
    let rules = [secrets.as_str(), "sys/wrapping/*", "sys/mounts"].map(rule).concat();
    let bounded = case.with_policy("bounded", &rules).await?;
    for (method, path) in [
        ("GET", format!("{mount}/data/x")),
        ("POST", format!("{mount}/data/y")),
        ("LIST", format!("{mount}/metadata/")),
        ("POST", "sys/wrapping/wrap".to_owned()),
        ("GET", "sys/mounts".to_owned()),
    ] {
        for ttl in ["", "29s", "91s"] {
            let response = wrap(&bounded, method, &path, ttl).await?;
            response.check(&[403], &format!("{method} {path} wrapped for {ttl:?}"))?;
        }
        let wrapped = wrap(&bounded, method, &path, "60s").await?.check_ok(&path)?;
        ensure!(wrapped.field("/data")? == Value::Null, "{path}: {wrapped}");
    }
    Ok(())
}

const CONCURRENCY: usize = 24;
const LOGGED_MAX: std::time::Duration = std::time::Duration::from_secs(5);
