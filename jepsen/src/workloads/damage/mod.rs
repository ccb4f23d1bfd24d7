//! Corruption of one node's files must never cause a wrong read or a silent divergence, and must
//! always be repairable.
//!
//! Corruption may be detected late: a node serves correctly, and its scrub stops it while another
//! node is being corrupted. So this test restarts crashed nodes, as a service manager would.

mod fault;

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, ensure};
use conclave_sdk::Client;
use conclave_testkit::Signal;
use futures::future::try_join_all;
use serde_json::json;

use super::Effort;
use super::model::Model;
use crate::cluster::{Cluster, has_applied};
use crate::members::{REJOIN, wait_equal_despite_crashes, wait_rejoined, wait_voters};
use crate::report::{self, FaultCounts, Report};
use crate::seed::Seed;
use crate::{files, time};
use fault::{Fault, Target};

type Results = BTreeMap<(Target, Fault), FaultCounts>;

/// Applies every fault to every kind of file, one node at a time, on two clusters in parallel.
/// Writes the results to `damage.md`.
pub(crate) async fn run(effort: Effort) -> anyhow::Result<Report> {
    let count = effort.count_or(DAMAGES_SHORT, DAMAGES_CI, DAMAGES_ALL);
    let each = count / CLUSTERS;
    let work = (0..CLUSTERS).map(|number| damage_cluster(effort.seed, number, each));
    let mut rows = Results::new();
    for part in try_join_all(work).await? {
        for (what, row) in part {
            rows.entry(what).or_default().add(row);
        }
    }
    let named: Vec<(String, FaultCounts)> = rows
        .into_iter()
        .map(|((target, fault), row)| (format!("{} × {}", target.name(), fault.name()), row))
        .collect();
    let table = report::table("file × fault", named.iter().map(|(name, row)| (name, row)));
    println!("{table}");
    std::fs::write(report::directory()?.join("damage.md"), table)?;
    let report = summarize(effort.seed, &named);
    let wrong: u64 = report.faults.iter().map(|(_, row)| row.wrong).sum();
    ensure!(wrong == 0, "{wrong} corruptions were mishandled; see above");
    Ok(report)
}

fn summarize(seed: u64, rows: &[(String, FaultCounts)]) -> Report {
    let mut sum = FaultCounts::default();
    rows.iter().for_each(|(_, row)| sum.add(*row));
    let FaultCounts { runs, healed, refused, .. } = sum;
    let summary = format!(
        "{runs} corruptions (seed {seed}): 0 lost, 0 wrong, {healed} self-healed, {refused} \
         refused and repaired as the message advised"
    );
    Report::from(summary).with_fault("damage to one node's files", sum)
}

/// Runs `count` corruptions on a new cluster.
async fn damage_cluster(seed: u64, number: u64, count: u64) -> anyhow::Result<Results> {
    let mut scenario = Scenario::start(Seed::new(seed, number)).await?;
    let combinations: Vec<(Target, Fault)> = Target::ALL
        .into_iter()
        .flat_map(|target| Fault::ALL.map(|fault| (target, fault)))
        .collect();
    let mut rows = Results::new();
    for run in 0..count {
        // Together, the clusters cycle through all combinations.
        let number_in_cycle = usize::try_from(run * CLUSTERS + number)? % combinations.len();
        let (target, fault) = combinations[number_in_cycle];
        let done = scenario.damage(target, fault).await;
        let row = rows.entry((target, fault)).or_default();
        row.runs += 1;
        match done {
            Ok(true) => row.healed += 1,
            Ok(false) => row.refused += 1,
            Err(error) => {
                println!("   damage {run} of cluster {number}, seed {seed}: {error:#}");
                println!("{}", scenario.diagnostics().await);
                row.wrong += 1;
                scenario.wipe().await.context("after an unrepaired corruption")?;
            }
        }
    }
    wait_equal_despite_crashes(&mut scenario.cluster, &scenario.client, 3).await?;
    scenario.model.check(&scenario.cluster, &[0, 1, 2]).await?;
    scenario.cluster.stop().await?;
    Ok(rows)
}

/// A cluster whose nodes are corrupted.
struct Scenario {
    cluster: Cluster,
    client: Client,
    model: Model,
    seed: Seed,
    /// The node that was corrupted last.
    node: usize,
    /// Whether each node has an older copy of its data.
    copied: [bool; 3],
}

/// What a node does when it starts on corrupted files. A refusal carries its log.
enum Verdict {
    Serves,
    Refuses(String),
}

impl Scenario {
    async fn start(seed: Seed) -> anyhow::Result<Self> {
        let mut cluster = Cluster::start_stable(&["--nodes", "3", "--seal", "static"]).await?;
        let client = cluster.client().await?;
        cluster.node(2).configure(&json!({"storage": {"raft": {"state_engine": "sled"}}}))?;
        let raft = json!({"snapshot_entries": SNAPSHOT_ENTRIES, "trailing_logs": TRAILING_LOGS});
        cluster.reconfigure(&client, &json!({"storage": {"raft": raft}})).await?;
        let mut model = Model::new(VALUE_BYTES);
        model.write(&client, 0..KEYS).await?;
        Ok(Self { cluster, client, model, seed, node: 0, copied: [false; 3] })
    }

