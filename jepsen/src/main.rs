//! Black-box fault tests with real processes, disks and sockets.
//!
//! Each test starts a new cluster with `conclaved dev` and injects faults. It then compares the
//! responses that clients received with the cluster's final state. No node internals are linked.
//!
//! [`workloads`] holds scripted scenarios. [`matrix`] combines any workload with any fault, records
//! a history, and checks it for linearizability. [`security`] holds the security regression checks.

mod matrix;
mod security;
mod workloads;

mod cluster;
mod failure_logs;
mod http;
mod members;
mod processes;
mod response;

mod files;
mod links;
mod proxy;
mod shim;
mod wall_clocks;

mod report;
mod seed;
mod task;
mod time;

use std::num::NonZeroUsize;
use std::panic::AssertUnwindSafe;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Parser;
use futures::{FutureExt as _, StreamExt as _};

use report::Report;
use security::AtScale;
use workloads::{Effort, Workload};

/// Runs fault workloads against real clusters and prints one line of results for each. Tables and
/// raw timings are written to `target/jepsen`.
#[derive(Parser)]
#[command(name = "conclave-jepsen", version)]
#[command(subcommand_negates_reqs = true, args_conflicts_with_subcommands = true)]
struct Arguments {
    #[command(subcommand)]
    command: Option<matrix::Command>,
    /// `short`: one short run of each kind of fault, without wall-clock thresholds. `timed` and
    /// `untimed`: the longer runs with and without thresholds; `timed` needs an idle machine. `ci`:
    /// both. `all`: both at full length. `rolling-upgrade`: an upgrade from the release given by
    /// `--old`. `security-at-scale`: six abuse scenarios at full scale, for a release build. Or the
    /// name of one workload, such as `security` for the security regression checks.
    /// `JEPSEN_CONCLAVED` overrides the `conclaved` beside this program.
    #[arg(value_parser = parse_selection, required = true)]
    what: Option<Selection>,
    /// Multiplies operation counts and durations by this factor.
    #[arg(long, default_value_t = 1)]
    scale: u32,
    /// Runs one workload as `all` would.
    #[arg(long)]
    full: bool,
    /// Runs one workload as `short` would.
    #[arg(long, conflicts_with = "full")]
    short: bool,
    /// How many workloads `short` and `untimed` run at a time.
    #[arg(long, default_value = "1")]
    jobs: NonZeroUsize,
    /// The `conclaved` of the release that `rolling-upgrade` starts from.
    #[arg(long, value_name = "PATH", required_if_eq("what", "rolling-upgrade"))]
    old: Option<PathBuf>,
    /// The seed of all random choices.
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Selection {
    Short,
    RollingUpgrade,
    Ci,
    Timed,
    Untimed,
    All,
    SecurityAtScale,
    One(Workload),
}

fn parse_selection(text: &str) -> Result<Selection, String> {
    let known = Workload::ALL.into_iter().chain(AtScale::ALL.map(Workload::AtScale));
    let is_named = |workload: &Workload| workload.name() == text || workload.alias() == Some(text);
    let one = known.clone().find(is_named);
    match (text, one) {
        ("short", _) => Ok(Selection::Short),
        ("rolling-upgrade", _) => Ok(Selection::RollingUpgrade),
        ("ci", _) => Ok(Selection::Ci),
        ("timed", _) => Ok(Selection::Timed),
        ("untimed", _) => Ok(Selection::Untimed),
        ("all", _) => Ok(Selection::All),
        ("security-at-scale" | "rows-at-scale", _) => Ok(Selection::SecurityAtScale),
        (_, Some(workload)) => Ok(Selection::One(workload)),
        _ => {
            let names = known.map(Workload::name).collect::<Vec<_>>().join(", ");
            Err(format!(
                "expected short, ci, timed, untimed, all, rolling-upgrade, security-at-scale or one of {names}"
            ))
        }
    }
}

impl Selection {
    fn workloads(self) -> Vec<Workload> {
        let all = Workload::ALL.into_iter();
        match self {
            Self::Short => all.filter(|workload| workload.is_short()).collect(),
            Self::RollingUpgrade => Vec::new(),
            Self::Ci | Self::All => all.collect(),
            Self::Timed => all.filter(|workload| workload.has_thresholds()).collect(),
            Self::Untimed => all.filter(|workload| !workload.has_thresholds()).collect(),
            Self::SecurityAtScale => AtScale::ALL.map(Workload::AtScale).into(),
            Self::One(one) => vec![one],
        }
    }
}

#[tokio::main]
async fn main() -> ExitCode {
    let Arguments { command, what, scale, full, short, jobs, old, seed } = Arguments::parse();
    if let Some(command) = command {
        return command.execute().await;
    }
    let what = what.expect("clap requires a selection without a subcommand");
    let short = short || what == Selection::Short;
    let effort = Effort { scale, full: full || what == Selection::All, short, seed };
    let jobs = if matches!(what, Selection::Short | Selection::Untimed) { jobs.get() } else { 1 };
    if short || jobs > 1 {
        time::disable_thresholds();
    }
    let length = match (effort.full, short) {
        (true, _) => " --full",
        (false, true) => " --short",
        (false, false) => "",
    };
    let options = format!("--scale {scale} --seed {seed}{length}");
    let runs = what.workloads().into_iter();
    // Boxed because the futures of workloads are large.
    let runs = runs.map(|workload| run(workload.name(), &options, Box::pin(workload.run(effort))));
    let mut outcomes: Vec<_> = futures::stream::iter(runs).buffer_unordered(jobs).collect().await;
    if let (Selection::RollingUpgrade, Some(old)) = (what, old) {
        let upgrade = Box::pin(workloads::rolling_upgrade::run(&old));
        outcomes.push(run("rolling-upgrade", &format!("--old {}", old.display()), upgrade).await);
    }
    let passed = outcomes.iter().filter(|outcome| outcome.is_ok()).count();
    let failed: Vec<String> = outcomes.into_iter().filter_map(Result::err).collect();
    println!("jepsen: {passed} passed, {} failed", failed.len());
    // Failures are listed again at the end, where a truncated CI log still shows them.
    for line in &failed {
        println!("jepsen: failed: {line}");
    }
    if failed.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Joins an error into one line, and elides the middle if it is long.
fn one_line(error: &str) -> String {
    let line = Vec::from_iter(error.split_whitespace()).join(" ");
    let count = line.chars().count();
    if count <= LINE_CHARS_MAX {
        return line;
    }
    let half = LINE_CHARS_MAX / 2;
    let first: String = line.chars().take(half).collect();
    let last: String = line.chars().skip(count - half).collect();
    format!("{first} […] {last}")
}

/// Runs one workload and prints its result. The error is a line for the summary. A failed workload
/// is never repeated.
async fn run(
    name: &str,
    options: &str,
    work: impl Future<Output = anyhow::Result<Report>>,
) -> Result<(), String> {
    println!("-- {name}");
    let start = time::now();
    let record = |report: Report| report::record_faults(&report.faults).map(|()| report.summary);
    let outcome = AssertUnwindSafe(work).catch_unwind().await;
    match outcome.unwrap_or_else(|_| Err(anyhow::anyhow!("it panicked"))).and_then(record) {
        Ok(summary) => {
            println!("   ok: {name}: {summary} ({} s)", start.elapsed().as_secs());
            Ok(())
        }
        Err(error) => {
            println!("   FAILED: {name}: {error:#}");
            println!("   rerun: cargo run -p conclave-jepsen -- {name} {options}");
            Err(format!("{name}: {}", one_line(&format!("{error:#}"))))
        }
    }
}

const LINE_CHARS_MAX: usize = 600;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn aliases_select_the_same_workloads() {
        for (alias, name) in [
            ("rows", "security"),
            ("crash-rows", "security-crashes"),
            ("rows-at-scale", "security-at-scale"),
            ("row-19", "logins-at-scale"),
            ("membership-under-fire", "membership-under-load"),
            ("once", "single-use"),
        ] {
            assert!(parse_selection(alias).unwrap() == parse_selection(name).unwrap(), "{alias}");
        }
    }

    #[test]
    fn a_long_error_keeps_its_start_and_end() {
        assert_eq!(one_line("a write:\n   it failed"), "a write: it failed");
        let long = format!("begin {} end", "ü\n".repeat(LINE_CHARS_MAX));
        let line = one_line(&long);
        assert!(line.starts_with("begin ü") && line.ends_with("ü end"), "{line}");
        assert!(!line.contains('\n') && line.chars().count() < LINE_CHARS_MAX + 10);
    }
}
