//! `cargo xtask pgo`: builds `conclaved` with profile-guided optimization.
//!
//! A request runs through much code and repeats little of it, so code layout matters. The server is
//! built with instrumentation, runs the benchmarks' loads, and is rebuilt with the resulting
//! profile (the rustc book, "Profile-guided Optimization").

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context;

use crate::needs::{self, Need};
use crate::step;

/// Writes the server and the load driver to `target/pgo`.
///
/// # Errors
/// LLVM's tools are missing, or a build or a load fails.
pub(crate) fn run() -> anyhow::Result<()> {
    let profdata = PathBuf::from(rustc_print("target-libdir")?).with_file_name("bin/llvm-profdata");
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

    // The driver gets no profile: one from Conclave would bias comparisons with other servers.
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

/// Builds the server with `-C option=path`, and copies it to `into`.
fn build_node(target: &Path, option: &str, path: &Path, into: &Path) -> anyhow::Result<()> {
    // With an explicit target, the flags do not apply to build scripts, and `target/dist` is
    // untouched.
    let host = rustc_print("host-tuple")?;
    let mut build = release(NODE);
    build.args(["--target", &host]);
    // Cargo appends this to the flags in `.cargo/config.toml`. The variables would replace both.
    let flags = serde_json::json!([format!("-C{option}={}", path.display())]);
    build.arg("--config").arg(format!("target.{host}.rustflags={flags}"));
    build.env_remove("RUSTFLAGS").env_remove("CARGO_ENCODED_RUSTFLAGS");
    step::run(&format!("{NODE}, {option}"), build)?;
    std::fs::copy(target.join(host).join("dist").join(NODE), into.join(NODE))?;
    Ok(())
}

/// Selects both packages, as the README does. Another selection would resolve other features.
fn release(program: &str) -> Command {
    let packages = ["-p", "conclave-server", "-p", DRIVER];
    let mut build = step::cargo(&["build", "--profile", "dist", "--locked", "--bin", program]);
    build.args(packages);
    build
}

fn rustc_print(what: &str) -> anyhow::Result<String> {
    let mut rustc = Command::new("rustc");
    let output = rustc.current_dir(step::root()).args(["--print", what]).output()?;
    anyhow::ensure!(output.status.success(), "`rustc --print {what}` failed");
    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}

const NODE: &str = "conclaved";
const DRIVER: &str = "conclave-benches";
/// Reads and writes over HTTP and gRPC, at the leader and at followers; logins and token creation.
const LOADS: [&str; 3] = [
    "--secrets 20000 --clients 1,16,128",
    "kv --secrets 5000 --clients 1,64",
    "logins --clients 16",
];
