//! Reads and writes through HashiCorp's KV plugin, which runs as an external process.

mod alone;

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use bytes::Bytes;
use conclave_testkit::plugins::{Published, published};
use serde_json::json;

use crate::cluster::{Cluster, Tuning};
use crate::http::Connection;
use crate::load::{self, Mode, Worker};
use crate::openbao::OpenBao;
use crate::programs;
use crate::rounds::{Goal, Rounds, Schedule};
use crate::target::Target;
use alone::Alone;

const SECRETS: usize = 1000;

/// `conclave-benches plugin`
#[derive(clap::Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    schedule: Schedule,
    /// Concurrent clients.
    #[arg(long, default_value_t = 32, value_parser = crate::rounds::positive)]
    clients: usize,
    /// Alternate with three nodes of this Vault program.
    #[arg(long, value_name = "PATH")]
    vault: Option<PathBuf>,
}

/// Measures KV version 2 at the leader, with a file audit device. The CPU times omit the plugin's.
pub(crate) async fn run(Arguments { schedule, clients, vault }: Arguments) -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let program = directory.path().join("kv");
    fs::copy(published(Published::Kv), &program)?;
    let checksum = conclave_testkit::run(Command::new("sha256sum").arg(&program));
    let mut config = json!({"plugin_directory": directory.path()});
    let vault = vault.map(|vault| OpenBao::start_vault(&vault, &config)).transpose()?;
    config["audit"] = json!({"file": {"bench": {"options": {"file_path": "audit.log"}}}});
    let cluster = Cluster::start_configured(&programs::conclaved()?, Tuning::default(), config)?;
    let mut systems = vec![("", cluster.target()?)];
    systems.extend(vault.iter().map(|vault| ("Vault: ", vault.target())));
    for (_, target) in &systems {
        prepare(target, &checksum[..64]).await?;
    }
    let alone = Alone::start(directory.path(), &checksum[..64]).await?;
    let mut rounds = Rounds::new(&schedule);
    for method in ["GET", "PUT"] {
        // `None` is the plugin alone, whose writes would not be durable.
        let mut hosts = Vec::from_iter(systems.iter().map(Some));
        hosts.extend((method == "GET").then_some(None));
        let series = rounds.alternate(&hosts, async |host| {
            let Some((prefix, target)) = host else {
                return alone.measure_reads(clients, schedule.duration()).await;
            };
            let (name, target) =
                (format!("{prefix}plugin {method}"), target.with_current_leader()?);
            let workers = target.nodes[0]
                .workers(clients, |connection| Client { connection, method })
                .await?;
            load::run(&name, workers, Mode::ClosedLoop, schedule.duration(), &target.pids).await
        });
        let series = series.await?;
        for (host, theirs) in hosts.iter().zip(&series).skip(1) {
            let (peer, goal) = host.map_or(("the plugin alone", 0.8), |_| ("Vault", 1.0));
            let title = format!("plugin {method}/s, relative to {peer}");
            rounds.add_ratio(&title, clients, series[0].rate_ratio_to(theirs), Goal::AtLeast(goal));
        }
    }
    drop(vault);
    cluster.stop()?;
    rounds.finish()
}

async fn prepare(target: &Target, sha256: &str) -> anyhow::Result<()> {
    for (path, body) in [
        ("sys/plugins/catalog/secret/external", json!({"command": "kv", "sha256": sha256})),
        ("sys/mounts/external", json!({"type": "external"})),
        // Vault refuses this option when it enables a plugin.
        ("sys/mounts/external/tune", json!({"options": {"version": "2"}})),
        // Every measured write then deletes a version, however many came before it.
        ("external/config", json!({"max_versions": 1})),
    ] {
        // A new KV mount of Vault's plugin returns 400 while it upgrades its storage.
        target.api().retrying(&[400, 503]).post(path, body);
    }
    let mount = target.api().get("sys/mounts/external");
    anyhow::ensure!(mount["data"]["running_sha256"] == sha256, "the built-in engine was mounted");
    let writer = |connection| Client { connection, method: "PUT" };
    load::run_once_each(target.nodes[0].workers(load::FILL_CLIENTS, writer).await?, SECRETS)
        .await?;
    Ok(())
}

struct Client {
    connection: Connection,
    method: &'static str,
}

impl Worker for Client {
    async fn execute(&mut self, number: usize) -> anyhow::Result<()> {
        let body = match self.method {
            "PUT" => secret(number).into(),
            _ => Bytes::new(),
        };
        let path = format!("external/data/{}", number % SECRETS);
        self.connection.ok(self.method, &path, body).await.map(drop)
    }
}

fn secret(number: usize) -> String {
    format!(r#"{{"data":{{"value":"{number:0300}"}}}}"#)
}
