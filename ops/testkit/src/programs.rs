//! Where each external program comes from.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

/// A package that provides programs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Package {
    /// Installed system-wide with `apt-get`.
    Debian(&'static str),
    /// Installed below [`tools_directory`] with `micromamba`.
    Conda(&'static str),
}

const PROGRAMS: &[(&[&str], Package)] = &[
    (&["postgres", "initdb", "psql"], Package::Debian("postgresql")),
    (&["pgbouncer"], Package::Debian("pgbouncer")),
    (&["mariadbd", "mariadb-install-db"], Package::Debian("mariadb-server")),
    (&["redis-server", "redis-cli"], Package::Debian("redis-server")),
    (&["nginx"], Package::Debian("nginx")),
    (&["puppet-lint"], Package::Debian("puppet-lint")),
    (&["rubocop"], Package::Debian("rubocop")),
    (&["yamllint"], Package::Debian("yamllint")),
    (&["tinyproxy"], Package::Debian("tinyproxy-bin")),
    (&["gpg", "gpgconf"], Package::Debian("gnupg")),
    (&["openssl"], Package::Debian("openssl")),
    (&["jq"], Package::Debian("jq")),
    (&["osslsigncode"], Package::Debian("osslsigncode")),
    (&["rsyslogd"], Package::Debian("rsyslog")),
    (&["node"], Package::Debian("nodejs")),
    (&["npm"], Package::Debian("npm")),
    (&["javac"], Package::Debian("default-jdk-headless")),
    (&["mvn"], Package::Debian("maven")),
    (&["slapd", "slapadd"], Package::Debian("slapd")),
    (&["ldapwhoami", "ldapsearch", "ldapmodify"], Package::Debian("ldap-utils")),
    (&["softhsm2-util"], Package::Debian("softhsm2")),
    (&["sshd"], Package::Debian("openssh-server")),
    (&["ssh", "ssh-keygen"], Package::Debian("openssh-client")),
    (&["certbot"], Package::Debian("certbot")),
    (&["lego"], Package::Debian("lego")),
    (&["chromium"], Package::Debian("chromium")),
    (&["buildah"], Package::Debian("buildah")),
    (&["busybox"], Package::Debian("busybox")),
    (&["systemd-analyze"], Package::Debian("systemd")),
    (&["shellcheck"], Package::Debian("shellcheck")),
    (&["promtool"], Package::Debian("prometheus")),
    (&["curl"], Package::Debian("curl")),
    (&["kube-apiserver"], Package::Conda("kubernetes-server")),
    (&["kubectl"], Package::Conda("kubernetes-client")),
    (&["helm"], Package::Conda("kubernetes-helm")),
    (&["etcd"], Package::Conda("etcd")),
    (&["go"], Package::Conda("go")),
    (&["vault"], Package::Conda("vault")),
    (&["mongod"], Package::Conda("mongodb")),
    (&["valkey-server"], Package::Conda("valkey-server")),
    (&["sops"], Package::Conda("go-sops")),
    (&["cosign"], Package::Conda("cosign")),
    (&["terraform"], Package::Conda("terraform")),
    (&["terraform-provider-vault"], Package::Conda("terraform-provider-vault")),
];

/// Returns the path of a program, and installs it first if `CONCLAVE_TEST_INSTALL` is set.
///
/// # Panics
/// If the program is missing and cannot be installed: a test never skips.
pub fn program(name: &str) -> PathBuf {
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

/// Returns the package that provides a program.
pub fn package_of(name: &str) -> Option<Package> {
    PROGRAMS.iter().find(|(names, _)| names.contains(&name)).map(|(_, package)| *package)
}

/// Returns the path of an installed program.
///
/// Except for Go, conda programs are never taken from `PATH`: `vault` may be a link to `conclave`.
pub fn find(name: &str) -> Option<PathBuf> {
    if let Some(Package::Conda(package)) = package_of(name) {
        let prefix = tools_directory().join(package);
        let installed = prefix.join(INSTALLED).exists().then(|| prefix.join("bin").join(name));
        if installed.is_some() || name != "go" {
            return installed;
        }
    }
    let versions = std::fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    let path = std::env::var_os("PATH").unwrap_or_default();
    versions
        .map(|version| version.path().join("bin"))
        .chain(std::env::split_paths(&path))
        .chain([PathBuf::from("/usr/sbin")])
        .map(|directory| directory.join(name))
        .find(|path| path.is_file())
}

/// The directory for downloaded tools: `CONCLAVE_TEST_TOOLS`, or `target/tools`.
pub fn tools_directory() -> PathBuf {
    let default = || Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target/tools");
    std::env::var_os("CONCLAVE_TEST_TOOLS").map_or_else(default, PathBuf::from)
}

/// Installs a package. Concurrent callers wait for each other.
///
/// # Errors
/// The package manager is missing or fails.
pub fn install(package: Package) -> io::Result<()> {
    std::fs::create_dir_all(tools_directory())?;
    let tools = tools_directory().canonicalize()?;
    let lock = File::create(tools.join("install.lock"))?;
    lock.lock()?;
    match package {
        Package::Debian(name) => {
            apt_get(&["update"])?;
            apt_get(&["install", "--no-install-recommends", name])
        }
        Package::Conda(name) if tools.join(name).join(INSTALLED).exists() => Ok(()),
        Package::Conda(name) => {
            let mut create = Command::new("micromamba");
            create.args(["create", "-qy", "--override-channels", "-c", "conda-forge", "-p"]);
            run(create.arg(tools.join(name)).arg(name))?;
            std::fs::write(tools.join(name).join(INSTALLED), "")
        }
    }
}

fn apt_get(arguments: &[&str]) -> io::Result<()> {
    let mut command = Command::new(if crate::service::is_root() { "env" } else { "sudo" });
    run(command.args(["DEBIAN_FRONTEND=noninteractive", "apt-get", "-qqy"]).args(arguments))
}

pub(crate) fn run(command: &mut Command) -> io::Result<()> {
    let output = command.output();
    let output = output.map_err(|error| io::Error::other(format!("{command:?}: {error}")))?;
    if output.status.success() {
        return Ok(());
    }
    Err(io::Error::other(format!("{command:?}: {}", String::from_utf8_lossy(&output.stderr))))
}

/// Marks a conda environment as complete.
const INSTALLED: &str = ".installed";