    /// Corrupts a random node and repairs it. Returns whether it recovered without an operator.
    async fn damage(&mut self, target: Target, fault: Fault) -> anyhow::Result<bool> {
        let node = self.seed.below(3);
        self.node = node;
        if fault == Fault::OldCopy && !self.copied[node] {
            self.stop(node).await?;
            self.take_copy(node)?;
            self.cluster.restart(node)?;
            self.cluster.wait_applied(&self.client, node, 1).await?;
        }
        self.write(None).await?;
        wait_snapshot(&self.cluster, node).await?;
        let old = self.cluster.status(&self.client, node).await;
        let old = old.map_or(0, |status| status.node_id);
        self.stop(node).await?;
        let (data, older) = (self.cluster.data_directory(node), self.copy_of(node));
        let before = self.cluster.directory().join("before");
        files::replace_directory(&before, &data)?;
        self.cluster.expect_corruption(node);
        let what = fault.apply(target, &data, &older, &mut self.seed)?;
        std::fs::rename(&before, older.with_extension("next"))?;
        let healed = self.repair(node, old, &what).await.with_context(|| {
            format!("node {node}: {what}; its log:\n     {}", tail(&self.cluster.log(node)))
        })?;
        // The copy from before this corruption becomes the older copy.
        if older.exists() {
            std::fs::remove_dir_all(&older)?;
        }
        std::fs::rename(older.with_extension("next"), &older)?;
        self.copied[node] = true;
        Ok(healed)
    }

    /// Starts the node after the corruption `what`, and follows its advice until it has recovered.
    async fn repair(&mut self, node: usize, old: u64, what: &str) -> anyhow::Result<bool> {
        self.write(Some(node)).await?;
        let mut healed = true;
        for _ in 0..STARTS_MAX {
            self.cluster.restart(node)?;
            match self.verdict(node).await? {
                // Read from the node itself, before its peers can repair anything.
                Verdict::Serves if self.has_all_data(node).await? => {
                    wait_equal_despite_crashes(&mut self.cluster, &self.client, 3).await?;
                    return Ok(healed);
                }
                // It detected the corruption while serving and exited, so it is restarted.
                Verdict::Serves => {}
                Verdict::Refuses(log) if log.contains(REJOIN) => {
                    ensure!(names_damage(&log, what), "the message names no file: {}", tail(&log));
                    self.rejoin(node, old).await?;
                    healed = false;
                }
                Verdict::Refuses(_) => {}
            }
        }
        anyhow::bail!("it does not recover and names no remedy")
    }

    /// Reads all data from one node. Returns `false` if the node exits meanwhile. Wrong data and a
    /// timeout are errors.
    async fn has_all_data(&mut self, node: usize) -> anyhow::Result<bool> {
        let client = self.cluster.client_of(node).await?;
        let start = time::now();
        loop {
            if self.cluster.exit_status(node).is_some() {
                return Ok(false);
            }
            self.cluster.restart_crashed(Some(node))?;
            match self.model.compare(&client).await {
                Ok((0, 0)) => return Ok(true),
                Ok((lost, wrong)) => anyhow::bail!("{lost} lost, {wrong} wrong"),
                Err(error) if start.elapsed() > VERDICT_MAX => return Err(error),
                Err(_) => time::sleep(POLL).await,
            }
        }
    }

    async fn verdict(&mut self, node: usize) -> anyhow::Result<Verdict> {
        let index = self.cluster.committed(&self.client).await;
        let start = time::now();
        while start.elapsed() < VERDICT_MAX {
            if self.cluster.exit_status(node).is_some() {
                return Ok(Verdict::Refuses(self.cluster.log(node)));
            }
            self.cluster.restart_crashed(Some(node))?;
            let status = self.cluster.status(&self.client, node).await;
            if status.is_some_and(|status| has_applied(&status, index)) {
                return Ok(Verdict::Serves);
            }
            let log = self.cluster.log(node);
            if log.contains(REJOIN) {
                return Ok(Verdict::Refuses(log));
            }
            time::sleep(POLL).await;
        }
        anyhow::bail!("it neither serves nor logs a reason")
    }

    /// Runs `conclaved rejoin`, waits for the node's new ID, and kills it for the next start.
    async fn rejoin(&mut self, node: usize, old: u64) -> anyhow::Result<()> {
        self.cluster.rejoin(node).await?;
        wait_rejoined(&mut self.cluster, &self.client, node, old).await?;
        wait_voters(&self.client, &["node-1", "node-2", "node-3"]).await?;
        self.cluster.kill(node).await
    }

