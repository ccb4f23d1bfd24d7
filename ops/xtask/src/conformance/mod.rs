//! `cargo xtask conformance SUITE [-- PATTERN…]`: runs an unmodified third-party test suite for
//! Vault against new three-node clusters.
//!
//! The suite uses one address, where a proxy sends each request to a random node. So whatever it
//! asserts must hold on every node. A run in which too few requests reached followers is void. The
//! tests that passed are compared with those that pass on the reference server.
//! `ops/conformance/README.md` explains how to add a suite.

mod hvac;
mod outcome;
mod pool;
mod verdict;

use std::path::PathBuf;

use anyhow::Context;

use crate::step;
use outcome::Outcome;
use pool::Pool;
use verdict::Verdict;

/// `cargo xtask conformance`
#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// The test suite to run.
    suite: Suite,
    /// Use `conclaved` and `conclave` from this directory instead of building them.
    #[arg(long, value_name = "DIR")]
    programs: Option<PathBuf>,
    /// Only tests whose name contains one of these.
    #[arg(last = true)]
    patterns: Vec<String>,
}

/// A suite that can be run.
#[derive(Debug, Clone, Copy, clap::ValueEnum)]
pub(crate) enum Suite {
    /// The integration tests of hvac, the Python client.
    Hvac,
}

/// The directories and filters of one run.
struct Run {
    name: &'static str,
    /// Holds the suite, its dependencies and its logs. It is kept between runs.
    folder: PathBuf,
    programs: PathBuf,
    patterns: Vec<String>,
}

/// Runs the suite and compares the results with the reference list.
///
/// # Errors
/// Software is missing, the run is void, or a test on the reference list does not pass.
pub(crate) fn run(arguments: &Arguments) -> anyhow::Result<()> {
    let run = Run::new(arguments)?;
    match arguments.suite {
        Suite::Hvac => hvac::prepare(&run)?,
    }
    let pool = Pool::start(&run)?;
    let outcomes = match arguments.suite {
        Suite::Hvac => hvac::run(&run, &pool)?,
    };
    let tally = pool.stop()?;
    println!("{tally}");
    tally.ensure_followers(run.patterns.is_empty())?;
    run.compare(outcomes)
}

impl Run {
    fn new(arguments: &Arguments) -> anyhow::Result<Self> {
        let name = match arguments.suite {
            Suite::Hvac => "hvac",
        };
        let folder = step::root().join("target/conformance").join(name);
        std::fs::create_dir_all(&folder).with_context(|| folder.display().to_string())?;
        let programs = step::programs(arguments.programs.as_deref())?;
        Ok(Self { name, folder, programs, patterns: arguments.patterns.clone() })
    }

    /// One of the suite's support files in the repository.
    fn checked_in(&self, file: &str) -> PathBuf {
        step::root().join("ops/conformance").join(self.name).join(file)
    }

    /// A checked-in list of names.
    fn list(&self, what: &str) -> anyhow::Result<String> {
        let file = step::root().join(format!("ops/conformance/{}-{what}.txt", self.name));
        std::fs::read_to_string(&file).with_context(|| file.display().to_string())
    }

    fn compare(&self, outcomes: Vec<Outcome>) -> anyhow::Result<()> {
        let lists = (self.list("reference")?, self.list("later")?);
        let verdict = Verdict::new(outcomes, &lists.0, &lists.1, &self.patterns);
        let file = self.folder.with_extension("txt");
        std::fs::write(&file, verdict.passed_lines())
            .with_context(|| file.display().to_string())?;
        print!("{verdict}");
        anyhow::ensure!(verdict.is_good(), "{} has failures", self.name);
        Ok(())
    }
}
