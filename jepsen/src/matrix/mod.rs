//! The fault matrix. Each [`cell`] runs one [`workload`] against a new cluster while one [`nemesis`]
//! injects faults. Every [`client`] records its operations in a [`history`], which is all that
//! [`check`] sees.

mod cell;
mod check;
mod client;
mod history;
mod nemesis;
mod report;
mod testbed;
mod workload;

use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, ensure};
use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Args, Subcommand, ValueEnum};
use futures::{StreamExt, TryStreamExt};

use crate::{cluster, time};
use cell::{Cell, Load, Summary, Verdict};
use nemesis::Nemesis;
use workload::Workload;

/// The commands that record and check histories.
#[derive(Subcommand)]
pub(crate) enum Command {
    /// Run one workload under one nemesis, and check its history
    Run {
        /// What the clients do
        #[arg(long)]
        workload: Workload,
        /// The fault to inject
        #[arg(long)]
        nemesis: Nemesis,
        /// The cluster size
        #[arg(long, default_value = "3", value_parser = cluster_size())]
        nodes: usize,
        #[command(flatten)]
        options: Options,
    },
    /// Run every workload under every nemesis, and print a Markdown table
    Matrix(Matrix),
    /// Check a recorded history
    Check {
        /// The workload that recorded it
        #[arg(long)]
        workload: Workload,
        /// A history.jsonl file
        history: PathBuf,
    },
}

#[derive(Args)]
pub(crate) struct Matrix {
    /// Only these workloads, separated by commas
    #[arg(long, value_delimiter = ',')]
    workload: Vec<Workload>,
    /// Only these nemeses, separated by commas
    #[arg(long, value_delimiter = ',')]
    nemesis: Vec<Nemesis>,
    /// The cluster size [default: 3 and 5 in alternate cells]
    #[arg(long, value_parser = cluster_size())]
    nodes: Option<usize>,
    /// How many cells run at a time
    #[arg(long, default_value = "1")]
    jobs: NonZeroUsize,
    /// Skip the cells that have already passed with the same settings
    #[arg(long)]
    resume: bool,
    #[command(flatten)]
    options: Options,
}

#[derive(Args)]
pub(crate) struct Options {
    #[command(flatten)]
    load: Load,
    /// The released conclaved that the upgrade nemesis starts from
    #[arg(long, value_name = "PATH")]
    old: Option<PathBuf>,
    /// The directory for histories and reports [default: target/jepsen/matrix]
    #[arg(long, value_name = "DIRECTORY")]
    out: Option<PathBuf>,
}

impl Command {
    /// Succeeds only if every cell passes. A void cell does not pass.
    pub(crate) async fn execute(self) -> ExitCode {
        time::disable_thresholds();
        let result = match self {
            Self::Run { workload, nemesis, nodes, options } => {
                run_one(Cell { workload, nemesis, nodes, load: options.load }, &options).await
            }
            Self::Matrix(matrix) => matrix.run().await,
            Self::Check { workload, history } => {
                check::history(workload, &history).map(|()| println!("the history is valid"))
            }
        };
        let Err(error) = result else { return ExitCode::SUCCESS };
        eprintln!("error: {error:#}");
        ExitCode::FAILURE
    }
}

async fn run_one(cell: Cell, options: &Options) -> anyhow::Result<()> {
    let out = options.prepare(&[cell])?;
    let summary = run_on_thread(cell, options.old.clone(), out.clone()).await?;
    println!("report: {}", out.join(cell.name()).join("index.html").display());
    ensure!(summary.verdict == Verdict::Pass, "{} did not pass", cell.name());
    Ok(())
}

impl Matrix {
    async fn run(self) -> anyhow::Result<()> {
        let cells = self.cells();
        let out = self.options.prepare(&cells)?;
        let runs = futures::stream::iter(cells).map(async |cell| match self.kept(cell, &out) {
            Some(summary) => Ok(summary),
            None => run_on_thread(cell, self.options.old.clone(), out.clone()).await,
        });
        let summaries: Vec<_> = runs.buffer_unordered(self.jobs.get()).try_collect().await?;
        let table = report::markdown(&summaries);
        std::fs::write(out.join("matrix.md"), &table)?;
        std::fs::write(out.join("index.html"), report::index(&summaries))?;
        println!("\n{table}\nreport: {}", out.join("index.html").display());
        let failed = summaries.iter().filter(|summary| summary.verdict != Verdict::Pass).count();
        ensure!(failed == 0, "{failed} of the cells did not pass; --resume reruns only those");
        Ok(())
    }

