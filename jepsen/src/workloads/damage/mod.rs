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
use futures::future::try_join_all;
use rustix::process::Signal;
use serde_json::json;

use super::Effort;
use super::model::Model;
use crate::cluster::Cluster;
use crate::members::{wait_equal_kept, wait_rejoined, wait_voters};
use crate::report::{self, Report, Row};
use crate::seed::Seed;
use crate::{files, time};
use fault::{Fault, Target};

type Rows = BTreeMap<(Target, Fault), Row>;

/// Applies every fault to every kind of file, one node at a time, on two clusters in parallel.
/// Writes the results to `damage.md`.
pub(crate) async fn run(effort: Effort) -> anyhow::Result<Report> {
    let count = effort.count_or(DAMAGES_SHORT, DAMAGES_CI, DAMAGES_ALL);
    let share = count / CLUSTERS;
    let work = (0..CLUSTERS).map(|number| damage_cluster(effort.seed, number, share));
    let mut rows = Rows::new();
    for part in try_join_all(work).await? {
        for (what, row) in part {
            let sum = rows.entry(what).or_default();
            sum.runs += row.runs;
            sum.wrong += row.wrong;
            sum.healed += row.healed;
            sum.refused += row.refused;
        }
    }
    let named: Vec<(String, Row)> = rows
        .into_iter()
        .map(|((target, fault), row)| (format!("{} × {}", target.name(), fault.name()), row))
        .collect();
    let table = report::table("file × fault", named.iter().map(|(name, row)| (name, row)));
    println!("{table}");
    std::fs::write(report::folder()?.join("damage.md"), table)?;
    let report = summary(effort.seed, &named);
    let wrong: u64 = report.rows.iter().map(|(_, row)| row.wrong).sum();
    ensure!(wrong == 0, "{wrong} corruptions were mishandled; see above");
    Ok(report)
}

fn summary(seed: u64, rows: &[(String, Row)]) -> Report {
    let sum = rows.iter().fold(Row::default(), |sum, (_, row)| Row {
        runs: sum.runs + row.runs,
        wrong: sum.wrong + row.wrong,
        healed: sum.healed + row.healed,
        refused: sum.refused + row.refused,
        ..sum
    });
    let Row { runs, healed, refused, .. } = sum;
    let figures = format!(
        "{runs} corruptions (seed {seed}): 0 lost, 0 wrong, {healed} self-healed, {refused} \
         refused and repaired as the message advised"
    );
    Report::from(figures).with_row("damage to one node's files", sum)
}

/// Runs `count` corruptions on a new cluster.
async fn damage_cluster(seed: u64, number: u64, count: u64) -> anyhow::Result<Rows> {
    let mut damaged = Damaged::start(Seed::new(seed, number)).await?;
    let combinations: Vec<(Target, Fault)> = Target::ALL
        .into_iter()
        .flat_map(|target| Fault::ALL.map(|fault| (target, fault)))
        .collect();
    let mut rows = Rows::new();
    for run in 0..count {
        // Together, the clusters cycle through all combinations.
        let turn = usize::try_from(run * CLUSTERS + number)? % combinations.len();
        let (target, fault) = combinations[turn];
        let done = damaged.damage(target, fault).await;
        let row = rows.entry((target, fault)).or_default();
        row.runs += 1;
        match done {
            Ok(true) => row.healed += 1,
            Ok(false) => row.refused += 1,
            Err(error) => {
                println!("   damage {run} of cluster {number}, seed {seed}: {error:#}");
                println!("{}", damaged.look().await);
                row.wrong += 1;
                damaged.wipe().await.context("after an unrepaired corruption")?;
            }
        }
    }
    wait_equal_kept(&mut damaged.cluster, &damaged.client, 3).await?;
    damaged.model.check(&damaged.cluster, &[0, 1, 2]).await?;
    damaged.cluster.stop().await?;
    Ok(rows)
}

/// A cluster whose nodes are corrupted.
struct Damaged {
    cluster: Cluster,
    client: Client,
    model: Model,
    seed: Seed,
    /// The node that was corrupted last.
    place: usize,
    /// Whether each node has an older copy of its data.
    copied: [bool; 3],
}

/// What a node does when it starts on corrupted files. A refusal carries its log.
enum Verdict {
    Serves,
    Refuses(String),
}

impl Damaged {
    async fn start(seed: Seed) -> anyhow::Result<Self> {
        let mut cluster = Cluster::start(&["--nodes", "3", "--seal", "static"]).await?;
        let client = cluster.client().await?;
        cluster
            .reconfigure(&client, |config| {
                config["storage"]["raft"]["snapshot_entries"] = json!(SNAPSHOT_ENTRIES);
                config["storage"]["raft"]["trailing_logs"] = json!(TRAILING);
                if config["storage"]["raft"]["node_id"] == "node-3" {
                    config["storage"]["raft"]["state_engine"] = json!("sled");
                }
            })
            .await?;
        let mut model = Model::new(VALUE_BYTES);
        model.write(&client, 0..KEYS).await?;
        Ok(Self { cluster, client, model, seed, place: 0, copied: [false; 3] })
    }

