//! Running the commands that tasks consist of.

use std::cell::Cell;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use conclave_testkit::Cluster;
use rustix::process::{Pid, WaitId, WaitIdOptions, waitid};

use crate::{linted, needs};

/// The workspace's root.
pub(crate) fn root() -> PathBuf {
    let here = PathBuf::from(env!("CARGO_MANIFEST_DIR"));
    here.ancestors().nth(2).expect("xtask is two levels below the root").to_path_buf()
}

/// A path in the workspace, relative to its root.
pub(crate) fn relative(path: &str) -> PathBuf {
    Path::new(path).strip_prefix(root()).unwrap_or(Path::new(path)).to_owned()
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

/// A command for a program that has been built.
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

/// Builds some programs with the features that `cargo test` selects, so that nothing is compiled
/// twice. Cargo does that for the whole workspace once any test is requested, here the smallest.
/// `cargo` selects the plain build or the [`linted`] one.
///
/// # Errors
/// The build fails.
pub(crate) fn build(cargo: fn(&[&str]) -> Command, programs: &[&str]) -> anyhow::Result<()> {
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
            build(linted::cargo, &["conclaved", "conclave"])?;
            built_folder()
        }
    }
}

/// Builds the server and the CLI in the release profile, and returns their directory. The server
/// alone would select other features of shared libraries, and so compile most crates again.
///
/// # Errors
/// The build fails.
pub(crate) fn build_optimized() -> anyhow::Result<PathBuf> {
    let mut build = cargo(&["build", "--locked", "--release"]);
    build.args(["-p", "conclave-server", "-p", "conclave-cli"]);
    run("release-profile programs", build)?;
    Ok(built_folder()?.with_file_name("release"))
}

/// The directory in which a build leaves the programs.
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
pub(crate) fn cluster(conclaved: Command, nodes: u8, directory: &Path) -> anyhow::Result<Cluster> {
    cluster_with(conclaved, nodes, directory, "")
}

/// Like [`cluster`], with more configuration for each node.
pub(crate) fn cluster_with(
    conclaved: Command,
    nodes: u8,
    directory: &Path,
    hcl: &str,
) -> anyhow::Result<Cluster> {
    let config = directory.join("extra.hcl");
    std::fs::write(&config, [Cluster::STABLE_LEADER, hcl].concat())?;
    let flags = ["--nodes", &nodes.to_string(), "--config", &config.to_string_lossy()];
    Ok(Cluster::launch(conclaved, &flags, directory)?)
}

/// Runs `command` and prints how long it took.
///
/// # Errors
/// It cannot be started, or fails.
pub(crate) fn run(name: &str, mut command: Command) -> anyhow::Result<()> {
    println!("\n== {name}");
    let start = now();
    let status = wait(&mut command.spawn().with_context(|| format!("{name} cannot be started"))?)?;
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
    let what = format!("an exit within {} s", limit.as_secs());
    let waited = conclave_testkit::poll(&what, limit, || {
        has_exited(&child, WaitIdOptions::NOHANG).unwrap_or(true).then_some(())
    });
    if waited.is_err() {
        let _ = child.kill();
    }
    let status = wait(&mut child)?;
    Ok(waited.map(|()| status)?)
}

/// Waits for a child's exit, and adds its CPU time to [`cpu_time`].
///
/// # Errors
/// It is not a child of this process.
pub(crate) fn wait(child: &mut Child) -> io::Result<ExitStatus> {
    has_exited(child, WaitIdOptions::empty())?;
    CPU_TIME.set(CPU_TIME.get() + cpu_time_of(child).unwrap_or_default());
    child.wait()
}

/// The CPU time of the children that this thread has waited for, with their own children. It is
/// zero on a system without `/proc`.
pub(crate) fn cpu_time() -> Duration {
    CPU_TIME.get()
}

thread_local! {
    static CPU_TIME: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

/// Does not reap the child, so that its times can still be read.
fn has_exited(child: &Child, options: WaitIdOptions) -> io::Result<bool> {
    let options = options | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
    Ok(waitid(WaitId::Pid(Pid::from_child(child)), options)?.is_some())
}

fn cpu_time_of(child: &Child) -> Option<Duration> {
    let stat = std::fs::read_to_string(format!("/proc/{}/stat", child.id())).ok()?;
    // The fields `utime`, `stime`, `cutime` and `cstime` of proc_pid_stat(5).
    let times = stat.rsplit_once(") ")?.1.split(' ').skip(11).take(4);
    let ticks: u64 = times.map(|field| field.parse::<u64>().ok()).sum::<Option<_>>()?;
    Some(Duration::from_millis(ticks * 1000 / rustix::param::clock_ticks_per_second()))
}

#[expect(clippy::disallowed_methods, reason = "a build tool times its own steps")]
pub(crate) fn now() -> Instant {
    Instant::now()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cpu_time_of_a_grandchild_is_counted() {
        let mut shell = Command::new("sh");
        // The loop ends after one second of CPU time, however busy the machine is. `ulimit -t` would
        // end it earlier there, because the kernel only samples the time for that limit.
        let busy = "while read -r stat </proc/$$/stat; set -- $stat; \
                    [ $((${14} + ${15})) -lt $0 ]; do :; done";
        let ticks = rustix::param::clock_ticks_per_second();
        shell.args(["-c", &format!("sh -c '{busy}' {ticks}; true")]);
        let before = cpu_time();
        run("a busy loop", shell).expect("it ends");
        assert!(cpu_time() - before >= Duration::from_secs(1));
    }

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
