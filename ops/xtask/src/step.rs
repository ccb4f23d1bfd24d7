//! Running the commands that tasks consist of.

use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};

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

/// Builds every program together with the tests. With other targets, cargo would select other
/// features and recompile everything.
///
/// # Errors
/// The build fails.
pub(crate) fn build_programs() -> anyhow::Result<()> {
    run("programs", cargo(&["build", "--workspace", "--all-targets", "--locked"]))
}

/// The directory with the programs: `given`, or else the target directory after a build.
///
/// # Errors
/// The build fails, or `given` does not exist.
pub(crate) fn programs(given: Option<&Path>) -> anyhow::Result<PathBuf> {
    match given {
        Some(folder) => folder.canonicalize().with_context(|| folder.display().to_string()),
        None => {
            build_programs()?;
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

/// A command that builds and runs one package.
pub(crate) fn program(package: &str, arguments: &[&str]) -> Command {
    let mut all = vec!["run", "--quiet", "--package", package, "--"];
    all.extend_from_slice(arguments);
    cargo(&all)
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

/// Runs `command` at the lowest CPU priority. Returns its output, so that it does not interleave
/// with that of other steps.
///
/// # Errors
/// It cannot be started, or fails. The error includes its output.
pub(crate) fn run_in_background(name: &str, command: &Command) -> anyhow::Result<String> {
    let mut nice = Command::new("nice");
    nice.args(["-n", "19"]).arg(command.get_program()).args(command.get_args());
    for (name, value) in command.get_envs() {
        match value {
            Some(value) => nice.env(name, value),
            None => nice.env_remove(name),
        };
    }
    let start = now();
    let output = nice.current_dir(root()).output();
    let output = output.with_context(|| format!("{name} cannot be started"))?;
    let text = [output.stdout, output.stderr].concat();
    let (text, seconds) = (String::from_utf8_lossy(&text), start.elapsed().as_secs_f64());
    if !output.status.success() {
        bail!("{text}{name} failed ({}) after {seconds:.0} s", output.status);
    }
    Ok(format!("\n== {name}\n{text}== {name}: ok, {seconds:.0} s\n"))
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

    #[test]
    fn a_background_step_returns_both_output_streams() {
        let run = |script| run_in_background("a step", Command::new("sh").args(["-c", script]));
        let text = run("echo one; echo two >&2").expect("it succeeds");
        assert!(text.starts_with("\n== a step\none\ntwo\n== a step: ok"), "{text}");
        let error = run("echo why; false").expect_err("it fails").to_string();
        assert!(error.starts_with("why\na step failed"), "{error}");
    }
}
