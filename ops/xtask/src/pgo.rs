//! `cargo xtask pgo`: `conclaved`, optimised by a profile of what it is mostly asked.
//!
//! A request passes through much code, and little of it twice, so it matters which of it lies together. The node is
//! built with counters, runs the benchmarks' loads, and is built again by what was counted
//! (the rustc book, "Profile-guided Optimization").

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context;

use crate::needs::{self, Need};
use crate::step;

/// Leaves the node in `target/pgo`, with the load driver beside it.
///
/// # Errors
/// LLVM's tools are missing, or a build or a load fails.
pub(crate) fn run() -> anyhow::Result<()> {
    let profdata = PathBuf::from(rustc_says("target-libdir")?).with_file_name("bin/llvm-profdata");
    let install = vec!["rustup component add llvm-tools".to_owned()];
    needs::ensure(&[Need { what: "llvm-profdata", is_there: profdata.exists(), install }])?;

    let target =
        step::built_folder()?.parent().context("it is in the target directory")?.to_owned();
    let (folder, training) = (target.join("pgo"), target.join("pgo/training"));
    let (counts, profile) = (training.join("counts"), training.join("merged.profdata"));
    if folder.exists() {
        std::fs::remove_dir_all(&folder)?;
    }
    std::fs::create_dir_all(&training)?;

    // The driver stays as it is: optimised for our side, it would flatter it.
    step::run("load driver", release(DRIVER))?;
    for folder in [&folder, &training] {
        std::fs::copy(target.join("dist").join(DRIVER), folder.join(DRIVER))?;
    }
    build_node(&target, "profile-generate", &counts, &training)?;
    for load in LOADS {
        let mut driver = Command::new(training.join(DRIVER));
        driver.args(load.split(' ')).args(["--seconds", "1", "--turns", "1"]);
        step::run(&format!("training: {load}"), driver)?;
    }
    let mut merge = Command::new(profdata);
    merge.args(["merge", "-o"]).args([&profile, &counts]);
    step::run("profile", merge)?;
    build_node(&target, "profile-use", &profile, &folder)?;
    std::fs::remove_dir_all(&training)?;
    println!("\n{}", folder.join(NODE).display());
    Ok(())
}

/// Builds the node with `-C option=path`, and copies it `into` a folder.
fn build_node(target: &Path, option: &str, path: &Path, into: &Path) -> anyhow::Result<()> {
    // With a target that is named, build scripts go without the flags and `target/dist` stays as it is.
    let host = rustc_says("host-tuple")?;
    let mut build = release(NODE);
    build.args(["--target", &host]);
    build.env("CARGO_ENCODED_RUSTFLAGS", format!("-C{option}={}", path.display()));
    step::run(&format!("{NODE}, {option}"), build)?;
    std::fs::copy(target.join(host).join("dist").join(NODE), into.join(NODE))?;
    Ok(())
}

/// Of both packages, as the README builds them: with others cargo would choose other features.
fn release(program: &str) -> Command {
    let packages = ["-p", "conclave-server", "-p", DRIVER];
    let mut build = step::cargo(&["build", "--profile", "dist", "--locked", "--bin", program]);
    build.args(packages);
    build
}

fn rustc_says(what: &str) -> anyhow::Result<String> {
    let mut rustc = Command::new("rustc");
    let output = rustc.current_dir(step::root()).args(["--print", what]).output()?;
    anyhow::ensure!(output.status.success(), "`rustc --print {what}` failed");
    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}

const NODE: &str = "conclaved";
const DRIVER: &str = "conclave-benches";
/// Reads and writes through both doors, at leader and followers; logins and new tokens.
const LOADS: [&str; 3] = [
    "--secrets 20000 --clients 1,16,128",
    "kv --secrets 5000 --clients 1,64",
    "logins --clients 16",
];
