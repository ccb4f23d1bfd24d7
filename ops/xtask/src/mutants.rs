//! `cargo xtask mutants`: checks with cargo-mutants that the tests catch small changes to
//! security-critical code. Only a copy of the source, in `target/mutants`, is changed.

use std::fs;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, ensure};
use clap::ValueEnum;

use crate::needs::{self, Need};
use crate::report::Report;
use crate::{sources, step};

/// `cargo xtask mutants`
#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// The areas to mutate [default: all]
    areas: Vec<Area>,
    /// The number of mutants in each area.
    #[arg(long, default_value_t = 25)]
    count: usize,
    /// The seed that selects the sample.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Keep only the sample's mutants whose name contains this text. Can be repeated.
    #[arg(long, value_name = "TEXT")]
    only: Vec<String>,
    /// Print the sample without testing it.
    #[arg(long)]
    list: bool,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Area {
    /// Policy decisions, and the kernel's checks of a request
    Authorization,
    /// Creating, authenticating, renewing and revoking tokens
    Tokens,
    /// Encryption of stored data, and its keys
    Barrier,
    /// The Raft log on disk
    Log,
}

/// Tests the sample of each area, even after one has survivors.
///
/// # Errors
/// cargo-mutants is missing, `--only` matches nothing, the tests fail without a mutant, or a mutant
/// survives.
pub(crate) fn run(arguments: &Arguments) -> anyhow::Result<()> {
    let install = vec![format!("cargo install --debug --locked --root {TOOL} {PACKAGE}")];
    needs::ensure(&[Need { what: "cargo-mutants", is_there: program().exists(), install }])?;
    let areas = if arguments.areas.is_empty() { Area::value_variants() } else { &arguments.areas };
    arguments.check_filters(areas)?;
    if arguments.list {
        for area in areas {
            let all = area.list(&step::root())?;
            let sample = arguments.sample(&all);
            println!(
                "{area:?}: {} of {} mutants\n{}\n",
                sample.len(),
                all.len(),
                sample.join("\n")
            );
        }
        return Ok(());
    }
    let (source, report) = (copy_source()?, Report::new());
    for area in areas {
        report.step(&format!("{area:?}"), || area.test(&source, arguments));
    }
    report.finish()
}

impl Arguments {
    /// Rejects a filter that matches nothing, because an empty sample would pass.
    fn check_filters(&self, areas: &[Area]) -> anyhow::Result<()> {
        if self.only.is_empty() {
            return Ok(());
        }
        let mut sample = Vec::new();
        for area in areas {
            sample.extend(self.sample(&area.list(&step::root())?));
        }
        for text in &self.only {
            ensure!(
                sample.iter().any(|name| name.contains(text)),
                "no mutant of the sample matches {text:?}; use its run's --seed and --count"
            );
        }
        Ok(())
    }

    /// The mutants with the lowest hashes. Positions are not hashed, so an edit elsewhere in a file
    /// keeps the sample.
    fn sample(&self, all: &[String]) -> Vec<String> {
        let mut seen = std::collections::BTreeMap::new();
        let mut ranked = Vec::from_iter(all.iter().map(|name| {
            let key = (name.split(':').next(), name.split_once(": ").map(|(_, change)| change));
            let occurrence = *seen.entry(key).and_modify(|count| *count += 1).or_insert(0_u32);
            (
                BuildHasherDefault::<DefaultHasher>::new().hash_one((self.seed, key, occurrence)),
                name,
            )
        }));
        ranked.sort();
        let mut sample =
            Vec::from_iter(ranked.into_iter().take(self.count).map(|(_, name)| name.clone()));
        sample.retain(|name| self.only.is_empty() || self.only.iter().any(|it| name.contains(it)));
        sample.sort();
        sample
    }
}

