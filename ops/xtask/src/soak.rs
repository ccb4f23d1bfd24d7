//! `cargo xtask soak`: long fault runs, searches for injected bugs, and every wall-clock threshold.
//! It needs an otherwise idle machine.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context;

use crate::report::Report;
use crate::step;

/// `cargo xtask soak`
#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Run one pass, with the fault workloads at their reduced size.
    #[arg(long, conflicts_with = "rounds")]
    once: bool,
    /// The number of passes, with the fault workloads at full size [default: until stopped]
    #[arg(long, default_value_t = u64::MAX, hide_default_value = true)]
    rounds: u64,
    /// The released `conclaved` for the rolling upgrade [default: built from Git]
    #[arg(long, value_name = "PATH")]
    released: Option<PathBuf>,
}

/// The release that a rolling upgrade starts from.
const RELEASED: &str = "f2cf096";

/// Simulation seeds in one pass.
const SEEDS: u64 = 300;

/// Keeps the mutation seeds of one pass apart from those of the next.
const MUTATIONS_PER_SEED: u64 = 1000;

/// Bugs that the simulation must find within 1,000 seeds.
const INJECTED_BUGS: [&str; 9] = [
    "skipped-fsync",
    "skipped-vote-fsync",
    "skipped-snapshot-fsync",
    "skipped-directory-fsync",
    "forgotten-vote",
    "clock-in-apply",
    "unchecked-condition",
    "reused-id",
    "stale-follower-read",
];

/// Memory may grow by 128 MiB a step. Writes may pause for 250 ms, because a client also sees the
/// machine's other load; a test of the state machine limits how long applies wait.
const BIG_STATE: &str = "big-state --mib 96 --small-percent 1 --rate 100 --baseline-seconds 3 \
                         --pause-ms 250 --growth-mib 128 --check";

/// Tests that `ci` leaves out, as arguments of `cargo test`.
const TESTS: [(&str, &str); 3] = [
    ("timed store tests", "-p conclave-store --features timed-tests --lib timed"),
    ("timed policy tests", "-p conclave-policy --features timing-tests --lib tests::speed"),
    ("MongoDB and Valkey", "--workspace --test soak"),
];

/// Runs passes until one fails. The next seed is kept in `target/soak-seed`, so a stopped soak resumes.
///
/// # Errors
/// A step fails.
pub(crate) fn run(arguments: &Arguments) -> anyhow::Result<()> {
    let file = step::root().join("target/soak-seed");
    let mut from: u64 = match std::fs::read_to_string(&file) {
        Ok(text) => text.trim().parse().context("target/soak-seed holds no number; delete it")?,
        Err(_) => 0,
    };
    step::build_programs()?;
    let released = arguments.released.clone().map_or_else(build_released, Ok)?;
    let optimized = build_optimized()?;
    let (rounds, faults) = if arguments.once { (1, "ci") } else { (arguments.rounds, "all") };
    for _ in 0..rounds {
        let report = Report::new();
        let old = released.to_string_lossy();
        report.program("rolling upgrade", "conclave-jepsen", &["rolling-upgrade", "--old", &old]);
        report.program("fault tests", "conclave-jepsen", &[faults]);
        report.program("big state", "conclave-benches", &words(BIG_STATE));
        for (name, selection) in TESTS {
            let mut tests = step::cargo(&["test", "--locked", "--quiet"]);
            tests.args(words(selection));
            report.command(name, tests);
        }
        report.command("mutated replies", mutations(&optimized, from * MUTATIONS_PER_SEED));
        let seeds = format!("--seeds {SEEDS} --from {from}");
        report.program("simulation", "conclave-sim", &words(&seeds));
        for bug in INJECTED_BUGS {
            let search = ["--seeds", "1000", "--inject-bug", bug, "--expect-found"];
            report.program(&format!("injected bug {bug}"), "conclave-sim", &search);
        }
        report.finish()?;
        from += SEEDS;
        std::fs::write(&file, from.to_string()).context("target/soak-seed")?;
    }
    Ok(())
}

fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}

fn mutations(server: &Path, first_seed: u64) -> Command {
    let mut test = step::cargo(&words("test --locked --workspace --test mutations"));
    test.args(["--", "--ignored", "--nocapture"]);
    test.env("CONCLAVE_MUTATIONS_SERVER", server);
    test.env("CONCLAVE_MUTATIONS_FROM", first_seed.to_string());
    test
}

/// Builds this tree's server with the release profile.
fn build_optimized() -> anyhow::Result<PathBuf> {
    let build = step::cargo(&words("build --locked --release -p conclave-server"));
    step::run("release-profile server", build)?;
    Ok(step::built_folder()?.with_file_name("release").join("conclaved"))
}

/// Builds the released server once, in `target/released`.
fn build_released() -> anyhow::Result<PathBuf> {
    let source = step::root().join("target/released").join(RELEASED);
    let program = source.join("target/debug/conclaved");
    if !program.exists() {
        std::fs::create_dir_all(&source)?;
        let mut export = Command::new("bash");
        export.args(["-o", "pipefail", "-c", r#"git archive "$0" | tar -x -C "$1""#, RELEASED]);
        export.arg(&source).current_dir(step::root());
        step::run("source of the release", export)?;
        let mut build = step::cargo(&["build", "--locked", "-p", "conclave-server"]);
        build.args(["--target-dir", "target"]).current_dir(&source);
        step::run("build of the release", build)?;
    }
    Ok(program)
}
