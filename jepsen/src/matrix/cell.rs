//! One workload under one nemesis, from starting the cluster to the verdict.

use std::collections::BTreeSet;
use std::fmt;
use std::path::Path;
use std::time::Duration;

use anyhow::Context;
use clap::{Args, value_parser};
use serde::{Deserialize, Serialize};

use super::history::{self, Event, FAULT_EFFECT, FAULT_START, History, Kind, operations};
use super::nemesis::{Injector, Nemesis};
use super::testbed::{RECOVERY_MAX, Testbed, poll};
use super::workload::{Driver, Repair, Workload};
use super::{check, name, report};
use crate::seed::Seed;
use crate::{cluster, members, time};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Cell {
    pub(super) workload: Workload,
    pub(super) nemesis: Nemesis,
    pub(super) nodes: usize,
    pub(super) load: Load,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Args, Serialize, Deserialize)]
pub(super) struct Load {
    /// How long a cell injects faults, at most 1800; the last fault is always completed
    #[arg(long, default_value_t = 60, value_parser = value_parser!(u64).range(1..=1800))]
    pub(super) seconds: u64,
    /// The most operations per second, over all clients of a cell
    #[arg(long, default_value_t = 60, value_parser = value_parser!(u64).range(10..=10_000))]
    pub(super) rate: u64,
    /// The seed for choosing operations and nodes; timing still varies between runs
    #[arg(long, default_value_t = 1)]
    pub(super) seed: u64,
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Verdict {
    Pass,
    /// The history is valid, but proves nothing.
    Void(String),
    /// The history is invalid, or the run could not be completed.
    Fail(String),
}

/// The content of a cell's `result.json`.
#[derive(Serialize, Deserialize)]
pub(super) struct Summary {
    pub(super) cell: Cell,
    /// The [`digest`] of the server.
    pub(super) build: String,
    pub(super) verdict: Verdict,
    pub(super) ok: usize,
    pub(super) fail: usize,
    pub(super) info: usize,
    pub(super) faults: usize,
    pub(super) effects: usize,
    /// Whether the old release lacked the workload. The cluster was then upgraded first, and the
    /// history covers only a rolling restart.
    #[serde(default)]
    pub(super) is_restart_only: bool,
}

impl Cell {
    pub(super) fn name(self) -> String {
        format!("{}_{}_{}", name(&self.workload), name(&self.nemesis), self.nodes)
    }

    /// Runs the cell, and writes its history, logs, report and summary to `directory`.
    pub(super) async fn run(self, old: Option<&Path>, directory: &Path) -> anyhow::Result<Summary> {
        reset(directory).with_context(|| format!("cannot create {}", directory.display()))?;
        let (current, history) = (cluster::conclaved(), History::new());
        let build = digest(&current)?;
        let program = old.filter(|_| self.nemesis == Nemesis::Upgrade).unwrap_or(&current);
        let completed = Box::pin(self.record(program, &history, directory)).await;
        let (path, events) = (directory.join("history.jsonl"), history.since(0));
        history::write(&path, &events)?;
        let errors = [completed, check::history(self.workload, &path)];
        let errors: Vec<_> =
            errors.into_iter().filter_map(|r| Some(format!("{:#}", r.err()?))).collect();
        let verdict = if errors.is_empty() {
            check::void_reason(self.workload, &events).map_or(Verdict::Pass, Verdict::Void)
        } else {
            Verdict::Fail(errors.join("; "))
        };
        let summary = Summary::new(self, build, verdict, &events);
        std::fs::write(directory.join("index.html"), report::cell(&summary, &events)?)?;
        summary.write(directory)?;
        Ok(summary)
    }

    async fn record(self, program: &Path, history: &History, logs: &Path) -> anyhow::Result<()> {
        let mut testbed = Testbed::start(program, self.nodes).await?;
        let result = Box::pin(self.exercise(&mut testbed, history)).await;
        testbed.copy_logs(logs)?;
        result.and(testbed.cluster.stop().await)
    }

    async fn exercise(self, testbed: &mut Testbed, history: &History) -> anyhow::Result<()> {
        let (nodes, admin) = (testbed.nodes.clone(), testbed.admin.clone());
        let Load { rate, seed, .. } = self.load;
        let random = Seed::new(seed, self.workload as u64);
        let is_restart_only = self.nemesis == Nemesis::Upgrade
            && !self.workload.runs_at_feature_level_0()
            && !testbed.reports_feature_level().await?;
        // Installing the nemesis restarts the nodes.
        for node in 0..self.nodes {
            if let Some(patch) = self.workload.configuration(node) {
                testbed.cluster.node(node).configure(&patch)?;
            }
        }
        let mut injector = Injector::install(self.nemesis, testbed, random).await?;
        if is_restart_only {
            injector.upgrade_all().await?;
            history.record(Event { f: UPGRADED_FIRST.to_owned(), ..Event::default() });
        }
        let driver = Driver { nodes, history, rate, seed };
        if self.workload == Workload::Repair {
            let duration = Duration::from_secs(self.load.seconds);
            Box::pin(Repair::run(driver, &mut injector, duration)).await?;
        } else {
            let faults = Box::pin(self.inject_faults(&mut injector, history));
            Box::pin(self.workload.run(driver, faults)).await?;
        }
        members::wait_equal(&admin, self.nodes + usize::from(self.nemesis.is_regional())).await
    }