impl Area {
    /// The packages to mutate, each with a pattern for its files.
    fn files(self) -> &'static [(&'static str, &'static str)] {
        match self {
            Self::Authorization => &[
                ("kernel", "node/core/kernel/src/authorization/**"),
                (
                    "policy",
                    "node/core/policy/src/{acl,conditions,grant,parameters,pattern,trie}.rs",
                ),
            ],
            Self::Tokens => &[
                ("state", "node/core/state/src/tokens/**"),
                ("token-api", "node/core/api/token/src/{create,renew,revoke}.rs"),
            ],
            Self::Barrier => &[("barrier", "node/keys/barrier/src/**")],
            Self::Log => &[("store", "node/replication/store/src/log/**")],
        }
    }

    /// The tests that should catch a mutant, as arguments of `cargo test` for the mutated package.
    /// The second stage is slower, and gets only the survivors of the first.
    fn stages(self) -> [&'static str; 2] {
        let core = "--package=conclave-core --test=core";
        match self {
            Self::Authorization | Self::Tokens => ["--lib", core],
            Self::Barrier => ["--tests", core],
            Self::Log => ["--lib log::", "--tests"],
        }
    }

    fn command(self, source: &Path) -> Command {
        let mut command = Command::new(program());
        command.current_dir(source).args(["mutants", "--colors=never"]).args(EXCLUSIONS);
        command.args(EQUIVALENT.map(|name| format!("--exclude-re={name}")));
        for (package, files) in self.files() {
            command.arg(format!("--package=conclave-{package}")).arg(format!("--file={files}"));
        }
        command
    }

    /// The names of all mutants, each of the form `FILE:LINE:COLUMN: CHANGE`.
    fn list(self, source: &Path) -> anyhow::Result<Vec<String>> {
        let output = self.command(source).arg("--list").stderr(Stdio::inherit()).output()?;
        ensure!(output.status.success(), "cargo-mutants cannot list the mutants");
        let all = Vec::from_iter(String::from_utf8(output.stdout)?.lines().map(String::from));
        for (_, files) in self.files() {
            let directory = files.rsplit_once('/').map_or(*files, |(directory, _)| directory);
            ensure!(all.iter().any(|name| name.starts_with(directory)), "{files} has no mutants");
        }
        Ok(all)
    }

    fn test(self, source: &Path, arguments: &Arguments) -> anyhow::Result<()> {
        let all = self.list(source)?;
        let mut survivors = arguments.sample(&all);
        let (mut caught, mut hung, mut unviable) = (0, 0, 0);
        for (stage, tests) in (1..).zip(self.stages()) {
            if survivors.is_empty() {
                break;
            }
            let output = source.with_file_name(format!("{self:?}-{stage}").to_lowercase());
            let results = output.join("mutants.out");
            // `--iterate` skips exactly these names, whereas `--re` lets some other mutants through.
            let others = Vec::from_iter(all.iter().filter(|it| !survivors.contains(it)).cloned());
            recreate(&results)?;
            fs::write(results.join("previously_caught.txt"), others.join("\n"))?;
            let mut command = self.command(source);
            command.args(TEST_FLAGS.split(' ')).arg("--output").arg(&output);
            command.args(tests.split(' ').map(|word| format!("--cargo-arg={word}")));
            let status = command
                .env("CARGO_TARGET_DIR", source.with_file_name("build"))
                .envs(TEST_ENVIRONMENT)
                .status()?;
            // 2 reports survivors, and 3 timeouts.
            ensure!(matches!(status.code(), Some(0 | 2 | 3)), "cargo-mutants failed ({status})");
            let read = |name| fs::read_to_string(results.join(name)).context(name);
            caught += read("caught.txt")?.lines().count();
            hung += read("timeout.txt")?.lines().count();
            unviable += read("unviable.txt")?.lines().count();
            survivors = read("missed.txt")?.lines().map(String::from).collect();
        }
        let missed = survivors.len();
        println!("{self:?}: {caught} caught, {hung} hung, {unviable} unviable, {missed} survived");
        ensure!(survivors.is_empty(), "these mutants survived:\n{}", survivors.join("\n"));
        Ok(())
    }
}

fn program() -> PathBuf {
    step::root().join(TOOL).join("bin/cargo-mutants")
}

/// Copies the working tree anew, because an interrupted run leaves a mutant behind.
fn copy_source() -> anyhow::Result<PathBuf> {
    let copy = step::root().join("target/mutants/source");
    recreate(&copy)?;
    for file in sources::list(&step::root())? {
        let target = copy.join(&file);
        fs::create_dir_all(target.parent().unwrap_or(&copy))?;
        fs::copy(step::root().join(file), target)?;
    }
    Ok(copy)
}

fn recreate(directory: &Path) -> std::io::Result<()> {
    if directory.exists() {
        fs::remove_dir_all(directory)?;
    }
    fs::create_dir_all(directory)
}

const PACKAGE: &str = "cargo-mutants@27.1.0";
const TOOL: &str = "target/tools/cargo-mutants";
/// Test support, adapters and diagnostics; and default values, which few of these types have.
const EXCLUSIONS: [&str; 2] =
    ["--exclude={testing,deprecated,metrics}.rs", r"--exclude-re=Debug for|Default::default\(\)"];
/// Patterns for the mutants that cannot change the server's behavior.
const EQUIVALENT: [&str; 3] = [
    // The ID only helps to select a slot of the path cache.
    "replace PathKey::id ->",
    // The server's ledger overrides this default.
    "replace Ledger::is_full ->",
    // It repeats the last sync of a new segment. The column excludes the loop's own comparison.
    ":19: replace < with <= in zeroed",
];
const TEST_FLAGS: &str = "--in-place --iterate --caught --unviable --cap-lints=true";
/// A failure is all that counts, so property tests neither shrink nor record it.
const TEST_ENVIRONMENT: [(&str, &str); 3] = [
    ("CARGO_PROFILE_DEV_DEBUG", "0"),
    ("PROPTEST_MAX_SHRINK_ITERS", "0"),
    ("PROPTEST_DISABLE_FAILURE_PERSISTENCE", "1"),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sample_depends_on_the_seed_but_not_on_positions() {
        let sample = |seed, line: u32| {
            let all = Vec::from_iter((0..100).map(|f| format!("a.rs:{line}:1: delete ! in f{f}")));
            let arguments = Arguments { areas: vec![], count: 5, seed, only: vec![], list: true };
            arguments.sample(&all).join("\n")
        };
        assert_eq!(sample(1, 7).lines().count(), 5);
        assert_eq!(sample(1, 7), sample(1, 8).replace(":8:", ":7:"));
        assert_ne!(sample(1, 7), sample(2, 7));
    }
}
