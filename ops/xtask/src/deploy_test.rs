//! `cargo xtask deploy-test`: follows the deployment pages of the manual in a virtual machine.
//!
//! This module provides the programs and the guest's disk. The scripts in `ops/guest` do the rest.

use std::ffi::{OsStr, OsString};
use std::fs;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::Context;
use clap::ValueEnum;

use crate::needs::{self, Missing};
use crate::report::Report;
use crate::{released, step};

/// `cargo xtask deploy-test`
#[derive(clap::Args, Default)]
pub(crate) struct Arguments {
    /// The stages to run, each in a new guest [default: all]
    stages: Vec<Stage>,
    /// Deploy `conclaved` and `conclave` from this directory [default: a release build]
    #[arg(long, value_name = "DIR")]
    programs: Option<PathBuf>,
    /// Upgrade from the programs in this directory [default: the newest release of a lower version]
    #[arg(long, value_name = "DIR")]
    released: Option<PathBuf>,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Stage {
    /// Three nodes from the Debian package under systemd, with an upgrade and a reboot
    Package,
    /// `conclaved setup` with the Debian package and with the image, and a reboot
    FirstServer,
    /// A node from the tarball under systemd
    Tarball,
    /// The manual's CI job and a plugin, from the Debian package on Debian 12 with Linux 6.1
    OldestKernel,
    /// The image, a development server and the Compose file
    Compose,
    /// A Swarm service with a secret from the agent
    Swarm,
    /// The chart, an injected pod, and an upgrade and a scale-down under writes
    Kubernetes,
    /// A cluster from `cargo install --git`, which builds the last commit
    Cargo,
}

/// The names of the stages on the command line.
pub(crate) fn stage_names() -> impl Iterator<Item = String> {
    let values = Stage::value_variants().iter().filter_map(ValueEnum::to_possible_value);
    values.map(|value| value.get_name().to_owned())
}

/// Runs the stages to the end, whatever fails. The logs stay in `target/guest/logs`.
///
/// # Errors
/// The guest or the programs cannot be built, or a stage fails.
pub(crate) fn run(arguments: &Arguments) -> anyhow::Result<()> {
    anyhow::ensure!(
        rustix::process::geteuid().is_root(),
        "building and connecting the guest needs root"
    );
    let stages =
        if arguments.stages.is_empty() { Stage::value_variants() } else { &arguments.stages };
    let path = path_with_tools(stages)?;
    let mut variables = vec![("XTASK", std::env::current_exe()?)];
    if stages != [Stage::Cargo] {
        let given = arguments.programs.as_deref();
        // Debug builds work too, but are slow under emulation.
        variables.push(("PROGRAMS", given.map_or_else(step::build_optimized, given_programs)?));
    }
    if stages.contains(&Stage::Package) {
        let program = |name| released::program(released::with_lower_version(), name);
        let build = || Ok(program("conclave").and(program("conclaved"))?.with_file_name(""));
        variables
            .push(("RELEASED", arguments.released.as_deref().map_or_else(build, given_programs)?));
    }
    if stages.contains(&Stage::OldestKernel) {
        needs::programs(&["go"])?;
        variables.push(("PLUGIN", conclave_testkit::plugins::test_plugin()));
    }
    // `cargo install --git` reuses the crates of another commit, even if their source differs.
    let earlier_build = directory().join("cargo");
    if stages.contains(&Stage::Cargo) && earlier_build.exists() {
        std::fs::remove_dir_all(earlier_build)?;
    }

    let report = Report::new();
    for stage in stages {
        let name = stage.to_possible_value().context("no stage is hidden")?.get_name().to_owned();
        let mut script = Command::new(step::root().join("ops/guest/run.sh"));
        let release = if *stage == Stage::OldestKernel { "bookworm" } else { "trixie" };
        script.env("DISK", disk(release, &path)?).env("PATH", &path).stdin(Stdio::null());
        script.arg(&name).arg(directory().join("logs").join(&name)).envs(variables.clone());
        report.command(&name, script);
    }
    report.finish()
}

/// Ensures that the stages' programs are installed, and returns a `PATH` that has them.
fn path_with_tools(stages: &[Stage]) -> anyhow::Result<OsString> {
    let mut tools = GUEST_TOOLS.to_vec();
    if stages.iter().any(|stage| matches!(stage, Stage::Swarm | Stage::Kubernetes)) {
        tools.extend(["buildah", "busybox"]);
    }
    if stages.contains(&Stage::Kubernetes) {
        tools.extend(KUBERNETES_TOOLS);
    }
    needs::programs(&tools)?;
    let (mut own, mut system) = (Vec::new(), Vec::new());
    for name in tools {
        let program = conclave_testkit::find(name).ok_or_else(|| Missing(name.to_owned()))?;
        let is_own = program.starts_with(conclave_testkit::tools_directory());
        if is_own { &mut own } else { &mut system }.push(program.with_file_name(""));
    }
    let inherited = std::env::var_os("PATH").unwrap_or_default();
    let all = own.into_iter().chain(std::env::split_paths(&inherited)).chain(system);
    Ok(std::env::join_paths(all)?)
}

fn given_programs(directory: &Path) -> anyhow::Result<PathBuf> {
    for program in ["conclave", "conclaved"].map(|name| directory.join(name)) {
        anyhow::ensure!(program.is_file(), "{} does not exist", program.display());
    }
    Ok(directory.canonicalize()?)
}

/// The directory with a Debian release's disk and kernel. It is rebuilt when its recipe changes.
fn disk(release: &str, path: &OsStr) -> anyhow::Result<PathBuf> {
    let mut hasher = DefaultHasher::new();
    for recipe in ["ops/guest/disk.sh", "ops/guest/disk"] {
        hash_files(&step::root().join(recipe), &mut hasher)?;
    }
    let (disk, digest) = (directory().join(release), hasher.finish().to_string());
    let stamp = disk.join("recipe");
    if !fs::read_to_string(&stamp).is_ok_and(|built| built == digest) {
        let log = directory().join("logs/disk.log");
        fs::create_dir_all(log.with_file_name(""))?;
        // Its mounts and processes end with it.
        let mut build = Command::new("unshare");
        build
            .args(["--pid", "--mount-proc", "--kill-child", "ops/guest/disk.sh"])
            .arg(&disk)
            .arg(release);
        build.env("PATH", path).current_dir(step::root()).stdout(fs::File::create(&log)?);
        println!("Building the guest takes about five minutes. See {}.", log.display());
        step::run("the guest's disk", build)?;
        fs::write(stamp, digest)?;
    }
    Ok(disk)
}

fn hash_files(path: &Path, hasher: &mut DefaultHasher) -> anyhow::Result<()> {
    path.file_name().hash(hasher);
    if path.is_file() {
        fs::read(path)?.hash(hasher);
        return Ok(());
    }
    let entries = fs::read_dir(path)?.map(|entry| entry.map(|entry| entry.path()));
    let mut entries = entries.collect::<Result<Vec<_>, _>>()?;
    entries.sort();
    entries.iter().try_for_each(|entry| hash_files(entry, hasher))
}

fn directory() -> PathBuf {
    step::root().join("target/guest")
}

const GUEST_TOOLS: [&str; 7] =
    ["debootstrap", "eatmydata", "mkfs.ext4", "ip", "qemu-system-x86_64", "ssh", "ssh-keygen"];

/// The package of `kube-apiserver` also has the controllers, the scheduler and the kubelet.
const KUBERNETES_TOOLS: [&str; 8] =
    ["kube-apiserver", "kubectl", "helm", "etcd", "coredns", "curl", "jq", "openssl"];

#[cfg(test)]
mod tests {
    use super::*;

    /// Otherwise only the next soak would notice that a page has changed.
    #[test]
    fn every_example_that_a_stage_runs_is_in_the_manual() {
        for stage in stage_names() {
            let script = format!("ops/guest/stages/{stage}.sh");
            let mut check = Command::new("bash");
            check.current_dir(step::root()).arg("-c").arg(
                r#"source ops/guest/common.sh
                   calls=$(grep -oP "\b(example|follow) \K[\w./-]+ '[^']+'" "$0")
                   while read -r call; do eval "example $call"; done <<<"$calls""#,
            );
            let output = check.arg(&script).output().expect("Bash runs");
            let errors = String::from_utf8_lossy(&output.stderr);
            assert!(output.status.success(), "{script}: {errors}");
        }
    }
}
