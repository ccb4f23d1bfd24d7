//! Makes optimized builds of `conclaved` smaller, with the linker options that work on this machine.

use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::{env, fs};

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    // A program for another target cannot be tried here.
    if variable("PROFILE") != "release" || variable("HOST") != variable("TARGET") {
        return;
    }
    for option in OPTIONS.into_iter().filter(|option| works(option)) {
        println!("cargo::rustc-link-arg-bins={option}");
    }
}

/// Whether an empty program links with this option, and runs.
fn works(option: &str) -> bool {
    let program = PathBuf::from(variable("OUT_DIR")).join("probe");
    let source = program.with_extension("rs");
    let mut rustc = Command::new(variable("RUSTC"));
    rustc.arg(&source).arg("-o").arg(&program).arg(format!("-Clink-arg={option}"));
    rustc.args(variable("CARGO_ENCODED_RUSTFLAGS").split_terminator('\x1f'));
    rustc.args(env::var("RUSTC_LINKER").map(|linker| format!("-Clinker={linker}")));
    let succeeds = |command: &mut Command| {
        command.stderr(Stdio::null()).status().is_ok_and(|status| status.success())
    };
    fs::write(&source, "fn main() {}").is_ok()
        && succeeds(&mut rustc)
        && succeeds(&mut Command::new(&program))
}

fn variable(name: &str) -> String {
    env::var(name).unwrap_or_default()
}

const OPTIONS: [&str; 2] = [
    // Each crate has its own copies of generic functions. GNU ld cannot merge them.
    "-Wl,--icf=all",
    // This needs glibc 2.36.
    "-Wl,-z,pack-relative-relocs",
];