    /// Alternates between healthy periods and faults. On a slow machine, it takes longer rather
    /// than testing less.
    async fn inject_faults(
        self,
        injector: &mut Injector<'_>,
        history: &History,
    ) -> anyhow::Result<()> {
        let (start, duration) = (time::now(), Duration::from_secs(self.load.seconds));
        // An upgrade is spread over the run, so that most of the history has mixed versions.
        let (rounds_min, interval) = match self.nemesis {
            Nemesis::Upgrade => (self.nodes, duration / u32::try_from(self.nodes + 1)?),
            // Successive rounds target different nodes.
            _ => (3, Duration::ZERO),
        };
        for round in 0.. {
            let due = interval * u32::try_from(round + 1)?;
            self.healthy_period(history, due.saturating_sub(start.elapsed())).await?;
            if round >= rounds_min && start.elapsed() >= duration {
                break;
            }
            Box::pin(injector.round(round, history)).await?;
        }
        // If an operation never succeeds, the verdict reports it.
        let covered = async || {
            check::missing_operation(self.workload, &history.since(0)).is_none().then_some(())
        };
        let _ = poll(RECOVERY_MAX, "every operation", covered).await;
        Ok(())
    }

    /// Lasts until the writer and the reader of every node have completed an operation.
    async fn healthy_period(self, history: &History, duration: Duration) -> anyhow::Result<()> {
        let start = history.now();
        time::sleep(duration.max(HEALTHY_MIN)).await;
        let all_served = async || {
            let events = history.since(start);
            let served =
                events.iter().filter(|event| event.kind == Kind::Ok && event.key.is_some());
            let clients: BTreeSet<_> = served.map(|event| event.process).collect();
            (clients.len() == 2 * self.nodes).then_some(())
        };
        poll(RECOVERY_MAX, "every client to be served", all_served).await
    }
}

impl Verdict {
    pub(super) fn label(&self) -> &'static str {
        match self {
            Self::Pass => "pass",
            Self::Void(_) => "void",
            Self::Fail(_) => "FAIL",
        }
    }
}

impl Summary {
    pub(super) fn new(cell: Cell, build: String, verdict: Verdict, events: &[Event]) -> Self {
        let [ok, fail, info] = [Kind::Ok, Kind::Fail, Kind::Info]
            .map(|kind| operations(events).filter(|(_, end)| end.kind == kind).count());
        let [faults, effects] =
            [FAULT_START, FAULT_EFFECT].map(|f| events.iter().filter(|event| event.f == f).count());
        let is_restart_only = events.iter().any(|event| event.f == UPGRADED_FIRST);
        Self { cell, build, verdict, ok, fail, info, faults, effects, is_restart_only }
    }

    pub(super) fn read(directory: &Path) -> Option<Self> {
        serde_json::from_slice(&std::fs::read(directory.join(SUMMARY_FILE)).ok()?).ok()
    }

    pub(super) fn write(&self, directory: &Path) -> anyhow::Result<()> {
        Ok(std::fs::write(directory.join(SUMMARY_FILE), serde_json::to_vec_pretty(self)?)?)
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { verdict, ok, fail, info, faults, effects, .. } = self;
        write!(f, "{} ({ok} ok, {fail} fail, {info} info; ", verdict.label())?;
        write!(f, "{effects} of {faults} faults had an effect")?;
        f.write_str(if self.is_restart_only { "; rolling restart only)" } else { ")" })?;
        match verdict {
            Verdict::Pass => Ok(()),
            Verdict::Void(reason) | Verdict::Fail(reason) => write!(f, ": {reason}"),
        }
    }
}

/// The start of a program's SHA-256 hash.
pub(super) fn digest(program: &Path) -> anyhow::Result<String> {
    let bytes =
        std::fs::read(program).with_context(|| format!("cannot read {}", program.display()))?;
    Ok(hex::encode(&ring::digest::digest(&ring::digest::SHA256, &bytes).as_ref()[..6]))
}

/// Empties a cell's directory. A failed run is moved aside, because it may not be reproducible.
fn reset(directory: &Path) -> std::io::Result<()> {
    match Summary::read(directory).map(|last| last.verdict) {
        Some(Verdict::Fail(_)) => {
            std::fs::rename(
                directory,
                directory.with_extension(format!("failed-{}", time::unix_seconds())),
            )?;
        }
        Some(_) => std::fs::remove_dir_all(directory)?,
        None => {}
    }
    std::fs::create_dir_all(directory)
}

const HEALTHY_MIN: Duration = Duration::from_secs(2);
const UPGRADED_FIRST: &str = "upgraded-first";
const SUMMARY_FILE: &str = "result.json";