    /// Erases a node that could not be repaired, so that the run can continue.
    async fn wipe(&mut self) -> anyhow::Result<()> {
        let node = self.node;
        self.cluster.kill(node).await?;
        std::fs::remove_dir_all(self.cluster.data_directory(node))?;
        self.cluster.restart(node)?;
        wait_rejoined(&mut self.cluster, &self.client, node, 0).await?;
        let directory = self.cluster.directory();
        for leftover in [directory.join("before"), self.copy_of(node).with_extension("next")] {
            if leftover.exists() {
                std::fs::remove_dir_all(leftover)?;
            }
        }
        wait_voters(&self.client, &["node-1", "node-2", "node-3"]).await
    }

    /// The status and log of every node, for diagnosing a failure.
    async fn diagnostics(&mut self) -> String {
        let mut lines = Vec::new();
        for node in 0..3 {
            let status = self.cluster.status(&self.client, node).await;
            let exited = self.cluster.exit_status(node);
            let log = tail(&self.cluster.log(node));
            lines.push(format!("     node {node}: {status:?}, exited: {exited:?}\n     {log}"));
        }
        lines.push(format!("     members: {:?}", self.client.operator().members().await));
        lines.join("\n")
    }

    /// Stops a node with `SIGTERM` or `SIGKILL`, chosen at random.
    async fn stop(&mut self, node: usize) -> anyhow::Result<()> {
        if self.seed.below(2) == 0 || self.cluster.exit_status(node).is_some() {
            return self.cluster.kill(node).await;
        }
        self.cluster.signal(node, Signal::TERM)?;
        self.cluster.wait_for_exit(node).await
    }

    /// Writes some keys. Retries, because a second node may have crashed and broken the quorum.
    async fn write(&mut self, stopped: Option<usize>) -> anyhow::Result<()> {
        let first = self.seed.next() % (KEYS - WRITES_EACH);
        let mut tries = 0;
        loop {
            self.cluster.restart_crashed(stopped)?;
            tries += 1;
            match self.model.write(&self.client, first..first + WRITES_EACH).await {
                Err(_) if tries < WRITE_TRIES_MAX => time::sleep(WRITE_PAUSE).await,
                result => return result,
            }
        }
    }

    fn copy_of(&self, node: usize) -> std::path::PathBuf {
        self.cluster.directory().join(format!("older-{node}"))
    }

    fn take_copy(&mut self, node: usize) -> anyhow::Result<()> {
        let copy = self.copy_of(node);
        files::replace_directory(&copy, &self.cluster.data_directory(node))?;
        self.copied[node] = true;
        Ok(())
    }
}

/// Waits for the node's first snapshot, which is built in the background.
async fn wait_snapshot(cluster: &Cluster, node: usize) -> anyhow::Result<()> {
    let directory = cluster.data_directory(node).join("snapshots");
    time::wait_until(VERDICT_MAX, "a snapshot", async || {
        files::list(&directory).is_ok_and(|found| {
            found.iter().any(|file| file.extension().is_some_and(|end| end == "snapshot"))
        })
    })
    .await
}

/// Whether a log line that advises a rejoin also names the directory of the corruption `what`. A
/// rollback has no directory to name.
fn names_damage(log: &str, what: &str) -> bool {
    let mut advice = log.lines().filter(|line| line.contains(REJOIN));
    advice.any(|line| {
        let mut directories = DIRECTORIES.iter().filter(|directory| what.contains(**directory));
        line.contains("was rolled back") || directories.any(|directory| line.contains(directory))
    })
}

/// The last warnings, errors and panics in a log.
fn tail(log: &str) -> String {
    let is_notable = |line: &&str| {
        ["panicked", "ERROR", "WARN", "conclaved:"].iter().any(|part| line.contains(part))
    };
    let mut lines = Vec::new();
    let mut all = log.lines().peekable();
    while let Some(line) = all.next() {
        if is_notable(&line) {
            lines.push(line);
        }
        // A panic's message follows the line with its location.
        if line.contains("panicked") {
            lines.extend(all.peek());
        }
    }
    lines[lines.len().saturating_sub(TAIL_LINES)..].join("\n     ")
}

const DAMAGES_SHORT: u64 = 4;
const DAMAGES_CI: u64 = 30;
const DAMAGES_ALL: u64 = 400;
const CLUSTERS: u64 = 2;
/// About 2.5 MiB of state.
const KEYS: u64 = 160;
const VALUE_BYTES: usize = 16 << 10;
const WRITES_EACH: u64 = 12;
const WRITE_TRIES_MAX: u32 = 3;
const WRITE_PAUSE: Duration = Duration::from_secs(1);
/// Small enough that snapshots and purges happen all the time.
const SNAPSHOT_ENTRIES: u64 = 48;
const TRAILING_LOGS: u64 = 16;
const VERDICT_MAX: Duration = Duration::from_secs(90);
const POLL: Duration = Duration::from_millis(50);
const STARTS_MAX: u32 = 4;
const TAIL_LINES: usize = 12;
/// The subdirectories of a data directory, as error messages name them.
const DIRECTORIES: [&str; 5] = ["log/", "node/", "tls/", "snapshots/", "state/"];
