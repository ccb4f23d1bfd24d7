//! `cargo xtask dist`: a tarball and a Debian package for this machine's architecture.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context;

use crate::step;

#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Package the programs in this directory instead of building them.
    #[arg(long, value_name = "DIRECTORY")]
    programs: Option<PathBuf>,
    /// Where to write the packages. The default is `target/packages`.
    #[arg(long, value_name = "DIRECTORY")]
    output: Option<PathBuf>,
    /// Do not compress the packages.
    #[arg(long)]
    uncompressed: bool,
}

/// Writes the packages and `SHA256SUMS`.
///
/// # Errors
/// The build fails, or `strip`, `readelf`, `tar`, `gzip` or `dpkg-deb` is missing.
pub(crate) fn run(arguments: &Arguments) -> anyhow::Result<()> {
    let programs = match &arguments.programs {
        Some(directory) => step::programs(Some(directory))?,
        None => {
            let mut build = step::cargo(&["build", "--profile", "dist", "--locked"]);
            build.args(["-p", "conclave-server", "-p", "conclave-cli"]);
            step::run("programs", build)?;
            step::built_folder()?.with_file_name("dist")
        }
    };
    let default_output = step::built_folder()?.with_file_name("packages");
    let output = std::path::absolute(arguments.output.as_ref().unwrap_or(&default_output))?;
    fs::create_dir_all(&output).with_context(|| format!("creating {}", output.display()))?;
    // The modes in the packages must not depend on the caller's umask.
    rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o022));
    let staging = tempfile::tempdir_in(&output)?;
    let root = staging.path().join("root");
    stage(&programs, &root.join("usr"))?;
    let compress = !arguments.uncompressed;
    // The programs may be of another release than this tree.
    let banner = capture(Command::new(programs.join("conclaved")).arg("--version"))?;
    let version = banner.split_whitespace().nth(1).context("`conclaved --version` has none")?;
    let packages =
        [tarball(&root, &output, version, compress)?, debian(&root, &output, version, compress)?];
    let sums = capture(Command::new("sha256sum").args(&packages).current_dir(&output))?;
    write(&output.join("SHA256SUMS"), &sums)?;
    for package in packages.map(|name| output.join(name)) {
        println!("{} ({} MB)", package.display(), fs::metadata(&package)?.len() / 1_000_000);
    }
    Ok(())
}

/// Fills a prefix that works as `/usr` and as `/usr/local`.
fn stage(programs: &Path, prefix: &Path) -> anyhow::Result<()> {
    let (bin, man) = (prefix.join("bin"), prefix.join("share/man/man1"));
    fs::create_dir_all(&bin)?;
    fs::create_dir_all(&man)?;
    for name in ["conclave", "conclaved"] {
        capture(Command::new("strip").arg("-o").args([bin.join(name), programs.join(name)]))?;
        capture(Command::new(bin.join(name)).arg("man").arg(&man))?;
    }
    capture(Command::new("gzip").arg("-9nr").arg(&man))?;
    for (shell, path) in COMPLETIONS {
        let script = capture(Command::new(bin.join("conclave")).args(["completion", shell]))?;
        write(&prefix.join(path), &script)?;
    }
    for (from, to) in FILES {
        write(&prefix.join(to), &source(from)?)?;
    }
    let notices = capture(&mut Command::new(step::root().join("ops/packaging/notices.sh")))?;
    write(&prefix.join("share/doc/conclave/THIRD-PARTY-NOTICES"), &notices)?;
    // `conclaved` creates files that only their owner can read.
    capture(Command::new("chmod").args(["-R", "a+rX"]).arg(prefix)).map(drop)
}

fn tarball(root: &Path, output: &Path, version: &str, compress: bool) -> anyhow::Result<String> {
    let directory = format!("conclave-{version}-linux-{}", std::env::consts::ARCH);
    let name = format!("{directory}.tar{}", if compress { ".gz" } else { "" });
    let mut tar = Command::new("tar");
    tar.current_dir(root).args(["--owner=0", "--group=0", "--sort=name"]);
    tar.arg(format!("--transform=s,^usr,{directory},"));
    capture(tar.arg("-caf").arg(output.join(&name)).arg("usr"))?;
    Ok(name)
}

fn debian(root: &Path, output: &Path, version: &str, compress: bool) -> anyhow::Result<String> {
    let zsh = root.join("usr/share/zsh");
    fs::rename(zsh.join("site-functions"), zsh.join("vendor-completions"))?;
    // `postinst` copies the configuration once: dpkg would replace an unedited conffile in an upgrade.
    fs::create_dir_all(root.join("etc/conclave"))?;
    for name in ["postinst", "prerm", "postrm"] {
        let script = root.join("DEBIAN").join(name);
        write(&script, &source(&format!("ops/packaging/debian/{name}"))?)?;
        fs::set_permissions(script, fs::Permissions::from_mode(0o755))?;
    }
    let architecture = capture(Command::new("dpkg").arg("--print-architecture"))?;
    let programs = ["conclave", "conclaved"].map(|name| root.join("usr/bin").join(name));
    let libc = capture(Command::new(step::root().join("ops/packaging/glibc.sh")).args(programs))?;
    let control = source("ops/packaging/debian/control")?
        .replace("@VERSION@", version)
        .replace("@ARCHITECTURE@", architecture.trim())
        .replace("@LIBC@", libc.trim());
    write(&root.join("DEBIAN/control"), &control)?;
    let name = format!("conclave_{version}_{}.deb", architecture.trim());
    let mut build = Command::new("dpkg-deb");
    build.args([if compress { "-Zxz" } else { "-Znone" }, "--root-owner-group", "--build"]);
    capture(build.arg(root).arg(output.join(&name)))?;
    Ok(name)
}

fn source(path: &str) -> anyhow::Result<String> {
    fs::read_to_string(step::root().join(path)).with_context(|| format!("reading {path}"))
}

fn write(file: &Path, content: &str) -> anyhow::Result<()> {
    fs::create_dir_all(file.with_file_name(""))?;
    fs::write(file, content).with_context(|| format!("writing {}", file.display()))
}

fn capture(command: &mut Command) -> anyhow::Result<String> {
    let output = command.output().with_context(|| format!("running {command:?}"))?;
    let errors = String::from_utf8_lossy(&output.stderr);
    anyhow::ensure!(output.status.success(), "{command:?} failed: {errors}");
    Ok(String::from_utf8(output.stdout)?)
}

const COMPLETIONS: [(&str, &str); 3] = [
    ("bash", "share/bash-completion/completions/conclave"),
    ("fish", "share/fish/vendor_completions.d/conclave.fish"),
    ("zsh", "share/zsh/site-functions/_conclave"),
];

const FILES: [(&str, &str); 5] = [
    ("ops/packaging/conclave.service", "lib/systemd/system/conclave.service"),
    ("ops/packaging/conclave.hcl", "share/doc/conclave/conclave.hcl"),
    // Minimal systems leave out `share/doc`.
    ("ops/packaging/conclave.hcl", "share/conclave/conclave.hcl"),
    ("CHANGELOG.md", "share/doc/conclave/CHANGELOG.md"),
    ("LICENSE", "share/doc/conclave/copyright"),
];
