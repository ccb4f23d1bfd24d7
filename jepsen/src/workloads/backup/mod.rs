//! Backups: saving under load, rejecting tampered archives, and restoring while leaders are killed.

mod single_use;
mod tamper;

use std::time::Duration;

use anyhow::{Context, ensure};
use conclave_proto::v1::SnapshotChunk;
use conclave_sdk::Client;
use conclave_testkit::{Response, Signal};
use prost::Message;
use serde_json::Value;

use super::Effort;
use super::membership::Newcomer;
use super::model::Model;
use super::writers::{History, Writers};
use crate::cluster::Cluster;
use crate::members::wait_equal;
use crate::report::{FaultCounts, Report};
use crate::response::ResponseExt;
use crate::seed::Seed;
use crate::time;
use single_use::Credentials;
use tamper::Archive;

/// Saves and restores through followers, both over HTTP and with `conclave operator snapshot`.
pub(crate) async fn run(effort: Effort) -> anyhow::Result<Report> {
    let kills = effort.count_or(1, KILLS_CI, KILLS_ALL);
    let mut seed = Seed::new(effort.seed, 0xba);
    let mut scenario = Scenario::start(effort).await?;
    let loaded = scenario.save_under_load().await?;
    let credentials = Credentials::issue(&scenario.cluster).await?;
    scenario.save_by_command().await?;
    credentials.consume().await?;
    let refused = tamper::check_all_rejected(&scenario, &mut seed).await?;
    scenario.restore_by_command().await?;
    credentials.check_rejected().await?;
    let (old, new) = scenario.restore_under_kills(kills, &mut seed).await?;
    wait_equal(&scenario.client, 3).await?;
    scenario.cluster.stop().await?;
    let summary = format!(
        "saved on a follower during {loaded} writes, {refused} tampered backups refused with \
         nothing changed, restored through a follower, equal on all nodes, used single-use \
         credentials stay used; {kills} leader kills during restores left {old} × the old and \
         {new} × the new state, 0 mixed"
    );
    Ok(Report::from(summary)
        .with_fault("backup restored", FaultCounts::healed(1))
        .with_fault("tampered backup", FaultCounts::refused(refused))
        .with_fault("kill -9 of the leader during a restore", FaultCounts::healed(kills)))
}

/// A cluster and a backup of it.
pub(super) struct Scenario {
    cluster: Cluster,
    client: Client,
    /// The expected content of the cluster.
    current: Model,
    /// The expected content of the backup.
    backed_up: Model,
    backup: Vec<u8>,
    epoch: u64,
}

impl Scenario {
    async fn start(effort: Effort) -> anyhow::Result<Self> {
        let cluster = Cluster::start_stable(&["--nodes", "3", "--seal", "static"]).await?;
        let client = cluster.client().await?;
        let mut current = Model::new(if effort.short { VALUE_BYTES_SHORT } else { VALUE_BYTES });
        current.write(&client, 0..KEYS).await?;
        Ok(Self {
            cluster,
            client,
            backed_up: current.clone(),
            current,
            backup: Vec::new(),
            epoch: 1,
        })
    }

    /// Saves and restores a backup while clients write. Each writer writes its keys in order, so
    /// the backup must hold a prefix of them. Returns the number of acknowledged writes.
    async fn save_under_load(&mut self) -> anyhow::Result<usize> {
        let follower = (self.cluster.leader(&self.client).await? + 1) % 3;
        let writers = Writers::on(&self.cluster, WRITERS, Duration::ZERO).await?;
        writers.burst().await?;
        self.backup = save(&self.cluster, follower).await?;
        writers.wait_for_writes().await?;
        let history = writers.stop().await?;
        self.restore(follower, &self.backup).await?.check(&[204], "a restore")?;
        self.epoch += 1;
        wait_serving(&self.cluster, &self.client).await?;
        let restored_keys = self.count_restored(&history).await?;
        ensure!(restored_keys > 0, "no write before the backup: invalid run");
        ensure!(
            restored_keys < history.acknowledged.len(),
            "no write after the backup: invalid run"
        );
        self.current.check(&self.cluster, &[0, 1, 2]).await?;
        Ok(history.acknowledged.len())
    }

    /// Saves, verifies and inspects a backup with the CLI, and then writes newer values.
    async fn save_by_command(&mut self) -> anyhow::Result<()> {
        let follower = (self.cluster.leader(&self.client).await? + 1) % 3;
        let file = self.file();
        let saved = self.snapshot(follower, &["save", &file]).await?;
        let key = saved["backup_key"].as_str().context("no key")?;
        let verified = self.snapshot(follower, &["verify", "--key", key, &file]).await?;
        let inspected = self.snapshot(follower, &["inspect", &file]).await?;
        for (output, is_verified) in [(&saved, true), (&verified, true), (&inspected, false)] {
            let is_correct = output["epoch"] == self.epoch && output["verified"] == is_verified;
            ensure!(is_correct, "a backup of epoch {}: {output}", self.epoch);
        }
        self.backed_up = self.current.clone();
        self.backup = std::fs::read(file)?;
        self.current.write(&self.client, KEYS / 2..KEYS * 2).await
    }

