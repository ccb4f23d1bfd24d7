//! Earlier releases, built from the Git history and kept in the tools directory.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context;

use crate::jobs::Job;
use crate::{step, tidy};

/// The commits of all releases, oldest first. They have the storage formats 1, 2, 5 and 6.
pub(crate) const ALL: [&str; 4] = ["f2cf096", "7722b3db", "8f75266e", PREVIOUS];

/// The commit of the previous release.
pub(crate) const PREVIOUS: &str = "cc813b6d";
const PREVIOUS_VERSION: &str = "0.3.0";

/// The newest release whose version is below today's. A package manager upgrades only from that.
pub(crate) fn with_lower_version() -> &'static str {
    if env!("CARGO_PKG_VERSION") == PREVIOUS_VERSION { ALL[ALL.len() - 2] } else { PREVIOUS }
}

/// The arguments of `conclave-jepsen` for an upgrade. `--short` takes the same actions, with time
/// limits for a busy machine.
pub(crate) const UPGRADE: &str = "rolling-upgrade --short";

/// The path of a release's program, such as `conclaved`. It is built once.
///
/// # Errors
/// The Git history lacks the commit, or the build fails.
pub(crate) fn program(commit: &str, name: &str) -> anyhow::Result<PathBuf> {
    let directory = conclave_testkit::tools_directory().join("released").join(commit);
    std::fs::create_dir_all(&directory)?;
    // The releases' crates have the same names, so their builds overwrite each other's files.
    let lock = std::fs::File::create(directory.with_file_name("build.lock"))?;
    lock.lock()?;
    let program = directory.canonicalize()?.join(name);
    if !program.exists() {
        let (source, staged) = (tempfile::tempdir()?, program.with_extension("new"));
        build(commit, name, source.path())?;
        std::fs::copy(source.path().join("target/debug").join(name), &staged)?;
        std::fs::rename(staged, &program)?;
    }
    Ok(program)
}

/// Builds a program in `source`, with the CPU time that other work leaves.
///
/// A release has its own versions of the dependencies. The releases therefore share a build
/// directory only with each other, and hold no lock that today's `cargo test` needs.
fn build(commit: &str, name: &str, source: &Path) -> anyhow::Result<()> {
    export(commit, source)?;
    use_quick_profile(&source.join("Cargo.toml"))?;
    std::fs::copy(step::root().join(".cargo/config.toml"), source.join(".cargo/config.toml"))?;
    let mut build = step::cargo(&["build", "--quiet", "--locked", "--bin", name]);
    // The first two releases have no such features.
    let has_features = name == "conclaved" && !ALL[..2].contains(&commit);
    build.args(if has_features { &FEWER_DRIVERS[..] } else { &["--workspace"] });
    build.current_dir(source).env("CARGO_TARGET_DIR", source.join("target"));
    build.env("CARGO_BUILD_BUILD_DIR", step::built_folder()?.with_file_name("released"));
    // Its warnings are of no use, and lints take time.
    build.env("RUSTFLAGS", "--cap-lints=allow");
    let job = Job::new(format!("build of {name} of release {commit}"), build).at_low_priority();
    step::run(&job.name, job.command)
}

/// Replaces a release's build profiles with [`PROFILE`].
fn use_quick_profile(manifest: &Path) -> anyhow::Result<()> {
    let released = std::fs::read_to_string(manifest)?;
    let (rest, _) = released.split_once("\n[profile").context("a manifest has no profile")?;
    Ok(std::fs::write(manifest, [rest, PROFILE].concat())?)
}

/// A release runs for seconds, and takes minutes to compile. So only the loops that every login or
/// request needs are optimized, and there is no code for unwinding: any panic fails a test anyway.
const PROFILE: &str = r#"
[profile.dev]
codegen-units = 1
debug = false
debug-assertions = false
incremental = false
lto = "off"
overflow-checks = false
panic = "abort"

[profile.dev.package]
bcrypt.opt-level = 3
blowfish.opt-level = 3
ring.opt-level = 1
zeroize.opt-level = 1
"#;

/// Selects a server without the database drivers that no upgrade uses.
const FEWER_DRIVERS: [&str; 4] = [
    "--package=conclave-server",
    "--no-default-features",
    "--features",
    "aws,azure,gcp,postgresql",
];

/// Compiles every crate of each release but the first against today's versions of the crates that
/// it uses. That fails if a public item that they use was removed or changed.
///
/// # Errors
/// The Git history lacks the release, or a crate does not compile.
pub(crate) fn check_api() -> anyhow::Result<()> {
    tidy::check_release()?;
    for commit in ALL[1..].iter().rev() {
        check_crates(commit, Crates::Raft)?;
        check_crates(commit, Crates::Others)?;
    }
    Ok(())
}

