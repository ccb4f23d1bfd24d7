//! Tokens that end at once. OpenBao has no engine that lends without a service behind it, but a lease for
//! every token.

use std::time::Duration;

use anyhow::ensure;
use bytes::Bytes;
use serde_json::{Value, json};

use super::{END_MAX, wall};
use crate::http::{Connection, Http};
use crate::load::{self, Work};
use crate::runtime::{now, pause, until};

/// How many a second end, of so many that fall due within one, while nobody else asks for anything.
pub(super) async fn ended_per_second(
    root: &Http,
    count: usize,
    clients: usize,
) -> anyhow::Result<f64> {
    // Far enough that all of them are made by then, whatever the machine.
    let end = wall()? + Duration::from_secs(10 + count as u64 / 100);
    let works = root.clients(clients, |connection| Maker { connection, end }).await?;
    load::each(works, count).await?;
    ensure!(tokens(root).await? == count, "they expired too early");
    // A lifetime is a number of seconds, so the last falls due up to one later.
    pause((end + Duration::from_secs(1)).saturating_sub(wall()?)).await;
    let (left, begun) = (tokens(root).await?, now());
    ensure!(left > 0, "all had expired when the last was due");
    until(END_MAX, "token expiry", async || Ok(tokens(root).await? == 0)).await?;
    Ok(left as f64 / begun.elapsed().as_secs_f64())
}

struct Maker {
    connection: Connection,
    end: Duration,
}

impl Work for Maker {
    async fn once(&mut self, _: usize) -> anyhow::Result<()> {
        let ttl = self.end.saturating_sub(wall()?).as_secs() + 1;
        let body = json!({"policies": ["default"], "ttl": format!("{ttl}s")}).to_string();
        let (status, body) = self.connection.send("PUT", "auth/token/create", body.into()).await?;
        ensure!(status == 200, "token: {status} {body:?}");
        Ok(())
    }
}

/// Those that `auth/token/create` made.
async fn tokens(root: &Http) -> anyhow::Result<usize> {
    let (path, mut connection) = ("sys/leases/lookup/auth/token/create", root.connect().await?);
    let (status, body) = connection.send("LIST", path, Bytes::new()).await?;
    if status == 404 {
        return Ok(0);
    }
    ensure!(status == 200, "the list of tokens: {status} {body:?}");
    let answer: Value = serde_json::from_slice(&body)?;
    Ok(answer["data"]["keys"].as_array().map_or(0, Vec::len))
}