    /// The backup file of the CLI commands.
    fn file(&self) -> String {
        self.cluster.directory().join("backup.tar.gz").display().to_string()
    }

    async fn snapshot(&self, node: usize, arguments: &[&str]) -> anyhow::Result<Value> {
        self.cluster.cli(node, &[&["operator", "snapshot"][..], arguments].concat()).await
    }

    /// Counts the writers' keys that were restored, and checks that they form a prefix.
    async fn count_restored(&self, history: &History) -> anyhow::Result<usize> {
        let kv = self.client.kv("secret");
        let mut restored_keys = 0;
        for writer in 0..WRITERS {
            let mut has_gap = false;
            for value in 0.. {
                let path = format!("writer-{writer}/key-{value}");
                if !history.acknowledged.contains_key(&path) {
                    break;
                }
                let exists = kv.get(&path, None).await?.is_some();
                ensure!(
                    !(exists && has_gap),
                    "{path} is in the backup and an earlier write is not"
                );
                has_gap |= !exists;
                restored_keys += usize::from(exists);
            }
        }
        Ok(restored_keys)
    }

    /// Restores through a follower. Every node must have the backup's state and a higher epoch, and
    /// an earlier join token must be invalid.
    async fn restore_by_command(&mut self) -> anyhow::Result<()> {
        let token = self.client.operator().create_join_token(600_000).await?.token;
        let follower = (self.cluster.leader(&self.client).await? + 2) % 3;
        self.epoch += 1;
        let restored = self.snapshot(follower, &["restore", &self.file()]).await?;
        ensure!(restored["epoch"] == self.epoch, "restored into epoch {}: {restored}", self.epoch);
        self.check_restored().await?;
        check_join_token_rejected(&self.cluster, &self.client, &token).await?;
        self.backed_up.write(&self.client, 0..KEYS / 4).await?;
        self.backed_up.check(&self.cluster, &[0, 1, 2]).await?;
        self.current = self.backed_up.clone();
        wait_equal(&self.client, 3).await
    }

    async fn check_restored(&mut self) -> anyhow::Result<()> {
        wait_serving(&self.cluster, &self.client).await?;
        let backed_up = self.backed_up.clone().numbered_after(&self.current);
        for node in 0..self.cluster.size() {
            let direct = self.cluster.client_of(node).await?;
            let extra_keys = backed_up.extra_keys(&self.current, &direct).await?;
            ensure!(extra_keys == 0, "{extra_keys} newer keys survived a restore on node {node}");
        }
        backed_up.check(&self.cluster, &[0, 1, 2]).await?;
        (self.current, self.backed_up) = (backed_up.clone(), backed_up);
        self.check_epoch(self.epoch).await
    }

    async fn check_epoch(&self, wanted: u64) -> anyhow::Result<()> {
        for node in 0..3 {
            let found = epoch(&self.cluster, node).await?;
            ensure!(found == wanted, "node {node} is in epoch {found} instead of {wanted}");
        }
        Ok(())
    }

    /// Returns how often the old state remained, and how often the restore took effect.
    async fn restore_under_kills(
        &mut self,
        kills: u64,
        seed: &mut Seed,
    ) -> anyhow::Result<(u64, u64)> {
        let (mut old, mut new) = (0, 0);
        self.backup = save(&self.cluster, 0).await?;
        for _ in 0..kills {
            self.current.write(&self.client, KEYS / 2..KEYS * 2).await?;
            let leader = self.cluster.leader(&self.client).await?;
            let through = (leader + 1) % 3;
            let delay = Duration::from_millis(seed.next() % KILL_AFTER_MS_MAX);
            let sent = self.restore(through, &self.backup);
            let killed = async {
                time::sleep(delay).await;
                self.cluster.signal(leader, Signal::KILL)
            };
            let (response, killed) = futures::future::join(sent, killed).await;
            killed?;
            let status = response.map_or(0, |response| response.status);
            self.cluster.wait_for_exit(leader).await?;
            self.cluster.restart(leader)?;
            wait_serving(&self.cluster, &self.client).await?;
            match self.state().await? {
                State::Old => {
                    ensure!(status != 204, "a restore was acknowledged and undone");
                    old += 1;
                }
                State::New => {
                    let backed_up = self.backed_up.clone().numbered_after(&self.current);
                    (self.current, self.backed_up) = (backed_up.clone(), backed_up);
                    new += 1;
                }
            }
        }
        Ok((old, new))
    }

