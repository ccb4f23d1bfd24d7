//! `cargo xtask soak`: the checks that a release must pass, and that are too long for `ci` or have
//! wall-clock thresholds. It needs an otherwise idle machine.
//!
//! This file schedules a pass. [`steps`] lists its content, [`inputs`] determines what a step's
//! result depends on, and [`record`] stores the steps that have passed.

mod inputs;
mod record;
mod steps;

use std::fmt;
use std::path::PathBuf;
use std::time::SystemTime;

use anyhow::ensure;

use crate::crates::Crates;
use crate::jobs::{self, Job};
use crate::linted::Build;
use crate::report::Report;
use crate::step;
use inputs::Snapshot;
use record::Record;
use steps::{Pass, Schedule, Step};

/// `cargo xtask soak`
#[derive(clap::Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    selection: Selection,
    /// Run one pass, with the fault workloads at their reduced size.
    #[arg(long, conflicts_with = "rounds")]
    once: bool,
    /// The number of passes, with the fault workloads at full size [default: until stopped]
    #[arg(long, default_value_t = u64::MAX, hide_default_value = true, conflicts_with = "patterns")]
    rounds: u64,
}

/// The arguments of `soak` and of each of its parts.
#[derive(clap::Args)]
pub(crate) struct Selection {
    /// Run only the steps whose name contains one of these, once, even if they have passed.
    patterns: Vec<String>,
    /// The first seed [default: that of an unfinished pass, or else a new one]
    #[arg(long)]
    seed: Option<u32>,
    /// Also run the steps that have already passed.
    #[arg(long, conflicts_with = "patterns")]
    restart: bool,
    /// Print the names of the steps instead of running them. This builds the tests.
    #[arg(long)]
    list: bool,
    /// Print the steps that have not passed with today's programs, and fail if there are any. This
    /// builds the tests.
    #[arg(long, conflicts_with_all = ["list", "released", "restart"])]
    status: bool,
    /// A released `conclaved` to upgrade from. Repeat it, oldest first [default: every release,
    /// built from Git]
    #[arg(long, value_name = "PATH")]
    released: Vec<PathBuf>,
}

/// A group of steps that has a task of its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Part {
    Faults,
    Compatibility,
    Platforms,
    /// It needs root and takes over an hour, so `soak` runs it only as root and without `--once`.
    Deployments,
}

impl Part {
    const ALL: [Self; 4] = [Self::Faults, Self::Compatibility, Self::Platforms, Self::Deployments];
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format!("{self:?}").to_lowercase())
    }
}

/// Runs passes until one fails.
///
/// # Errors
/// A pattern matches no step, a step fails, or `--status` finds one that has not passed.
pub(crate) fn run(Arguments { selection, once, rounds }: &Arguments) -> anyhow::Result<()> {
    let is_named = !selection.patterns.is_empty();
    let is_query = selection.list || selection.status;
    let is_full = !(*once || is_named || is_query);
    let deploys = is_named || is_query || (is_full && rustix::process::geteuid().is_root());
    let mut parts = Part::ALL.to_vec();
    parts.retain(|part| deploys || *part != Part::Deployments);
    let soak = Soak::prepare(selection)?;
    for round in 0..if is_full { *rounds } else { 1 } {
        soak.run(&parts, is_full, round)?;
    }
    if !deploys {
        println!("not run: deployments; run `cargo xtask deployments` as root");
    }
    Ok(())
}

/// Runs one part once.
///
/// # Errors
/// As [`run`].
pub(crate) fn run_part(part: Part, selection: &Selection) -> anyhow::Result<()> {
    Soak::prepare(selection)?.run(&[part], false, 0)
}

struct Soak<'a> {
    selection: &'a Selection,
    crates: Crates,
    /// The source from which `build` was made.
    snapshot: Snapshot,
    build: Build,
    record: Record,
    first_seed: u64,
}

impl<'a> Soak<'a> {
    fn prepare(selection: &'a Selection) -> anyhow::Result<Self> {
        let crates = Crates::load()?;
        let snapshot = Snapshot::take(&step::root(), &crates)?;
        let (build, record) = (Build::run()?, Record::new(step::root().join(record::FILE)));
        let first_seed = selection.seed.map_or_else(seed_of_the_pass, |seed| Ok(seed.into()))?;
        Ok(Self { selection, crates, snapshot, build, record, first_seed })
    }

