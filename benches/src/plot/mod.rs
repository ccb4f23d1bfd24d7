//! Draws SVG plots from the CSV files of `big-state` and the fault tests.

mod canvas;
mod failover;
mod memory;

use std::path::PathBuf;

/// `conclave-benches plot`
#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// The samples of `big-state`.
    #[arg(long, value_name = "FILE", default_value = "target/bench/big-state.csv")]
    big_state: PathBuf,
    /// The failover times that the fault tests measured.
    #[arg(long, value_name = "FILE", default_value = "target/jepsen/failover.csv")]
    failover: PathBuf,
    /// Output directory for the plots.
    #[arg(long, value_name = "DIR", default_value = "docs/images")]
    into: PathBuf,
}

/// Draws a plot for each input file that exists.
pub(crate) fn run(arguments: &Arguments) -> anyhow::Result<()> {
    std::fs::create_dir_all(&arguments.into)?;
    let mut drawn = 0;
    if arguments.big_state.exists() {
        memory::draw(&arguments.big_state, &arguments.into.join("big-state.svg"))?;
        drawn += 1;
    }
    if arguments.failover.exists() {
        failover::draw(&arguments.failover, &arguments.into.join("failover.svg"))?;
        drawn += 1;
    }
    anyhow::ensure!(
        drawn > 0,
        "neither {} nor {} exists: run `conclave-benches big-state` or the fault tests first",
        arguments.big_state.display(),
        arguments.failover.display()
    );
    println!("wrote {drawn} plot(s) to {}", arguments.into.display());
    Ok(())
}