    /// Corrupts a random node and repairs it. Returns whether it recovered without an operator.
    async fn damage(&mut self, target: Target, fault: Fault) -> anyhow::Result<bool> {
        let place = self.seed.below(3);
        self.place = place;
        if fault == Fault::OldCopy && !self.copied[place] {
            self.stop(place).await?;
            self.take_copy(place)?;
            self.cluster.restart(place)?;
            self.cluster.wait_caught_up(&self.client, place, 1).await?;
        }
        self.write(None).await?;
        wait_snapshot(&self.cluster, place).await?;
        let old = self.cluster.status(&self.client, &self.cluster.ready.nodes[place]).await;
        let old = old.map_or(0, |status| status.node_id);
        self.stop(place).await?;
        let (data, older) = (self.cluster.ready.nodes[place].data(), self.copy_of(place));
        let aside = self.cluster.directory.path().join("before");
        files::replace_folder(&aside, &data)?;
        let what = fault.befall(target, &data, &older, &mut self.seed)?;
        std::fs::rename(&aside, older.with_extension("next"))?;
        let healed = self.repair(place, old, &what).await.with_context(|| {
            format!("node {place}: {what}; its log:\n     {}", tail(&self.cluster.words(place)))
        })?;
        // The copy from before this corruption becomes the older copy.
        if older.exists() {
            std::fs::remove_dir_all(&older)?;
        }
        std::fs::rename(older.with_extension("next"), &older)?;
        self.copied[place] = true;
        Ok(healed)
    }

    /// Starts the node after the corruption `what`, and follows its advice until it has recovered.
    async fn repair(&mut self, place: usize, old: u64, what: &str) -> anyhow::Result<bool> {
        self.write(Some(place)).await?;
        let mut healed = true;
        for _ in 0..STARTS_MAX {
            self.cluster.restart(place)?;
            match self.verdict(place).await? {
                // Read from the node itself, before its peers can repair anything.
                Verdict::Serves if self.is_right(place).await? => {
                    wait_equal_kept(&mut self.cluster, &self.client, 3).await?;
                    return Ok(healed);
                }
                // It detected the corruption while serving and exited, so it is restarted.
                Verdict::Serves => {}
                Verdict::Refuses(words) if words.contains("conclaved rejoin") => {
                    ensure!(
                        names_damage(&words, what),
                        "the message names no file: {}",
                        tail(&words)
                    );
                    self.set_aside(place, old).await?;
                    healed = false;
                }
                Verdict::Refuses(_) => {}
            }
        }
        anyhow::bail!("it does not recover and names no remedy")
    }

    /// Reads all data from one node. Returns `false` if the node exits meanwhile. Wrong data and a
    /// timeout are errors.
    async fn is_right(&mut self, place: usize) -> anyhow::Result<bool> {
        let client = self.cluster.client_of(&self.cluster.ready.nodes[place].clone()).await?;
        let begun = time::now();
        loop {
            if self.cluster.exited(place).is_some() {
                return Ok(false);
            }
            self.cluster.start_ended(Some(place))?;
            match self.model.compare(&client).await {
                Ok((0, 0)) => return Ok(true),
                Ok((lost, wrong)) => anyhow::bail!("{lost} lost, {wrong} wrong"),
                Err(error) if begun.elapsed() > VERDICT_MAX => return Err(error),
                Err(_) => time::pause(POLL).await,
            }
        }
    }

    async fn verdict(&mut self, place: usize) -> anyhow::Result<Verdict> {
        let node = self.cluster.ready.nodes[place].clone();
        let index = self.cluster.committed(&self.client).await;
        let begun = time::now();
        while begun.elapsed() < VERDICT_MAX {
            if self.cluster.exited(place).is_some() {
                return Ok(Verdict::Refuses(self.cluster.words(place)));
            }
            self.cluster.start_ended(Some(place))?;
            match self.cluster.status(&self.client, &node).await {
                Some(s) if !s.sealed && s.leader_id != 0 && s.applied_index >= index => {
                    return Ok(Verdict::Serves);
                }
                _ => {}
            }
            let words = self.cluster.words(place);
            if words.contains("conclaved rejoin") {
                return Ok(Verdict::Refuses(words));
            }
            time::pause(POLL).await;
        }
        anyhow::bail!("it neither serves nor logs a reason")
    }

    /// Runs `conclaved rejoin`, waits for the node's new ID, and kills it for the next start.
    async fn set_aside(&mut self, place: usize, old: u64) -> anyhow::Result<()> {
        self.cluster.rejoin(place).await?;
        wait_rejoined(&mut self.cluster, &self.client, place, old).await?;
        wait_voters(&self.client, &["node-1", "node-2", "node-3"]).await?;
        self.cluster.end(place).await
    }

