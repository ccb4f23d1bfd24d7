//! Mass expiry in OpenBao. It has no engine that issues leases without an external system, but
//! every token has a lease.

use std::time::Duration;

use anyhow::ensure;
use bytes::Bytes;
use serde_json::{Value, json};

use super::{EXPIRY_MAX, unix_time};
use crate::http::{Connection, HttpClient};
use crate::load::{self, Worker};
use crate::runtime::{now, sleep, wait_until};

/// Lets `count` tokens expire within one second on an idle cluster, and returns the revocations per
/// second.
pub(super) async fn expiry_rate(
    root: &HttpClient,
    count: usize,
    clients: usize,
) -> anyhow::Result<f64> {
    // Late enough that even a slow machine has created all tokens by then.
    let end = unix_time()? + Duration::from_secs(10 + count as u64 / 100);
    let workers = root.workers(clients, |connection| TokenCreator { connection, end }).await?;
    load::run_once_each(workers, count).await?;
    ensure!(count_tokens(root).await? == count, "tokens expired too early");
    // TTLs are whole seconds, so the last token expires up to one second later.
    sleep((end + Duration::from_secs(1)).saturating_sub(unix_time()?)).await;
    let (left, started) = (count_tokens(root).await?, now());
    ensure!(left > 0, "all had expired when the last was due");
    wait_until(EXPIRY_MAX, "token expiry", async || Ok(count_tokens(root).await? == 0)).await?;
    Ok(left as f64 / started.elapsed().as_secs_f64())
}

struct TokenCreator {
    connection: Connection,
    end: Duration,
}

impl Worker for TokenCreator {
    async fn execute(&mut self, _: usize) -> anyhow::Result<()> {
        let ttl = self.end.saturating_sub(unix_time()?).as_secs() + 1;
        let body = json!({"policies": ["default"], "ttl": format!("{ttl}s")}).to_string();
        self.connection.ok("PUT", "auth/token/create", body.into()).await?;
        Ok(())
    }
}

/// The number of live tokens from `auth/token/create`.
async fn count_tokens(root: &HttpClient) -> anyhow::Result<usize> {
    let (path, mut connection) = ("sys/leases/lookup/auth/token/create", root.connect().await?);
    let (status, body) = connection.send("LIST", path, Bytes::new()).await?;
    if status == 404 {
        return Ok(0);
    }
    ensure!(status == 200, "the list of tokens: {status} {body:?}");
    let response: Value = serde_json::from_slice(&body)?;
    Ok(response["data"]["keys"].as_array().map_or(0, Vec::len))
}
