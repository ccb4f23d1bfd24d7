//! `cargo xtask fuzz`: runs the targets in `jepsen/fuzz` with `cargo fuzz`.

use crate::needs::{self, Need};
use crate::report::Report;
use crate::step;

/// `cargo xtask fuzz`
#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// The targets to run [default: all]
    targets: Vec<String>,
    /// How long each target runs.
    #[arg(long, default_value_t = 300)]
    seconds: u64,
}

/// Runs every selected target, even after one fails.
///
/// # Errors
/// A target is unknown or has a finding.
pub(crate) fn run(arguments: &Arguments) -> anyhow::Result<()> {
    let list = || step::cargo(&["fuzz", "list", "--fuzz-dir", DIRECTORY]).output();
    let (is_there, install) = (list()?.status.success(), vec![INSTALL.into()]);
    needs::ensure(&[Need { what: "cargo-fuzz", is_there, install }])?;
    let all: Vec<_> = String::from_utf8(list()?.stdout)?.lines().map(String::from).collect();
    if let Some(unknown) = arguments.targets.iter().find(|target| !all.contains(target)) {
        anyhow::bail!("unknown target {unknown:?}; choose from {}", all.join(", "));
    }
    let report = Report::new();
    for target in if arguments.targets.is_empty() { &all } else { &arguments.targets } {
        let corpus = step::root().join("target/fuzz").join(target);
        std::fs::create_dir_all(&corpus)?;
        // The parsers are safe Rust, and a sanitizer would need the nightly toolchain.
        let mut fuzz = step::cargo(&["fuzz", "run", "--dev", "--sanitizer", "none"]);
        // Under `cfg(fuzzing)`, some dependencies skip their checks.
        fuzz.args(["--no-cfg-fuzzing", "--features", "libfuzzer", "--fuzz-dir", DIRECTORY, target]);
        fuzz.arg(corpus).arg(format!("{DIRECTORY}/seeds/{target}"));
        fuzz.args(["--", "-timeout=60", &format!("-max_total_time={}", arguments.seconds)]);
        report.command(target, fuzz);
    }
    report.finish()
}

const DIRECTORY: &str = "jepsen/fuzz";
const INSTALL: &str = "cargo install --locked cargo-fuzz";
