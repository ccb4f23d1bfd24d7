//! `cargo xtask cross`: compiles for other platforms, in `target/cross`.
//!
//! The standard library is built from its source, so every target works with the pinned compiler
//! and needs no download of its own.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context;
use conclave_testkit::Package;

use crate::{jobs, needs, step};

/// `cargo xtask cross`
#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Compile only for the targets whose name contains one of these.
    patterns: Vec<String>,
}

/// A platform, and what is compiled for it.
pub(crate) struct Target {
    triple: &'static str,
    /// Cargo's arguments that select the code.
    code: &'static str,
    depth: Depth,
}

enum Depth {
    /// Type-checks the Rust code. C is not compiled, so it needs no C compiler and no SDK.
    Check,
    /// Links programs. The first of these tools of the test kit is the C compiler.
    Build(&'static [&'static str]),
}

const TARGETS: [Target; 5] = [
    WINDOWS,
    ARM64,
    MUSL,
    Target { triple: "aarch64-unknown-linux-musl", code: CLI, depth: Depth::Check },
    Target { triple: "aarch64-apple-darwin", code: DEVELOPMENT, depth: Depth::Check },
];

pub(crate) const WINDOWS: Target = Target {
    triple: "x86_64-pc-windows-gnu",
    code: CLI,
    depth: Depth::Build(&["x86_64-w64-mingw32-gcc", "nasm"]),
};

pub(crate) const ARM64: Target = Target {
    triple: "aarch64-unknown-linux-gnu",
    code: "-p conclave-cli -p conclave-server",
    depth: Depth::Build(&["aarch64-linux-gnu-gcc", "/usr/aarch64-linux-gnu/lib/crt1.o"]),
};

pub(crate) const MUSL: Target = Target {
    triple: "x86_64-unknown-linux-musl",
    code: CLI,
    depth: Depth::Build(&["musl-gcc", "g++"]),
};

/// It depends on every other client crate.
const CLI: &str = "-p conclave-cli";
/// What `cargo xtask dev` compiles, with the same features.
const DEVELOPMENT: &str = "--workspace --test contract --bin conclaved --bin conclave --bin xtask";

/// Compiles for the selected targets.
///
/// # Errors
/// A pattern matches no target, a tool is missing, or the code does not compile.
pub(crate) fn run(Arguments { patterns }: &Arguments) -> anyhow::Result<()> {
    jobs::check_patterns(&TARGETS.map(|target| target.triple), patterns)?;
    let mut selected = TARGETS.iter().filter(|it| jobs::is_selected(it.triple, patterns));
    selected.try_for_each(|target| target.compile().map(drop))
}

impl Target {
    /// Returns the directory with the programs.
    ///
    /// # Errors
    /// As [`run`].
    pub(crate) fn compile(&self) -> anyhow::Result<PathBuf> {
        let (triple, name) = (self.triple, self.triple.replace('-', "_"));
        let (variable, output) = (name.to_uppercase(), directory().join(triple));
        let verb = if matches!(self.depth, Depth::Check) { "check" } else { "build" };
        let mut cargo = step::cargo(&[verb, "--locked", "--target", triple, BUILD_STD]);
        cargo.args(self.code.split_whitespace());
        cargo.env("CARGO_TARGET_DIR", directory()).env("RUSTC_BOOTSTRAP", "1");
        // Cargo has no other way to find the source outside the toolchain's directory.
        cargo.env("__CARGO_TESTS_ONLY_SRC_ROOT", standard_library()?);
        let runtime = output.join("runtime");
        std::fs::create_dir_all(&runtime)?;
        match self.depth {
            Depth::Check => {
                let jemalloc = runtime.join("libjemalloc.a");
                if !jemalloc.exists() {
                    std::fs::write(&jemalloc, "!<arch>\n")?;
                }
                cargo.env(format!("{variable}_JEMALLOC_OVERRIDE"), jemalloc);
                cargo.env(format!("CC_{name}"), "true").env(format!("AR_{name}"), "true");
            }
            Depth::Build(tools) => {
                needs::programs(tools)?;
                let mut flags = format!("-Copt-level=0 -L{}", runtime.display());
                if triple.ends_with("windows-gnu") {
                    build_startup_objects(triple, &runtime)?;
                } else if triple.ends_with("musl") {
                    build_unwinder(tools[0], &runtime)?;
                    // `musl-gcc` brings the start-up code, but cannot link it at any address.
                    flags += " -Clink-self-contained=no -Crelocation-model=static";
                }
                cargo.env(format!("CARGO_TARGET_{variable}_RUSTFLAGS"), flags);
                cargo.env(format!("CARGO_TARGET_{variable}_LINKER"), tools[0]);
                cargo.env(format!("CC_{name}"), tools[0]).env(format!("CFLAGS_{name}"), "-O0");
            }
        }
        step::run(triple, cargo)?;
        Ok(output.join("debug"))
    }
}

/// Builds the objects that MinGW programs link, which Cargo does not.
fn build_startup_objects(triple: &str, output: &Path) -> anyhow::Result<()> {
    for name in ["rsbegin", "rsend"] {
        let mut rustc = Command::new("rustc");
        rustc.current_dir(step::root()).env("RUSTC_BOOTSTRAP", "1");
        rustc.args(["--target", triple, "--emit=obj", "--out-dir"]).arg(output);
        rustc.arg(standard_library()?.join(format!("rtstartup/{name}.rs")));
        step::run(name, rustc)?;
    }
    Ok(())
}

/// Builds the `libunwind.a` that static programs link. Its source comes with the standard library's.
fn build_unwinder(compiler: &str, output: &Path) -> anyhow::Result<()> {
    let mut shell = Command::new("sh");
    shell.current_dir(output).args(["-ec", BUILD_UNWINDER, compiler]);
    shell.arg(standard_library()?.join("../src/llvm-project/libunwind"));
    step::run("libunwind", shell)
}

const BUILD_UNWINDER: &str = r#"for file in libunwind.cpp UnwindLevel1.c UnwindLevel1-gcc-ext.c \
    UnwindRegistersRestore.S UnwindRegistersSave.S
do
    "$0" -c -w -DNDEBUG -D_LIBUNWIND_IS_NATIVE_ONLY -fno-exceptions -fno-rtti -funwind-tables \
        -I"$1/include" "$1/src/$file"
done
ar rcs libunwind.a ./*.o"#;

/// Returns the directory of the standard library's source: the toolchain's own, or else that from
/// conda-forge, which it installs if necessary.
fn standard_library() -> anyhow::Result<PathBuf> {
    const LIBRARY: &str = "lib/rustlib/src/rust/library";
    let mut rustc = Command::new("rustc");
    let sysroot = rustc.current_dir(step::root()).arg("--print=sysroot").output()?.stdout;
    let own = Path::new(str::from_utf8(&sysroot)?.trim()).join(LIBRARY);
    if own.exists() {
        return Ok(own);
    }
    let library = conclave_testkit::tools_directory().join(SOURCE).join(LIBRARY);
    if !library.exists() {
        anyhow::ensure!(needs::may_install(), needs::Missing(SOURCE.into()));
        conclave_testkit::install(Package::Conda(SOURCE)).context(
            "the standard library's source is missing; run `rustup component add rust-src`",
        )?;
    }
    library.canonicalize().context(SOURCE)
}

fn directory() -> PathBuf {
    step::root().join("target/cross")
}

const BUILD_STD: &str = "-Zbuild-std=std,panic_unwind";
/// It must match the compiler.
const SOURCE: &str = concat!("rust-src=", env!("CARGO_PKG_RUST_VERSION"));
