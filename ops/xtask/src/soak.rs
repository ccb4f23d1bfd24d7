//! `cargo xtask soak`: long fault runs, searches for injected bugs, and every wall-clock threshold.
//! It needs an otherwise idle machine.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context;

use crate::report::Report;
use crate::{deploy_test, needs, released, step};

/// `cargo xtask soak`
#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Run one pass, with the fault workloads at their reduced size.
    #[arg(long, conflicts_with = "rounds")]
    once: bool,
    /// The number of passes, with the fault workloads at full size [default: until stopped]
    #[arg(long, default_value_t = u64::MAX, hide_default_value = true)]
    rounds: u64,
    /// A released `conclaved` to upgrade from. Repeat it, oldest first [default: every release,
    /// built from Git]
    #[arg(long, value_name = "PATH")]
    released: Vec<PathBuf>,
}

/// Upgrades a cluster under every workload of the fault matrix, and checks each history.
const UPGRADE_MATRIX: &str = "matrix --nemesis upgrade --nodes 3 --seconds 20 --old";

/// The faults of regions, with linearizable and with local reads.
const REGION_MATRIX: &str = "matrix --nemesis region-loss,slow-link,switchover,promotion \
                             --workload register,revocation,bounded-staleness --seconds 20";

/// The server without any optional engine must still compile.
const MINIMAL_SERVER: &str = "check --locked -p conclave-server --no-default-features";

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
const TESTS: [(&str, &str); 6] = [
    ("timed store tests", "-p conclave-store --features timed-tests --lib timed"),
    ("timed policy tests", "-p conclave-policy --features timing-tests --lib tests::speed"),
    (
        "a million policy cases",
        "-p conclave-policy --features timing-tests --lib tests::comparison",
    ),
    ("MongoDB and Valkey", "--workspace --test soak"),
    ("a replica on a slow link", "--workspace --test regions slow_links -- --ignored --nocapture"),
    ("published plugins", "--workspace --test plugins -- --ignored"),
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
    let mut servers = arguments.released.clone();
    if servers.is_empty() {
        for commit in released::ALL {
            servers.push(released::programs(commit)?.join("conclaved"));
        }
    }
    let optimized = build_optimized()?;
    let (rounds, faults) = if arguments.once { (1, "ci") } else { (arguments.rounds, "all") };
    for round in 0..rounds {
        let report = Report::new();
        if round == 0 {
            report.step("public APIs", released::check_api);
            report.command("server without optional engines", step::cargo(&words(MINIMAL_SERVER)));
            report.command("documentation", documentation());
            report.step("instruction counts", || instruction_counts(&optimized));
            deployments(&report);
        }
        upgrades(&report, &servers);
        report.program("fault tests", "conclave-jepsen", &[faults]);
        report.program("faults of regions", "conclave-jepsen", &words(REGION_MATRIX));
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

fn documentation() -> Command {
    let mut docs =
        step::cargo(&words("doc --workspace --no-deps --document-private-items --locked"));
    // These pages are for developers, so links to private items are intended.
    docs.env("RUSTDOCFLAGS", "-D warnings -A rustdoc::private_intra_doc_links");
    docs
}

fn instruction_counts(server: &Path) -> anyhow::Result<()> {
    needs::programs(&["valgrind"])?;
    let mut count = step::built("conclave-benches", &["instructions", "--server"])?;
    count.arg(server);
    step::run("instruction counts", count)
}

fn deployments(report: &Report) {
    if rustix::process::geteuid().is_root() {
        report.step("deployments", || deploy_test::run(&deploy_test::Arguments::default()));
    } else {
        println!("Skipping `cargo xtask deploy-test`, which needs root.");
    }
}

fn upgrades(report: &Report, servers: &[PathBuf]) {
    let servers: Vec<_> = servers.iter().map(|server| server.to_string_lossy()).collect();
    for old in &servers {
        let name = format!("rolling upgrade from {old}");
        report.program(&name, "conclave-jepsen", &["rolling-upgrade", "--old", old]);
    }
    if let Some(previous) = servers.last() {
        let matrix = [words(UPGRADE_MATRIX), vec![previous]].concat();
        report.program("rolling upgrade under every workload", "conclave-jepsen", &matrix);
    }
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
