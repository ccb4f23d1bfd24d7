//! Running the commands that tasks consist of.

use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use conclave_testkit::Cluster;

use crate::needs;

/// The workspace's root.
pub(crate) fn root() -> PathBuf {
    let here = PathBuf::from(env!("CARGO_MANIFEST_DIR"));
    here.ancestors().nth(2).expect("xtask is two levels below the root").to_path_buf()
}

/// A command for the cargo that runs xtask, in the workspace's root.
pub(crate) fn cargo(arguments: &[&str]) -> Command {
    let mut command = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    needs::permit(command.current_dir(root()).args(arguments));
    // Huge pages make rustc faster. The server's allocator reads another variable.
    command.env("MALLOC_CONF", "thp:always,metadata_thp:always");
    // `cargo run` sets these for us. Inherited, they make ring's build script run again.
    let is_ours =
        |name: &str| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_");
    for (name, _) in std::env::vars_os().filter(|(name, _)| is_ours(&name.to_string_lossy())) {
        command.env_remove(name);
    }
    command
}

/// A command for a program that [`build_programs`] has built.
///
/// # Errors
/// The program is missing.
pub(crate) fn built(name: &str, arguments: &[&str]) -> anyhow::Result<Command> {
    let here = std::env::current_exe().context("the path of xtask")?;
    let program = here.with_file_name(name);
    anyhow::ensure!(program.exists(), "{} is not built", program.display());
    let mut command = Command::new(program);
    command.current_dir(root()).args(arguments);
    Ok(command)
}

/// Builds every program, example and test.
///
/// # Errors
/// The build fails.
pub(crate) fn build_programs() -> anyhow::Result<()> {
    run("programs", cargo(&["build", "--workspace", "--bins", "--examples", "--tests", "--locked"]))
}

/// Builds some programs with the features that `cargo test` selects, so that nothing is compiled
/// twice. Cargo does that for the whole workspace once any test is requested, here the smallest.
///
/// # Errors
/// The build fails.
pub(crate) fn build(programs: &[&str]) -> anyhow::Result<()> {
    let mut build = cargo(&["build", "--workspace", "--locked", "--test", "contract"]);
    build.args(programs.iter().flat_map(|program| ["--bin", program]));
    run("build", build)
}

/// The directory with the programs: `given`, or else the target directory after a build.
///
/// # Errors
/// The build fails, or `given` does not exist.
pub(crate) fn programs(given: Option<&Path>) -> anyhow::Result<PathBuf> {
    match given {
        Some(folder) => folder.canonicalize().with_context(|| folder.display().to_string()),
        None => {
            build(&["conclaved", "conclave"])?;
            built_folder()
        }
    }
}

/// The directory in which [`build_programs`] leaves the programs.
///
/// # Errors
/// The path of this program is unknown.
pub(crate) fn built_folder() -> anyhow::Result<PathBuf> {
    let here = std::env::current_exe().context("the path of xtask")?;
    Ok(here.parent().context("xtask has a parent directory")?.to_owned())
}

/// Starts `conclaved dev` as a user does, but with election timeouts for a busy machine.
///
/// # Errors
/// The cluster does not start.
pub(crate) fn cluster(conclaved: Command, directory: &Path) -> anyhow::Result<Cluster> {
    let config = directory.join("timeouts.hcl");
    std::fs::write(&config, Cluster::STABLE_LEADER)?;
    Ok(Cluster::launch(conclaved, &["--config", &config.to_string_lossy()], directory)?)
}

/// Runs `command` and prints how long it took.
///
/// # Errors
/// It cannot be started, or fails.
pub(crate) fn run(name: &str, mut command: Command) -> anyhow::Result<()> {
    println!("\n== {name}");
    let start = now();
    let status = command.status().with_context(|| format!("{name} cannot be started"))?;
    let seconds = start.elapsed().as_secs_f64();
    if !status.success() {
        bail!("{name} failed ({status}) after {seconds:.0} s");
    }
    println!("== {name}: ok, {seconds:.0} s");
    Ok(())
}

/// Runs `command`, and kills it if it takes longer than `limit`.
///
/// # Errors
/// It cannot be started, or does not exit in time.
pub(crate) fn status_within(limit: Duration, mut command: Command) -> anyhow::Result<ExitStatus> {
    let mut child = command.spawn().with_context(|| format!("{command:?} cannot be started"))?;
    let waited =
        conclave_testkit::poll(&format!("an exit within {} s", limit.as_secs()), limit, || {
            child.try_wait().transpose()
        });
    if waited.is_err() {
        let _ = child.kill();
    }
    let status = child.wait()?;
    Ok(waited.map(|_| status)?)
}

#[expect(clippy::disallowed_methods, reason = "a build tool times its own steps")]
pub(crate) fn now() -> Instant {
    Instant::now()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_that_exceeds_its_limit_is_killed() {
        let limit = Duration::from_millis(100);
        let mut forever = Command::new("sleep");
        forever.arg("600");
        let start = now();
        status_within(limit, forever).expect_err("it times out");
        assert!(start.elapsed() < Duration::from_secs(60));
        let status = status_within(Duration::from_secs(60), Command::new("true"));
        assert!(status.expect("a status").success());
    }
}
