//! `conclave-sim`: runs seeds and prints a replay command for each failure.

use std::num::NonZero;
use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;
use conclave_sim::{Campaign, InjectedBug, Outcome, Report, Run};

/// Simulates a whole cluster deterministically in one thread, once per seed.
#[derive(Parser)]
#[command(name = "conclave-sim")]
struct Arguments {
    /// How many seeds to run.
    #[arg(long, default_value_t = 200)]
    seeds: u64,
    /// The first seed.
    #[arg(long, default_value_t = 1)]
    from: u64,
    /// Runs this seed twice and compares the traces.
    #[arg(long, conflicts_with_all = ["seeds", "from"])]
    seed: Option<u64>,
    /// Prints a trace of events.
    #[arg(long, requires = "seed")]
    trace: bool,
    /// Injects this bug.
    #[arg(long = "inject-bug", visible_alias = "plant")]
    bug: Option<InjectedBug>,
    /// Succeeds only if a seed finds the injected bug.
    #[arg(long, requires = "bug")]
    expect_found: bool,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let passed = match arguments.seed {
        Some(seed) => replay(seed, &arguments),
        None => campaign(&arguments),
    };
    if passed { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Runs one seed twice.
fn replay(seed: u64, arguments: &Arguments) -> bool {
    let run = Run { seed, plant: arguments.bug, keep_lines: arguments.trace };
    let outcome = run.run();
    outcome.lines.iter().for_each(|line| println!("{line}"));
    println!("coverage: {}", outcome.coverage);
    let same = is_repeatable(&outcome, run);
    print_failure(&outcome, arguments.bug);
    let failed = outcome.violation.is_some() || !same;
    println!("sim: {} passed, {} failed", u64::from(!failed), u64::from(failed));
    if arguments.expect_found { outcome.violation.is_some() && same } else { !failed }
}

/// Repeats `run` and compares the trace hashes.
fn is_repeatable(first: &Outcome, run: Run) -> bool {
    let second = Run { keep_lines: false, ..run }.run();
    println!("seed {}: trace hash {:016x}", first.seed, first.trace_hash);
    println!("seed {}: trace hash {:016x}, run again", second.seed, second.trace_hash);
    if first.trace_hash == second.trace_hash {
        return true;
    }
    println!("seed {}: two runs differ: something in them is not simulated", first.seed);
    false
}

fn campaign(arguments: &Arguments) -> bool {
    let threads = std::thread::available_parallelism().map_or(1, NonZero::get);
    let plan = Campaign {
        first: arguments.from,
        count: arguments.seeds,
        plant: arguments.bug,
        stop_at_failure: arguments.expect_found,
        threads,
    };
    let clock = conclave_runtime::system::ports().clock;
    let start = clock.monotonic();
    let report = plan.run(&|outcome| print_failure(outcome, arguments.bug));
    let elapsed = clock.monotonic().saturating_sub(start);
    let run = Run { seed: arguments.from, plant: arguments.bug, keep_lines: false };
    let same = is_repeatable(&run.run(), run);
    let covered = print_coverage(&report, elapsed, arguments);
    if let (true, Some(bug)) = (arguments.expect_found, arguments.bug) {
        return print_search_result(&report, bug) && same;
    }
    let failed = report.failures.len() as u64;
    println!("sim: {} passed, {failed} failed", report.ran - failed);
    failed == 0 && same && covered
}

fn print_failure(outcome: &Outcome, bug: Option<InjectedBug>) {
    let Some(violation) = &outcome.violation else { return };
    let seed = outcome.seed;
    let bug = bug.map_or(String::new(), |bug| format!(" --inject-bug {}", bug.name()));
    println!(
        "seed {seed} violates: {violation}\n  replay: cargo xtask sim --seed {seed} --trace{bug}"
    );
}

fn print_coverage(report: &Report, elapsed: Duration, arguments: &Arguments) -> bool {
    let seconds = elapsed.as_secs_f64();
    println!("coverage: {}", report.coverage);
    println!("power cuts of all machines: {}", report.coverage.cuts());
    #[expect(clippy::cast_precision_loss, reason = "the rate is only printed")]
    let per_second = report.ran as f64 / seconds.max(0.001);
    println!(
        "throughput: {} seeds in {seconds:.1} s, {per_second:.2} seeds/s, {:.0} s of virtual time",
        report.ran, report.virtual_s
    );
    match report.coverage_gap() {
        Some(gap) if arguments.bug.is_none() => {
            println!("invalid campaign: it had {gap}");
            false
        }
        _ => true,
    }
}

fn print_search_result(report: &Report, bug: InjectedBug) -> bool {
    let name = bug.name();
    match report.failures.first() {
        Some(outcome) => {
            println!(
                "injected bug {name}: found by seed {} after {} seeds",
                outcome.seed, report.ran
            );
        }
        None => println!("injected bug {name}: not found by {} seeds", report.ran),
    }
    let found = !report.failures.is_empty();
    println!("sim: {} passed, {} failed", report.ran, u64::from(!found));
    found
}