/// A release's Raft crate needs its own version of openraft, and the crates above it need today's.
/// One workspace cannot hold both versions.
#[derive(Clone, Copy)]
enum Crates {
    Raft,
    Others,
}

fn check_crates(commit: &str, crates: Crates) -> anyhow::Result<()> {
    let source = step::root().join("target/released/api");
    if source.exists() {
        std::fs::remove_dir_all(&source)?;
    }
    export(commit, &source)?;
    let metadata = tidy::metadata()?;
    let directory_of = |name: &str| {
        let package = tidy::own_packages(&metadata).find(|package| package["name"] == name)?;
        Some(Path::new(package["manifest_path"].as_str()?).parent()?.to_owned())
    };
    let manifest = source.join("Cargo.toml");
    let original = std::fs::read_to_string(&manifest)?;
    // A lock file cannot hold two local packages with the same name and version.
    let version = format!("\nversion = \"{}\"", env!("CARGO_PKG_VERSION"));
    let redirected = redirect(&original, directory_of)?.replace(&version, "\nversion = \"0.0.0\"");
    // Nor can it hold two patch releases of one library.
    let current = std::fs::read_to_string(step::root().join("Cargo.toml"))?;
    let pin = |manifest| between(manifest, "\nssh-key = ", "\n");
    let redirected = redirected.replacen(&pin(&original)?, &pin(&current)?, 1);
    let mut check = step::cargo(&["check", "--workspace", "--lib", "--bins", "--examples"]);
    let (old, new) = match crates {
        Crates::Raft => {
            let members = between(&redirected, "\nmembers = [", "]")?;
            (members, between(&original, "\nconclave-raft = { path = ", " }")?)
        }
        Crates::Others => {
            std::fs::copy(step::root().join("Cargo.lock"), source.join("Cargo.lock"))?;
            // The simulator's `openraft-rt-sim` does not compile with today's openraft.
            check.args(["--exclude", "conclave-raft", "--exclude", "conclave-sim"]);
            let requirement = |manifest| between(manifest, "\nopenraft = ", "\n");
            (requirement(&redirected)?, requirement(&current)?)
        }
    };
    std::fs::write(manifest, redirected.replacen(&old, &new, 1))?;
    check.args(["--keep-going", "--message-format", "short", "--target-dir"]);
    check.arg(step::root().join("target")).current_dir(source);
    step::run(&format!("crates of release {commit}"), check)
}

fn between(manifest: &str, start: &str, end: &str) -> anyhow::Result<String> {
    let found = manifest.split_once(start).and_then(|(_, rest)| rest.split_once(end));
    Ok(found.with_context(|| format!("the manifest lacks `{}`", start.trim()))?.0.to_owned())
}

/// Points a workspace manifest's dependencies on our packages at other directories, and silences
/// warnings about deprecated items. Profiles are dropped, because they name ambiguous packages.
fn redirect(
    manifest: &str,
    directory_of: impl Fn(&str) -> Option<PathBuf>,
) -> anyhow::Result<String> {
    let mut redirected = String::new();
    for line in manifest.lines().take_while(|line| !line.starts_with("[profile")) {
        if let Some((name, path_and_rest)) = line.split_once(" = { path = \"") {
            let directory = directory_of(name).with_context(|| format!("{name} was removed"))?;
            let (_, rest) = path_and_rest.split_once('"').context("an unterminated path")?;
            redirected += &format!("{name} = {{ path = '{}'{rest}\n", directory.display());
        } else {
            redirected += &format!("{line}\n");
        }
        if line == "[workspace.lints.rust]" {
            redirected += "deprecated = \"allow\"\n";
        }
    }
    Ok(redirected)
}

/// Extracts a commit. Its files get the current time, or cargo would take the build of another
/// commit for theirs.
pub(crate) fn export(commit: &str, directory: &Path) -> anyhow::Result<()> {
    std::fs::create_dir_all(directory)?;
    let mut export = Command::new("bash");
    export.args(["-o", "pipefail", "-c", r#"git archive "$0" | tar -xm -C "$1""#, commit]);
    export.arg(directory).current_dir(step::root());
    step::run(&format!("source of release {commit}"), export)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dependencies_are_redirected_and_a_removed_package_is_an_error() {
        let manifest =
            "a = { path = \"old/a\", default-features = false }\nb = \"1\"\n[profile.dev]\n";
        let redirected = redirect(manifest, |name| Some(Path::new("/new").join(name)));
        let expected = "a = { path = '/new/a', default-features = false }\nb = \"1\"\n";
        assert_eq!(redirected.expect("all packages exist"), expected);
        assert_eq!(
            redirect(manifest, |_| None).expect_err("it is gone").to_string(),
            "a was removed"
        );
    }
}
