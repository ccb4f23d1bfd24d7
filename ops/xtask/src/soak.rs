//! `cargo xtask soak`: long fault runs, searches for injected bugs, and every wall-clock threshold.
//! It needs an otherwise idle machine.
//!
//! This file schedules a pass. [`steps`] lists its content, and [`progress`] lets it resume.

mod progress;
mod steps;

use std::path::PathBuf;

use crate::jobs::{self, Job};
use crate::marked::TestProgram;
use crate::report::Report;
use crate::step;
use progress::Progress;
use steps::{Pass, Schedule, Step};

/// `cargo xtask soak`
#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Run only the steps whose name contains one of these, even if they have passed. Implies --once.
    #[arg(conflicts_with = "rounds")]
    patterns: Vec<String>,
    /// Run one pass, with the fault workloads at their reduced size. The step `deployments` then
    /// runs only by name.
    #[arg(long, conflicts_with = "rounds")]
    once: bool,
    /// The number of passes, with the fault workloads at full size [default: until stopped]
    #[arg(long, default_value_t = u64::MAX, hide_default_value = true)]
    rounds: u64,
    /// The first seed [default: that of an unfinished pass, or else a new one]
    #[arg(long)]
    seed: Option<u32>,
    /// Also run the steps that have already passed.
    #[arg(long, conflicts_with = "patterns")]
    restart: bool,
    /// Print the names of the steps instead of running them. This builds the tests.
    #[arg(long)]
    list: bool,
    /// A released `conclaved` to upgrade from. Repeat it, oldest first [default: every release,
    /// built from Git]
    #[arg(long, value_name = "PATH")]
    released: Vec<PathBuf>,
}

/// Runs passes until one fails.
///
/// # Errors
/// A pattern matches no step, or a step fails.
pub(crate) fn run(arguments: &Arguments) -> anyhow::Result<()> {
    let Arguments { patterns, released, .. } = arguments;
    let once = arguments.once || !patterns.is_empty();
    let mut progress = Progress::open(&step::root(), arguments.seed.map(u64::from))?;
    step::build_programs()?;
    let tests = TestProgram::all()?;
    for round in 0..if once { 1 } else { arguments.rounds } {
        let (seed, report) = (progress.seed, Report::new());
        let pass = Pass { seed, is_first: round == 0, is_full: !once, released, tests: &tests };
        let mut steps = pass.steps()?;
        jobs::check_patterns(&Vec::from_iter(steps.iter().map(|it| it.name.as_str())), patterns)?;
        steps.retain(|step| jobs::is_selected(&step.name, patterns));
        if arguments.list {
            steps.iter().for_each(|step| println!("{}", step.name));
            return Ok(());
        }
        if patterns.is_empty() && (once || !rustix::process::geteuid().is_root()) {
            steps.retain(|step| step.name != steps::DEPLOYMENTS);
            report.read_output("not run: deployments; run `cargo xtask soak deployments` as root");
        }
        // A replay must not replace the seed of an unfinished pass.
        if patterns.is_empty() || arguments.seed.is_none() {
            progress.save_seed()?;
        }
        if arguments.restart && round == 0 {
            progress.restart(seed)?;
        }
        println!("\nseed {seed}");
        let skips = |step: &mut Step<'_>| patterns.is_empty() && progress.has_passed(&step.name);
        let passed = Vec::from_iter(steps.extract_if(.., skips));
        passed.iter().for_each(|step| println!("{}: passed earlier", step.name));
        run_steps(steps, &report, &progress);
        let outcome = report.finish();
        if !passed.is_empty() {
            println!("{} more steps had passed with the same source and seed", passed.len());
        }
        println!("to replay a step: cargo xtask soak --seed {seed} NAME");
        outcome?;
        if patterns.is_empty() {
            progress.restart(seed + steps::SEEDS)?;
        }
    }
    Ok(())
}

fn run_steps(mut steps: Vec<Step<'_>>, report: &Report, progress: &Progress) {
    let run = |Step { name, schedule, prepare }: Step<'_>| {
        let passed = match (prepare(), schedule) {
            (Err(error), _) => report.step(&name, || Err(error)),
            (Ok(command), Schedule::Alone) => report.command(&name, command),
            (Ok(command), Schedule::SideBySide) => Job::new(&name, command).run(report),
            (Ok(command), Schedule::Background) => {
                Job::new(&name, command).at_low_priority().run(report)
            }
        };
        if passed && let Err(error) = progress.record(&name) {
            println!("{name} will run again next time: {error:#}");
        }
    };
    let [background, side_by_side] = [Schedule::Background, Schedule::SideBySide]
        .map(|schedule| Vec::from_iter(steps.extract_if(.., |step| step.schedule == schedule)));
    std::thread::scope(|scope| {
        scope.spawn(|| background.into_iter().for_each(run));
        jobs::side_by_side(side_by_side, run);
    });
    steps.into_iter().for_each(run);
}