    /// Checks that all nodes hold the same one of the two states, with nothing of the other.
    async fn state(&self) -> anyhow::Result<State> {
        let mut found = Vec::new();
        for node in 0..self.cluster.size() {
            let direct = self.cluster.client_of(node).await?;
            let old = self.current.compare(&direct).await?;
            let new = self.backed_up.compare(&direct).await?;
            let extra_keys = self.backed_up.extra_keys(&self.current, &direct).await?;
            let (is_old, is_new) = (old == (0, 0), new == (0, 0) && extra_keys == 0);
            ensure!(
                is_old != is_new,
                "node {node} holds a mix of two states: {old:?} lost and wrong of the old, {new:?} of \
                 the new, and {extra_keys} extra keys"
            );
            found.push(if is_old { State::Old } else { State::New });
        }
        ensure!(found.iter().all(|state| *state == found[0]), "the nodes hold {found:?}");
        Ok(found[0])
    }

    async fn restore(&self, node: usize, backup: &[u8]) -> anyhow::Result<Response> {
        let http = self.cluster.http(node)?.with_timeout(TRANSFER_MAX);
        http.call("POST", SNAPSHOT, &[], backup).await
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Old,
    New,
}

/// Downloads a backup from a node.
pub(super) async fn save(cluster: &Cluster, node: usize) -> anyhow::Result<Vec<u8>> {
    let response = cluster.http(node)?.with_timeout(TRANSFER_MAX).download(SNAPSHOT).await?;
    let bytes = response.check(&[200], "a backup")?.body;
    ensure!(
        bytes.starts_with(&[0x1f, 0x8b]),
        "a backup is not a gzip file: {:.300}",
        String::from_utf8_lossy(&bytes)
    );
    Ok(bytes)
}

/// Makes a backup with a modified state and matching checksums.
pub(super) async fn forge(cluster: &Cluster) -> anyhow::Result<Vec<u8>> {
    let directory = tempfile::tempdir()?;
    let backup = save(cluster, 0).await?;
    let archive = Archive::open(&directory.path().join("forged"), &backup).await?;
    archive.forged(&mut Seed::new(1, 1)).await
}

/// The number and the bytes of the records in a node's backup, without the watch history.
pub(super) async fn records(cluster: &Cluster, node: usize) -> anyhow::Result<(u64, Vec<u8>)> {
    let directory = tempfile::tempdir()?;
    let unpacked = directory.path().join("unpacked");
    Archive::open(&unpacked, &save(cluster, node).await?).await?;
    let file = std::fs::read(unpacked.join("state.bin"))?;
    // Skip the 16-byte file header. Each frame is `length u32 | checksum u32 | kind u8 | body`, as
    // in the store's `snapshot::frame`.
    let mut frames = file.get(16..).context("truncated snapshot")?;
    let (mut count, mut bytes) = (0, Vec::new());
    while let Some((header, rest)) = frames.split_first_chunk::<9>() {
        let length = u32::from_le_bytes(header[..4].try_into()?).try_into()?;
        let (body, rest) = rest.split_at_checked(length).context("truncated frame")?;
        frames = rest;
        if header[8] != CHUNK_FRAME {
            continue;
        }
        for record in SnapshotChunk::decode(body)?.records {
            if !record.key.starts_with(HISTORY_PREFIX) {
                count += 1;
                record.encode(&mut bytes)?;
            }
        }
    }
    Ok((count, bytes))
}

/// The epoch that one node reports.
pub(crate) async fn epoch(cluster: &Cluster, node: usize) -> anyhow::Result<u64> {
    let response = cluster.http(node)?.get("sys/storage/raft/configuration").await?;
    response.field("/data/config/epoch")?.as_u64().context("the epoch is not a number")
}

/// Waits for a leader, and until every node has caught up.
async fn wait_serving(cluster: &Cluster, client: &Client) -> anyhow::Result<()> {
    cluster.leader(client).await?;
    cluster.catch_up_all(client).await
}

/// Checks that a join token from before the restore is rejected.
async fn check_join_token_rejected(
    cluster: &Cluster,
    client: &Client,
    token: &str,
) -> anyhow::Result<()> {
    let mut newcomer = Newcomer::start(cluster, client).await?;
    let refused = newcomer.join(token).await?.check(&[403], "a token of an older epoch")?;
    ensure!(refused.text().contains("join token"), "a token of an older epoch: {refused}");
    newcomer.process.kill()?;
    Ok(())
}

const SNAPSHOT: &str = "sys/storage/raft/snapshot";
const TRANSFER_MAX: Duration = Duration::from_secs(120);
const KILLS_CI: u64 = 3;
const KILLS_ALL: u64 = 30;
const KEYS: u64 = 128;
const VALUE_BYTES: usize = 16 << 10;
/// Enough for a restore of three log entries.
const VALUE_BYTES_SHORT: usize = 4 << 10;
const WRITERS: usize = 4;
/// Ranges from before the first log entry of a restore to after its last.
const KILL_AFTER_MS_MAX: u64 = 500;
const CHUNK_FRAME: u8 = 2;
const HISTORY_PREFIX: &[u8] = &[0x08];