    /// Ordered by nemesis, so that cells of an expensive workload do not all run together.
    fn cells(&self) -> Vec<Cell> {
        let mut cells = Vec::new();
        for nemesis in selected(&self.nemesis) {
            for workload in selected(&self.workload).filter(|it| it.runs_under(nemesis)) {
                let alternating = [3, 5][(nemesis as usize + workload as usize) % 2];
                let nodes = self.nodes.unwrap_or(alternating);
                cells.push(Cell { workload, nemesis, nodes, load: self.options.load });
            }
        }
        cells
    }

    fn kept(&self, cell: Cell, out: &Path) -> Option<Summary> {
        Summary::read(&out.join(cell.name()))
            .filter(|last| self.resume && last.cell == cell && last.verdict == Verdict::Pass)
    }
}

impl Options {
    /// Reports missing programs before any cell starts. Returns the output directory.
    fn prepare(&self, cells: &[Cell]) -> anyhow::Result<PathBuf> {
        let exist = !cells.is_empty() && cells.iter().all(|it| it.workload.runs_under(it.nemesis));
        ensure!(exist, "the repair workload needs --nemesis promotion");
        let current = cell::digest(&cluster::conclaved())?;
        if cells.iter().any(|cell| cell.nemesis == Nemesis::Upgrade) {
            let old = self.old.as_ref().context("the upgrade nemesis needs --old PATH")?;
            ensure!(cell::digest(old)? != current, "--old is the same program as the new server");
        }
        check::porcupine()?;
        if cells.iter().any(|cell| matches!(cell.workload, Workload::Leases | Workload::Repair)) {
            conclave_testkit::program("postgres");
        }
        self.out.clone().map_or_else(|| Ok(crate::report::directory()?.join("matrix")), Ok)
    }
}

/// Each cell has its own thread, so its set-up and checking do not delay other cells' clients.
async fn run_on_thread(cell: Cell, old: Option<PathBuf>, out: PathBuf) -> anyhow::Result<Summary> {
    let runtime = tokio::runtime::Handle::current();
    let run = move || runtime.block_on(cell.run(old.as_deref(), &out.join(cell.name())));
    let summary = tokio::task::spawn_blocking(run).await??;
    println!("{}: {summary}", cell.name());
    Ok(summary)
}

/// An empty filter selects everything.
fn selected<T: ValueEnum + Copy + PartialEq>(filter: &[T]) -> impl Iterator<Item = T> {
    T::value_variants().iter().copied().filter(|one| filter.is_empty() || filter.contains(one))
}

/// The command-line name of a workload or nemesis.
fn name(value: &impl ValueEnum) -> String {
    value.to_possible_value().expect("no variant is skipped").get_name().to_owned()
}

fn cluster_size() -> impl TypedValueParser<Value = usize> {
    PossibleValuesParser::new(["3", "5"]).try_map(|size| size.parse::<usize>())
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    fn matrix(flags: &str) -> Matrix {
        let line = format!("conclave-jepsen matrix {flags}");
        match crate::Arguments::parse_from(line.split_whitespace()).command {
            Some(Command::Matrix(matrix)) => matrix,
            _ => panic!("not the matrix command"),
        }
    }

    #[test]
    fn filters_keep_the_cluster_size_of_a_cell() {
        let (all, some) =
            (matrix("").cells(), matrix("--workload transit --nemesis pause,clock").cells());
        assert_eq!(some.len(), 2);
        assert!(some.iter().all(|cell| all.contains(cell)));
    }

    #[test]
    fn resume_keeps_only_cells_that_passed_with_the_same_settings() {
        let (out, resumed) = (tempfile::tempdir().unwrap(), matrix("--resume"));
        let (out, cell) = (out.path(), resumed.cells()[0]);
        assert!(resumed.kept(cell, out).is_none());
        std::fs::create_dir(out.join(cell.name())).unwrap();
        for verdict in [Verdict::Fail("stale".into()), Verdict::Void("idle".into()), Verdict::Pass]
        {
            let passed = verdict == Verdict::Pass;
            Summary::new(cell, String::new(), verdict, &[]).write(&out.join(cell.name())).unwrap();
            assert_eq!(resumed.kept(cell, out).is_some(), passed);
        }
        assert!(resumed.kept(matrix("--seconds 5").cells()[0], out).is_none());
        assert!(matrix("").kept(cell, out).is_none());
    }
}