    /// Erases a node that could not be repaired, so that the run can continue.
    async fn wipe(&mut self) -> anyhow::Result<()> {
        let place = self.place;
        self.cluster.end(place).await?;
        std::fs::remove_dir_all(self.cluster.ready.nodes[place].data())?;
        self.cluster.restart(place)?;
        wait_rejoined(&mut self.cluster, &self.client, place, 0).await?;
        let folder = self.cluster.directory.path();
        for leftover in [folder.join("before"), self.copy_of(place).with_extension("next")] {
            if leftover.exists() {
                std::fs::remove_dir_all(leftover)?;
            }
        }
        wait_voters(&self.client, &["node-1", "node-2", "node-3"]).await
    }

    /// The status and log of every node, for diagnosing a failure.
    async fn look(&mut self) -> String {
        let mut lines = Vec::new();
        for place in 0..3 {
            let node = self.cluster.ready.nodes[place].clone();
            let status = self.cluster.status(&self.client, &node).await;
            let exited = self.cluster.exited(place);
            let words = tail(&self.cluster.words(place));
            lines.push(format!("     node {place}: {status:?}, ended: {exited:?}\n     {words}"));
        }
        lines.push(format!("     members: {:?}", self.client.operator().members().await));
        lines.join("\n")
    }

    /// Stops a node with `SIGTERM` or `SIGKILL`, chosen at random.
    async fn stop(&mut self, place: usize) -> anyhow::Result<()> {
        if self.seed.below(2) == 0 || self.cluster.exited(place).is_some() {
            return self.cluster.end(place).await;
        }
        self.cluster.signal(place, Signal::TERM)?;
        self.cluster.wait_ended(place).await
    }

    /// Writes some keys. Retries, because a second node may have crashed and broken the quorum.
    async fn write(&mut self, stopped: Option<usize>) -> anyhow::Result<()> {
        let first = self.seed.next() % (KEYS - WRITES_EACH);
        let mut tries = 0;
        loop {
            self.cluster.start_ended(stopped)?;
            tries += 1;
            match self.model.write(&self.client, first..first + WRITES_EACH).await {
                Err(_) if tries < WRITE_TRIES_MAX => time::pause(WRITE_PAUSE).await,
                ended => return ended,
            }
        }
    }

    fn copy_of(&self, place: usize) -> std::path::PathBuf {
        self.cluster.directory.path().join(format!("older-{place}"))
    }

    fn take_copy(&mut self, place: usize) -> anyhow::Result<()> {
        let copy = self.copy_of(place);
        files::replace_folder(&copy, &self.cluster.ready.nodes[place].data())?;
        self.copied[place] = true;
        Ok(())
    }
}

/// Waits for the node's first snapshot, which is built in the background.
async fn wait_snapshot(cluster: &Cluster, place: usize) -> anyhow::Result<()> {
    let folder = cluster.ready.nodes[place].data().join("snapshots");
    time::until(VERDICT_MAX, "a snapshot", async || {
        files::below(&folder).is_ok_and(|found| {
            found.iter().any(|file| file.extension().is_some_and(|end| end == "snapshot"))
        })
    })
    .await
}

/// Whether a log line that advises a rejoin also names the directory of the corruption `what`. A
/// rollback has no directory to name.
fn names_damage(words: &str, what: &str) -> bool {
    let mut ways_out = words.lines().filter(|line| line.contains("conclaved rejoin"));
    ways_out.any(|line| {
        let mut folders = FOLDERS.iter().filter(|folder| what.contains(**folder));
        line.contains("was rolled back") || folders.any(|folder| line.contains(folder))
    })
}

/// The last warnings, errors and panics in a log.
fn tail(words: &str) -> String {
    let loud = |line: &&str| {
        ["panicked", "ERROR", "WARN", "conclaved:"].iter().any(|part| line.contains(part))
    };
    let mut lines = Vec::new();
    let mut said = words.lines().peekable();
    while let Some(line) = said.next() {
        if loud(&line) {
            lines.push(line);
        }
        // A panic's message follows the line with its location.
        if line.contains("panicked") {
            lines.extend(said.peek());
        }
    }
    lines[lines.len().saturating_sub(WORDS_LINES)..].join("\n     ")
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
const TRAILING: u64 = 16;
const VERDICT_MAX: Duration = Duration::from_secs(90);
const POLL: Duration = Duration::from_millis(50);
const STARTS_MAX: u32 = 4;
const WORDS_LINES: usize = 12;
/// The subdirectories of a data directory, as error messages name them.
const FOLDERS: [&str; 5] = ["log/", "node/", "tls/", "snapshots/", "state/"];
