//! Response wrapping.

use anyhow::ensure;
use futures::future::join_all;
use serde_json::{Value, json};

use super::{Caller, Cell, Door, Reply};
use crate::time;

/// A wrapping token cannot be forged, works only once, and obeys the TTL bounds of policies.
pub(super) async fn row_112_only_what_was_wrapped_opens_and_only_once(
    cell: &Cell,
) -> anyhow::Result<()> {
    let (mount, canary) = (cell.kv().await?, cell.canary("wrapped"));
    let secret = format!("{mount}/data/x");
    cell.put(&secret, json!({"x": canary})).await?;
    forged(cell).await?;

    let first = wrap(&cell.root(), "GET", &secret, "60s").await?.text("/wrap_info/token")?;
    for door in &cell.nodes {
        let found = ask(cell, door, "lookup", &first).await?.done("a lookup without unwrapping")?;
        ensure!(found.text("/data/creation_path")? == secret, "{found}");
    }
    let second = ask(cell, &cell.node, "rewrap", &first).await?.done("rewrapping")?;
    let second = second.text("/wrap_info/token")?;
    is_used_up(cell, &first).await?;
    let opened = ask(cell, cell.turn(1), "unwrap", &second).await?.done("opening")?;
    ensure!(opened.text("/data/data/x")? == canary, "{opened}");
    is_used_up(cell, &second).await?;

    let token = wrap(&cell.root(), "GET", &secret, "60s").await?.text("/wrap_info/token")?;
    let at_once = (0..AT_ONCE).map(|number| ask(cell, cell.turn(number), "unwrap", &token));
    let mut told = 0;
    for answer in join_all(at_once).await {
        told += usize::from(answer?.is(&[200, 400], "one of many at once")?.status == 200);
    }
    ensure!(told == 1, "{told} of {AT_ONCE} concurrent unwraps succeeded");
    is_alarming(cell, &token).await?;
    cell.are_in_no_log([&canary])?;
    policies_bound_every_wrapping(cell, &mount).await
}

/// Requests a wrapped response. An empty `ttl` requests no wrapping.
async fn wrap(caller: &Caller, method: &str, path: &str, ttl: &str) -> anyhow::Result<Reply> {
    let body: &[u8] = if method == "POST" { br#"{"data":{"a":"b"}}"# } else { b"" };
    caller.call(method, path, &[("X-Vault-Wrap-TTL", ttl)], body).await
}

/// Posts `token` to `sys/wrapping/{what}` as root.
async fn ask(cell: &Cell, door: &Door, what: &str, token: &str) -> anyhow::Result<Reply> {
    let body = json!({ "token": token });
    cell.root().at(door).post(&format!("sys/wrapping/{what}"), &body).await
}

async fn forged(cell: &Cell) -> anyhow::Result<()> {
    let body = json!({"policies": "response-wrapping", "num_uses": 1});
    cell.root()
        .post("auth/token/create", &body)
        .await?
        .is(&[400], "a token like a wrapping one")?;
    let plain = cell.token(json!({"policies": "default", "num_uses": 1})).await?.token;
    let jwt = "eyJhbGciOiJub25lIn0.eyJ0eXBlIjoid3JhcHBpbmciLCJqdGkiOiJodnMueCJ9.";
    let root = cell.site.root_token.as_str();
    for forged in [plain.as_str(), root, "hvs.000000000000000000000000", jwt] {
        for what in ["lookup", "rewrap", "unwrap"] {
            ask(cell, &cell.node, what, forged)
                .await?
                .is(&[400], &format!("{what} of a non-wrapping token"))?;
        }
    }
    Ok(())
}

/// Checks that the token is rejected by every node and endpoint.
async fn is_used_up(cell: &Cell, token: &str) -> anyhow::Result<()> {
    for door in &cell.nodes {
        for what in ["lookup", "rewrap", "unwrap"] {
            ask(cell, door, what, token).await?.is(&[400], &format!("{what} after its use"))?;
        }
        let holder = door.caller(token);
        holder.post("sys/wrapping/unwrap", &json!({})).await?.is(&[400], "its holder")?;
        holder.get("cubbyhole/response").await?.is(&[403], "the wrapped response's path")?;
    }
    Ok(())
}

/// Waits until the raw audit log reports a second use of the token.
async fn is_alarming(cell: &Cell, token: &str) -> anyhow::Result<()> {
    let names = |line: &str| line.contains(token) && line.contains("wrapping_token_used_twice");
    let found = async || {
        cell.raw_audit_logs().is_ok_and(|logs| logs.iter().any(|log| log.lines().any(names)))
    };
    time::until(LOGGED_MAX, "an alarm in the audit log", found).await
}

async fn policies_bound_every_wrapping(cell: &Cell, mount: &str) -> anyhow::Result<()> {
    let rule = |path: &str| {
        format!(
            "path \"{path}\" {{ capabilities = [\"create\", \"read\", \"update\", \"list\"]\n\
             min_wrapping_ttl = \"30s\"\n max_wrapping_ttl = \"90s\" }}\n"
        )
    };
    let secrets = format!("{mount}/*");
    let rules = [secrets.as_str(), "sys/wrapping/*", "sys/mounts"].map(rule).concat();
    let bounded = cell.with_policy("bounded", &rules).await?;
    for (method, path) in [
        ("GET", format!("{mount}/data/x")),
        ("POST", format!("{mount}/data/y")),
        ("LIST", format!("{mount}/metadata/")),
        ("POST", "sys/wrapping/wrap".to_owned()),
        ("GET", "sys/mounts".to_owned()),
    ] {
        for ttl in ["", "29s", "91s"] {
            let asked = wrap(&bounded, method, &path, ttl).await?;
            asked.is(&[403], &format!("{method} {path} wrapped for {ttl:?}"))?;
        }
        let wrapped = wrap(&bounded, method, &path, "60s").await?.done(&path)?;
        ensure!(wrapped.at("/data")? == Value::Null, "{path}: {wrapped}");
    }
    Ok(())
}

const AT_ONCE: usize = 24;
const LOGGED_MAX: std::time::Duration = std::time::Duration::from_secs(5);
