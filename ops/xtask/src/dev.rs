//! `cargo xtask dev`: builds the server and the CLI, and runs a development cluster.

use std::os::unix::process::CommandExt as _;

use anyhow::Context;

use crate::step;

/// `cargo xtask dev`
#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Arguments for `conclaved dev`.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    rest: Vec<String>,
}

/// Replaces this process with `conclaved dev`.
///
/// # Errors
/// The build fails, or the server cannot be started.
pub(crate) fn run(arguments: &Arguments) -> anyhow::Result<()> {
    // Without the lints, so that the README's `cargo test` reuses this build.
    step::build(step::cargo, &["conclaved", "conclave"])?;
    let mut server = step::built("conclaved", &["dev"])?;
    server.current_dir(std::env::current_dir()?).args(&arguments.rest);
    Err(server.exec()).context("conclaved cannot be started")
}
