//! `cargo xtask check`: lints and tests what a change can affect.
//!
//! Cargo always gets `--workspace`. It then rebuilds only what changed, whereas `-p` would select
//! other features and rebuild the dependencies. The affected test programs are run directly.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::ensure;
use serde_json::Value;

use crate::marked::TestProgram;
use crate::report::Report;
use crate::{step, tidy};

/// `cargo xtask check`
#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Check what differs from this Git revision, uncommitted changes included.
    #[arg(long, default_value = "HEAD")]
    base: String,
    /// Run the tests of every crate.
    #[arg(long)]
    all: bool,
}

/// A change to one of these affects every crate.
const SHARED: [&str; 3] = ["Cargo.toml", "Cargo.lock", "rust-toolchain.toml"];

/// The crate with the core's integration tests. They need no server, so they run with unit tests.
const CORE: &str = "node/core/assembly";

/// Runs the unmarked tests of changed crates, and the unit tests of the crates that depend on them.
/// If [`CORE`] is among those, its integration tests run too.
///
/// # Errors
/// A step fails.
pub(crate) fn run(arguments: &Arguments) -> anyhow::Result<()> {
    let files = if arguments.all { vec![SHARED[0].into()] } else { changed(&arguments.base)? };
    let crates = crates(&tidy::metadata()?);
    let changed = owners(&crates, &files);
    let affected = with_dependants(&crates, &changed);
    let report = Report::new();
    format_and_tidy(&report);
    if report.command("lints", lints()) && !affected.is_empty() {
        let mut programs = Vec::new();
        report.step("build", || TestProgram::all().map(|built| programs = built));
        for program @ TestProgram { name, directory, is_unit, .. } in &programs {
            let is_quick = *is_unit || *directory == step::root().join(CORE);
            if changed.contains(directory) || (is_quick && affected.contains(directory)) {
                let mut command = program.command();
                command.arg("--quiet");
                report.command(&format!("tests of {name}"), command);
            }
        }
    }
    if affected.is_empty() {
        println!("\nNo crate differs from {}; use --base or --all to run tests.", arguments.base);
    }
    report.finish()
}

pub(crate) fn format_and_tidy(report: &Report) {
    report.command("format", step::cargo(&["fmt", "--all", "--check"]));
    report.step("tidy", tidy::run);
}

pub(crate) fn lints() -> Command {
    step::cargo(&["clippy", "--workspace", "--all-targets", "--locked", "--", "-D", "warnings"])
}

/// Paths relative to the repository root.
fn changed(base: &str) -> anyhow::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    let modified = ["diff", "-z", "--name-only", "--no-renames", base, "--"];
    for arguments in [&modified[..], &["ls-files", "-z", "--others", "--exclude-standard"]] {
        let output = Command::new("git").current_dir(step::root()).args(arguments).output()?;
        ensure!(output.status.success(), "git: {}", String::from_utf8_lossy(&output.stderr));
        files.extend(String::from_utf8(output.stdout)?.split_terminator('\0').map(PathBuf::from));
    }
    Ok(files)
}

/// A crate of the workspace. Crates are identified by their absolute directories.
struct Crate {
    directory: PathBuf,
    dependencies: Vec<PathBuf>,
    dev_dependencies: Vec<PathBuf>,
}

fn crates(metadata: &Value) -> Vec<Crate> {
    let describe = |package: &Value| {
        let paths = |dev: bool| {
            let all = package["dependencies"].as_array().into_iter().flatten();
            let of_kind = all.filter(|dependency| (dependency["kind"] == "dev") == dev);
            of_kind.filter_map(|dependency| dependency["path"].as_str()).map(Into::into).collect()
        };
        let directory = directory_of(package);
        Crate { directory, dependencies: paths(false), dev_dependencies: paths(true) }
    };
    tidy::own_packages(metadata).map(describe).collect()
}

fn directory_of(package: &Value) -> PathBuf {
    let manifest = Path::new(package["manifest_path"].as_str().unwrap_or_default());
    manifest.parent().unwrap_or(manifest).to_owned()
}

fn owners(crates: &[Crate], files: &[PathBuf]) -> BTreeSet<PathBuf> {
    let touches = |directory: &Path, file: &PathBuf| {
        SHARED.iter().any(|shared| file == Path::new(shared))
            || step::root().join(file).starts_with(directory)
    };
    let directories = crates.iter().map(|one| one.directory.clone());
    directories.filter(|directory| files.iter().any(|file| touches(directory, file))).collect()
}

/// A dev-dependency affects a crate's tests, but not the crates that depend on it.
fn with_dependants(crates: &[Crate], changed: &BTreeSet<PathBuf>) -> BTreeSet<PathBuf> {
    let grow = |set: &BTreeSet<PathBuf>, edges: fn(&Crate) -> &[PathBuf]| -> BTreeSet<PathBuf> {
        let users = crates.iter().filter(|one| edges(one).iter().any(|used| set.contains(used)));
        users.map(|one| &one.directory).chain(set).cloned().collect()
    };
    let rebuilt = crates.iter().fold(changed.clone(), |set, _| grow(&set, |one| &one.dependencies));
    grow(&rebuilt, |one| &one.dev_dependencies)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_engine_edit_affects_only_the_crates_that_link_or_test_with_it() {
        let crates = crates(&tidy::metadata().expect("cargo describes the workspace"));
        let affected = |file: &str| with_dependants(&crates, &owners(&crates, &[file.into()]));
        let expected =
            ["node/engines/transit", "node/import", "jepsen/fuzz", "node/server/conclaved", CORE]
                .map(|path| step::root().join(path));
        assert_eq!(affected("node/engines/transit/src/lib.rs"), expected.into());
        assert!(affected("node/core/mount/src/lib.rs").contains(&step::root().join("node/sim")));
        assert_eq!(affected("Cargo.lock").len(), crates.len());
        assert!(affected("README.md").is_empty());
    }
}