    fn run(&self, parts: &[Part], is_full: bool, round: u64) -> anyhow::Result<()> {
        let Selection { patterns, restart, list, status, released, .. } = self.selection;
        let seed = self.first_seed + round * steps::SEEDS;
        let mut steps = Pass { seed, is_full, released }.steps(&self.build.tests)?;
        let known = Vec::from_iter(steps.iter().map(|step| step.name.clone()));
        steps.retain(|step| parts.contains(&step.part));
        jobs::check_patterns(&Vec::from_iter(steps.iter().map(|it| it.name.as_str())), patterns)?;
        steps.retain(|step| jobs::is_selected(&step.name, patterns));
        if *list {
            steps.iter().for_each(|step| println!("{}", step.name));
            return Ok(());
        }
        if *status {
            return self.print_status(&steps);
        }
        if released.is_empty() {
            self.record.keep_only(&known)?;
        }
        let repeats = |step: &Step| {
            !patterns.is_empty() || (*restart && round == 0) || (is_full && step.is_random)
        };
        let count = steps.len();
        steps.retain(|step| repeats(step) || !self.has_passed(step));
        println!("\nseed {seed}; {} of {count} steps have already passed", count - steps.len());
        let report = Report::new();
        for part in parts {
            self.run_steps(
                steps.extract_if(.., |step| step.part == *part).collect(),
                seed,
                &report,
            );
        }
        report.write_times()?;
        let outcome = report.finish();
        println!("to replay a step: cargo xtask soak --seed {seed} NAME");
        outcome?;
        if patterns.is_empty() {
            let _ = std::fs::remove_file(step::root().join(SEED));
        }
        Ok(())
    }

    fn has_passed(&self, step: &Step) -> bool {
        self.record.has(&step.name, self.snapshot.digest(&self.crates, &step.inputs))
    }

    fn print_status(&self, steps: &[Step]) -> anyhow::Result<()> {
        let missing = Vec::from_iter(steps.iter().filter(|step| !self.has_passed(step)));
        missing.iter().for_each(|step| println!("missing: {}", step.name));
        for part in Part::ALL {
            let total = steps.iter().filter(|step| step.part == part).count();
            let passed = total - missing.iter().filter(|step| step.part == part).count();
            if total > 0 {
                println!("cargo xtask {part}: {passed} of {total} steps have passed");
            }
        }
        ensure!(missing.is_empty(), "{} steps have not passed with this source", missing.len());
        Ok(())
    }

    fn run_steps(&self, mut steps: Vec<Step>, seed: u64, report: &Report) {
        let run = |Step { name, schedule, inputs, is_recorded, prepare, .. }: Step| {
            let passed = report.step(&name, || match (prepare()?, schedule) {
                (command, Schedule::Background) => {
                    Job::new(&name, command).at_low_priority().execute(report)
                }
                (command, _) => Job::new(&name, command).execute(report),
            });
            let stored = match passed {
                _ if !is_recorded => Ok(()),
                true => self.record_pass(&name, &inputs, seed),
                false => self.record.remove(&name),
            };
            if let Err(error) = stored {
                println!("{name} is not recorded: {error:#}");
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

    /// A step may have compiled an edit that was made during the pass, so that voids its result.
    fn record_pass(&self, name: &str, inputs: &[inputs::Input], seed: u64) -> anyhow::Result<()> {
        let digest = self.snapshot.digest(&self.crates, inputs);
        let now = Snapshot::take(&step::root(), &self.crates)?.digest(&self.crates, inputs);
        ensure!(now == digest, "its source has changed");
        self.record.add(name, digest, seed)
    }
}

/// The seed of the unfinished pass, so that a failure recurs until it is fixed. A new pass takes
/// the time, and so tests new inputs.
#[expect(clippy::disallowed_methods, reason = "the seed is printed and stored")]
fn seed_of_the_pass() -> anyhow::Result<u64> {
    let file = step::root().join(SEED);
    let stored = std::fs::read_to_string(&file).ok().and_then(|seed| seed.parse().ok());
    let seed =
        stored.unwrap_or(SystemTime::now().duration_since(SystemTime::UNIX_EPOCH)?.as_secs());
    std::fs::create_dir_all(file.with_file_name(""))?;
    std::fs::write(file, seed.to_string())?;
    Ok(seed)
}

const SEED: &str = "target/soak/seed";
