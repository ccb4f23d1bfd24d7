//! `cargo xtask sim`: passes its arguments to the simulator.

use crate::{linted, step};

/// `cargo xtask sim`
#[derive(clap::Args)]
#[command(disable_help_flag = true)]
pub(crate) struct Arguments {
    /// Arguments for the simulator, including `--help`.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    rest: Vec<String>,
}

/// Runs the simulator.
///
/// # Errors
/// A seed fails.
pub(crate) fn run(arguments: &Arguments) -> anyhow::Result<()> {
    let rest: Vec<_> = arguments.rest.iter().map(String::as_str).collect();
    step::build(linted::cargo, &["conclave-sim"])?;
    step::run("simulation", step::built("conclave-sim", &rest)?)
}
