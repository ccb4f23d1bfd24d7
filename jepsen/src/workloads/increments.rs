//! Counters must stay exact although responses are lost and leaders are killed.

use std::time::Duration;

use anyhow::{Context, ensure};
use conclave_sdk::Client;
use serde_json::json;

use super::Effort;
use crate::cluster::Cluster;
use crate::proxy::Proxy;
use crate::{task, time};

/// Increments with check-and-set through proxies that drop a tenth of the responses.
pub(crate) async fn run(effort: Effort) -> anyhow::Result<String> {
    let mut cluster = Cluster::start(&["--nodes", "3"]).await?;
    let observer = cluster.client().await?;
    let (proxies, config) = through_proxies(&cluster).await?;

    let each = effort.count_or(INCREMENTS_SHORT, INCREMENTS_CI, INCREMENTS_ALL) / CLIENTS;
    let mut tasks = Vec::new();
    for counter in 0..CLIENTS {
        let client = Client::connect(config.clone()).await?;
        tasks.push(task::spawn(increment(client, counter % COUNTERS, each)));
    }
    let kills = if effort.short { 1 } else { KILLS };
    for _ in 0..kills {
        time::sleep(BETWEEN_KILLS).await;
        let node = cluster.leader(&observer).await?;
        cluster.kill(node).await?;
        time::sleep(BETWEEN_KILLS).await;
        cluster.restart(node)?;
        cluster.wait_applied(&observer, node, 1).await?;
    }
    for task in tasks {
        task.await??;
    }
    let mut total = 0;
    for counter in 0..COUNTERS {
        let secret = observer.kv("secret").get(&format!("counter-{counter}"), None).await?;
        total += secret.context("a counter is missing")?.value()?["n"].as_u64().unwrap_or(0);
    }
    let expected = each * CLIENTS;
    ensure!(total == expected, "counted {total} instead of {expected}");
    let dropped: u64 = proxies.iter().map(Proxy::dropped).sum();
    ensure!(dropped > expected / 100, "only {dropped} responses were lost: invalid run");
    cluster.stop().await?;
    Ok(format!("{total} of {expected} increments, {dropped} responses lost, {kills} leader kills"))
}

async fn increment(client: Client, counter: u64, times: u64) -> anyhow::Result<()> {
    let kv = client.kv("secret");
    for _ in 0..times {
        kv.update(&format!("counter-{counter}"), |old| {
            let n = old.and_then(|old| old["n"].as_u64()).unwrap_or(0);
            json!({"n": n + 1})
        })
        .await?;
    }
    Ok(())
}

async fn through_proxies(cluster: &Cluster) -> anyhow::Result<(Vec<Proxy>, conclave_sdk::Config)> {
    let mut config = cluster.config();
    let mut proxies = Vec::new();
    for node in 0..cluster.size() {
        let api = &cluster.node(node).api;
        let proxy = Proxy::start(api.authority().parse()?, LOSS_PERCENT).await?;
        let front = format!("https://{}", proxy.address);
        config.address_overrides.insert(api.address.clone(), front);
        proxies.push(proxy);
    }
    config.timeouts.attempt = Duration::from_secs(3);
    config.timeouts.request = Duration::from_secs(60);
    Ok((proxies, config))
}

const INCREMENTS_SHORT: u64 = 480;
const INCREMENTS_CI: u64 = 3_200;
const INCREMENTS_ALL: u64 = 10_000;
const CLIENTS: u64 = 16;
/// Fewer than the clients, so that increments conflict.
const COUNTERS: u64 = 8;
const KILLS: u32 = 3;
const LOSS_PERCENT: u64 = 10;
const BETWEEN_KILLS: Duration = Duration::from_secs(2);
