//! Where each external program comes from.

use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::Command;

/// A package that provides programs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Package {
    /// Installed system-wide with `apt-get`. Its services are neither started nor enabled.
    Debian(&'static str),
    /// Installed below [`tools_directory`] with `micromamba`.
    Conda(&'static str),
}

/// The programs that `cargo xtask ci` uses.
const PROGRAMS: &[(&[&str], Package)] = &[
    (&["postgres", "initdb", "psql"], Package::Debian("postgresql")),
    (&["pgbouncer"], Package::Debian("pgbouncer")),
    (&["mariadbd", "mariadb-install-db", "mariadb"], Package::Debian("mariadb-server")),
    (&["redis-server", "redis-cli"], Package::Debian("redis-server")),
    (&["nginx"], Package::Debian("nginx")),
    (&["puppet-lint"], Package::Debian("puppet-lint")),
    (&["rubocop"], Package::Debian("rubocop")),
    (&["yamllint"], Package::Debian("yamllint")),
    (&["tinyproxy"], Package::Debian("tinyproxy-bin")),
    (&["gpg", "gpgconf"], Package::Debian("gnupg")),
    (&["openssl"], Package::Debian("openssl")),
    (&["expect"], Package::Debian("expect")),
    (&["git"], Package::Debian("git")),
    (&["jq"], Package::Debian("jq")),
    (&["osslsigncode"], Package::Debian("osslsigncode")),
    (&["rsyslogd"], Package::Debian("rsyslog")),
    (&["slapd", "slapadd"], Package::Debian("slapd")),
    (&["ldapwhoami", "ldapsearch", "ldapmodify"], Package::Debian("ldap-utils")),
    (&["softhsm2-util"], Package::Debian("softhsm2")),
    (&["sshd"], Package::Debian("openssh-server")),
    (&["ssh", "ssh-keygen"], Package::Debian("openssh-client")),
    (&["certbot"], Package::Debian("certbot")),
    (&["lego"], Package::Debian("lego")),
    (&["chromium"], Package::Debian("chromium")),
    (&["chromium-headless-shell"], Package::Debian("chromium-headless-shell")),
    (&["certutil"], Package::Debian("libnss3-tools")),
    (&["buildah"], Package::Debian("buildah")),
    (&["busybox"], Package::Debian("busybox")),
    (&["systemd-analyze"], Package::Debian("systemd")),
    (&["shellcheck"], Package::Debian("shellcheck")),
    (&["prometheus", "promtool"], Package::Debian("prometheus")),
    (&["unshare", "nsenter", "prlimit", "setpriv", "setsid"], Package::Debian("util-linux")),
    (&["script"], Package::Debian("bsdutils")),
    (&["mount"], Package::Debian("mount")),
    (&["curl"], Package::Debian("curl")),
    (&["strace"], Package::Debian("strace")),
    (&["faketime"], Package::Debian("faketime")),
    (&["readelf"], Package::Debian("binutils")),
    (&["actionlint"], Package::Conda("actionlint")),
    (&["mdbook"], Package::Conda("mdbook")),
    (&["kube-apiserver"], Package::Conda("kubernetes-server")),
    (&["kubectl"], Package::Conda("kubernetes-client")),
    (&["helm"], Package::Conda("kubernetes-helm")),
    (&["etcd"], Package::Conda("etcd")),
    (&["gitea"], Package::Conda("gitea=1.25")),
    (&["go"], Package::Conda("go")),
    (&["node", "npm"], Package::Conda("nodejs=26")),
    (&["javac"], Package::Conda("openjdk=25")),
    (&["mvn"], Package::Conda("maven")),
    (&["python3.15"], Package::Conda("python=3.15")),
    (&["vault"], Package::Conda("vault")),
    (&["consul"], Package::Conda("consul")),
    (&["sops"], Package::Conda("go-sops")),
    (&["cosign"], Package::Conda("cosign")),
    (&["terraform"], Package::Conda("terraform")),
    (&["terraform-provider-vault"], Package::Conda("terraform-provider-vault")),
];

/// The programs that only `cargo xtask soak` uses.
const SOAK_PROGRAMS: &[(&[&str], Package)] = &[
    (&["debootstrap"], Package::Debian("debootstrap")),
    (&["eatmydata"], Package::Debian("eatmydata")),
    (&["krb5kdc", "kdb5_util"], Package::Debian("krb5-kdc")),
    (&["kadmin.local"], Package::Debian("krb5-admin-server")),
    (&["kinit"], Package::Debian("krb5-user")),
    (&["mkfs.ext4"], Package::Debian("e2fsprogs")),
    (&["ip"], Package::Debian("iproute2")),
    (&["qemu-system-x86_64"], Package::Debian("qemu-system-x86")),
    (&["valgrind", "vgdb"], Package::Debian("valgrind")),
    (&["puppet"], Package::Debian("puppet-agent")),
    (&["hashicorp_key_management.so"], Package::Debian("mariadb-plugin-hashicorp-key-management")),
    (&["nomad"], Package::Conda("nomad")),
    (&["wine", "wineserver"], Package::Debian("wine")),
    (&["x86_64-w64-mingw32-gcc"], Package::Debian("gcc-mingw-w64-x86-64-win32")),
    (&["aarch64-linux-gnu-gcc"], Package::Debian("gcc-aarch64-linux-gnu")),
    (&["/usr/aarch64-linux-gnu/lib/crt1.o"], Package::Debian("libc6-dev-arm64-cross")),
    (&["qemu-aarch64"], Package::Debian("qemu-user")),
    (&["musl-gcc"], Package::Debian("musl-tools")),
    (&["g++"], Package::Debian("g++")),
    (&["nasm"], Package::Debian("nasm")),
    (&["pwsh"], Package::Conda("powershell")),
    (&["coredns"], Package::Conda("coredns")),
    (&["mongod"], Package::Conda("mongodb")),
    (&["valkey-server"], Package::Conda("valkey-server")),
];

/// Returns the path of a program, and installs it first if `CONCLAVE_TEST_INSTALL` is set.
///
/// # Panics
/// If the program is missing and cannot be installed: a test never skips.
pub fn program(name: &str) -> PathBuf {
    assert_is_marked(name);
    if let Some(path) = find(name) {
        return path;
    }
    let package = package_of(name).unwrap_or_else(|| panic!("no package is known for {name}"));
    assert!(
        std::env::var_os("CONCLAVE_TEST_INSTALL").is_some(),
        "{name} is missing; set CONCLAVE_TEST_INSTALL=1 or run `cargo xtask ci --install`"
    );
    install(package).unwrap_or_else(|error| panic!("cannot install {name}: {error}"));
    find(name).unwrap_or_else(|| panic!("{package:?} does not provide {name}"))
}

/// Returns the variables with which a program takes its wall-clock time from `FAKETIME`.
///
/// Never run `faketime` itself. It fails if a killed process with the same ID has left a semaphore.
///
/// # Panics
/// As [`program`].
pub fn faketime_variables() -> [(&'static str, &'static str); 3] {
    program("faketime");
    [
        ("LD_PRELOAD", "/usr/$LIB/faketime/libfaketimeMT.so.1"),
        ("FAKETIME_DONT_FAKE_MONOTONIC", "1"),
        // Otherwise each timed wait ends at once, and the allocator's threads use every core.
        ("FAKETIME_FORCE_MONOTONIC_FIX", "0"),
    ]
}

/// CI sets this variable for plain `cargo test`, which must pass where nothing is installed.
pub(crate) fn assert_is_marked(name: &str) {
    let is_marked = std::env::var_os("CONCLAVE_TEST_UNMARKED").is_none();
    assert!(is_marked, "mark this test with #[ignore = \"needs {name}\"]");
}

/// Returns the package that provides a program.
pub fn package_of(name: &str) -> Option<Package> {
    let mut all = PROGRAMS.iter().chain(SOAK_PROGRAMS);
    all.find(|(names, _)| names.contains(&name)).map(|(_, package)| *package)
}

/// The packages that `cargo xtask ci` needs and this machine lacks.
pub fn missing_packages() -> Vec<Package> {
    let missing =
        PROGRAMS.iter().filter(|(names, _)| names.iter().any(|name| find(name).is_none()));
    missing.map(|(_, package)| *package).collect()
}

/// Returns the path of an installed program.
///
/// Except for Go, Node, the JDK and Maven, conda programs are never taken from `PATH`: `vault` may
/// be a link to `conclave`.
pub fn find(name: &str) -> Option<PathBuf> {
    if let Some(Package::Conda(package)) = package_of(name) {
        let prefix = tools_directory().join(package);
        let installed = prefix.join(INSTALLED).exists().then(|| prefix.join("bin").join(name));
        if installed.is_some() || !matches!(name, "go" | "node" | "npm" | "javac" | "mvn") {
            return installed;
        }
    }
    let versions = std::fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    let path = std::env::var_os("PATH").unwrap_or_default();
    versions
        .map(|version| version.path().join("bin"))
        .chain(std::env::split_paths(&path))
        .chain(["/usr/sbin", "/usr/lib/mysql/plugin"].map(PathBuf::from))
        .map(|directory| directory.join(name))
        .find(|path| path.is_file())
}

/// The directory for downloaded tools: `CONCLAVE_TEST_TOOLS`, or `target/tools`.
pub fn tools_directory() -> PathBuf {
    let default = || Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target/tools");
    std::env::var_os("CONCLAVE_TEST_TOOLS").map_or_else(default, PathBuf::from)
}

/// Installs a package, as [`install_all`] does.
///
/// # Errors
/// The package manager is missing or fails.
pub fn install(package: Package) -> io::Result<()> {
    install_all(&[package])
}

/// Installs packages, and reports the progress on standard error. Concurrent callers wait for each
/// other.
///
/// # Errors
/// A package manager fails, or is missing. The latter is checked before anything is installed.
pub fn install_all(packages: &[Package]) -> io::Result<()> {
    check_installable(packages)?;
    let (debian, conda) = by_source(packages);
    std::fs::create_dir_all(tools_directory())?;
    let tools = tools_directory().canonicalize()?;
    let lock = File::create(tools.join("install.lock"))?;
    lock.lock()?;
    // Unlike `eprintln!`, this is not captured by the test harness.
    let mut progress = io::stderr();
    if !debian.is_empty() {
        writeln!(progress, "installing from Debian: {}", debian.join(" "))?;
        let mut script = Command::new(if crate::service::is_root() { "env" } else { "sudo" });
        script.args(["sh", "-c", include_str!("install-debian.sh"), "install-debian.sh"]);
        run(script.arg(&tools).args(debian))?;
    }
    for name in conda.into_iter().filter(|name| !tools.join(name).join(INSTALLED).exists()) {
        writeln!(progress, "installing from conda-forge: {name}")?;
        let mut create = Command::new("micromamba");
        create.args(["create", "-qy", "--override-channels", "-c", "conda-forge", "-p"]);
        run(create.arg(tools.join(name)).arg(name))?;
        std::fs::write(tools.join(name).join(INSTALLED), "")?;
    }
    Ok(())
}

/// Checks that this machine has the package managers that [`install_all`] would use.
///
/// # Errors
/// One is missing.
pub fn check_installable(packages: &[Package]) -> io::Result<()> {
    let (debian, conda) = by_source(packages);
    require("micromamba", &conda, MICROMAMBA_ADVICE)?;
    require("apt-get", &debian, "Install these Debian packages' programs by other means.")
}

/// The names of the Debian packages, and those of the conda packages.
fn by_source(packages: &[Package]) -> (Vec<&'static str>, Vec<&'static str>) {
    let (mut debian, mut conda) = (Vec::new(), Vec::new());
    for package in packages {
        match *package {
            Package::Debian(name) => debian.push(name),
            Package::Conda(name) => conda.push(name),
        }
    }
    (debian, conda)
}

fn require(manager: &str, packages: &[&str], advice: &str) -> io::Result<()> {
    if packages.is_empty() || find(manager).is_some() {
        return Ok(());
    }
    let packages = packages.join(", ");
    Err(io::Error::other(format!("{manager} is needed to install {packages}.\n{advice}")))
}

pub(crate) fn run(command: &mut Command) -> io::Result<()> {
    let name = command.get_program().display().to_string();
    let output = command.output().map_err(|error| io::Error::other(format!("{name}: {error}")))?;
    if output.status.success() {
        return Ok(());
    }
    Err(io::Error::other(format!("{name}: {}", String::from_utf8_lossy(&output.stderr))))
}

/// Marks a conda environment as complete.
const INSTALLED: &str = ".installed";

const MICROMAMBA_ADVICE: &str = "Put that program on PATH. It is a single file: \
    https://mamba.readthedocs.io/en/latest/installation/micromamba-installation.html";
