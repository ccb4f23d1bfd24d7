//! `cargo xtask check`: lints and tests what a change can affect.
//!
//! Cargo always gets `--workspace`. It then rebuilds only what changed, whereas `-p` would select
//! other features and rebuild the dependencies. The affected test programs are run directly.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::ensure;

use crate::crates::{Crates, SHARED};
use crate::jobs::{self, Job};
use crate::linted::Build;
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

/// The crate with the core's integration tests. They need no server, so they run with unit tests.
const CORE: &str = "node/core/assembly";

/// Runs the unmarked tests of changed crates, and the unit tests of the crates that depend on them.
/// If [`CORE`] is among those, its integration tests run too.
///
/// # Errors
/// A step fails.
pub(crate) fn run(arguments: &Arguments) -> anyhow::Result<()> {
    let files = if arguments.all { vec![SHARED[0].into()] } else { changed(&arguments.base)? };
    let crates = Crates::load()?;
    let changed = owners(&crates, &files);
    let affected = with_dependants(&crates, &changed);
    let report = Report::new();
    let build = build_beside(&report, || format_and_tidy(&report)).unwrap_or_default();
    let is_changed = |program: &TestProgram| changed.contains(&*program.directory);
    let is_quick = |program: &TestProgram| program.is_unit || program.directory == Path::new(CORE);
    let mut programs = Vec::from_iter(build.tests.iter().filter(|program| {
        is_changed(program) || (is_quick(program) && affected.contains(&*program.directory))
    }));
    // The edited crates are the most likely to fail, and integration tests take longest.
    programs.sort_by_key(|program| (!is_changed(program), program.is_unit));
    jobs::side_by_side(programs, |program| {
        Job::new(format!("tests of {program}"), program.command()).run(&report);
    });
    if affected.is_empty() {
        println!("\nNo crate differs from {}; use --base or --all to run tests.", arguments.base);
    }
    report.write_times()?;
    report.finish()
}

/// Builds and lints the workspace while `other_steps` runs. Returns `None` if the build fails.
pub(crate) fn build_beside(report: &Report, other_steps: impl FnOnce() + Send) -> Option<Build> {
    let mut build = None;
    std::thread::scope(|scope| {
        scope.spawn(other_steps);
        report.step("build", || Build::run().map(|built| build = Some(built)));
    });
    build.inspect(|build| _ = report.step("lints", || build.check_lints()))
}

pub(crate) fn format_and_tidy(report: &Report) {
    report.command("format", step::cargo(&["fmt", "--all", "--check"]));
    report.step("tidy", tidy::run);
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

fn owners<'a>(crates: &'a Crates, files: &[PathBuf]) -> BTreeSet<&'a Path> {
    if files.iter().any(|file| SHARED.iter().any(|shared| file == Path::new(shared))) {
        return crates.all();
    }
    files.iter().filter_map(|file| crates.owner(file)).collect()
}

fn with_dependants<'a>(crates: &'a Crates, changed: &BTreeSet<&Path>) -> BTreeSet<&'a Path> {
    let mut all = crates.all();
    all.retain(|one| crates.linked_by_tests(one).iter().any(|linked| changed.contains(linked)));
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_edit_affects_only_the_crates_that_link_or_test_with_it() {
        let crates = Crates::load().expect("cargo describes the workspace");
        let affected = |file: &str| with_dependants(&crates, &owners(&crates, &[file.into()]));
        let expected =
            ["node/engines/transit", "node/import", "jepsen/fuzz", "node/server/conclaved", CORE];
        assert_eq!(affected("node/engines/transit/src/lib.rs"), expected.map(Path::new).into());
        assert!(affected("node/core/mount/src/lib.rs").contains(Path::new("node/sim")));
        assert_eq!(affected("Cargo.lock"), crates.all());
        assert!(affected("README.md").is_empty());

        let handler = affected("node/core/api/sys/src/lib.rs");
        assert!(handler.contains(Path::new(CORE)));
        for beside in ["gateway", "config", "process", "dev", "buckets"] {
            assert!(!handler.contains(&*Path::new("node/server").join(beside)), "{beside}");
        }
    }
}
