//! `cargo xtask dist`, and the scripts of a release.

use std::fs;
use std::path::Path;
use std::process::Command;

use conclave_e2e::{built, repository, run};
use conclave_testkit::{Service, drop_privileges, program};
use serde_json::Value;

use crate::deploy::{reserved_port, source, wait_for_backups_and_audit};

#[test]
#[ignore = "needs dpkg-deb, systemd-analyze, unshare"]
fn the_packages_run_outside_the_checkout() {
    let directory = tempfile::tempdir().unwrap();
    let root = directory.path();
    let shell = |script: &str| run(Command::new("sh").args(["-ec", script]).current_dir(root));
    let mut dist = Command::new(built("xtask"));
    run(dist
        .args(["dist", "--uncompressed", "--programs"])
        .arg(built(""))
        .arg("--output")
        .arg(root));
    assert_eq!(shell("sha256sum --check SHA256SUMS").lines().count(), 2);

    shell("dpkg-deb --extract *.deb deb; mkdir tar; tar -xf *.tar -C tar --strip-components=1");
    shell("diff -r -x zsh deb/usr tar");
    assert_eq!(shell("dpkg-deb --contents *.deb | awk '!/^.......r-. root.root/'"), "");
    // The newest symbol decides, not the glibc of this machine.
    let minor = shell(
        r"objdump -T tar/bin/* | sed -n 's/.*GLIBC_2\.\([0-9]*\).*/\1/p' | sort -n | tail -1",
    );
    let depends = shell("dpkg-deb --field *.deb Depends");
    assert!(depends.starts_with(&format!("libc6 (>= 2.{minor})")), "{depends}");
    assert!(shell("zcat tar/share/man/man1/conclave-kv-put.1.gz").contains("\\-\\-cas"));
    assert!(shell("zcat tar/share/man/man1/conclaved-server.1.gz").contains("\\-\\-config"));
    shell("bash -ec '. tar/share/bash-completion/completions/conclave; complete -p conclave'");
    let notices = shell("cat tar/share/doc/conclave/THIRD-PARTY-NOTICES");
    for notice in ["==== openraft ", "aws-lc/LICENSE", "jemalloc/COPYING", "Tokio Contributors"] {
        assert!(notices.contains(notice), "the notices lack {notice}");
    }
    check_unit(&root.join("tar"));
    let mut dpkg = Command::new(program("unshare"));
    dpkg.args(["--map-root-user", "--mount", "--net", "sh", "-ec", include_str!("dpkg.sh"), "sh"]);
    run(dpkg.arg(repository("node/server/setup/src/earlier-example.hcl")).current_dir(root));

    let port = reserved_port();
    let addresses = format!("{port}\"\\ncluster_address = \"127.0.0.1:{}", reserved_port());
    shell(&format!(
        "mkdir -p var/log/conclave; sed 's/8200/{addresses}/; s,/var/,../../../var/,' \
         deb/usr/share/conclave/conclave.hcl >deb/etc/conclave/conclave.hcl"
    ));
    fs::write(root.join("deb/etc/conclave/pid.hcl"), "pid_file = \"../../../pid\"").unwrap();
    let mut server = Command::new(root.join("deb/usr/bin/conclaved"));
    server.args(["server", "--config", "deb/etc/conclave"]).current_dir(root).env_clear();
    let _server = Service::start(drop_privileges(&mut server), port, &root.join("log"));
    let flags = format!("-address=https://127.0.0.1:{port} -tls-skip-verify");
    let cli = |command: &str| shell(&format!("HOME=$PWD tar/bin/conclave {command}"));
    assert!(cli(&format!("operator init {flags} 2>&1 || true")).contains("-init-token-file"));
    let token_file = "-init-token-file=var/lib/conclave/.init-token";
    let created: Value =
        cli(&format!("operator init {flags} {token_file} -format=json")).parse().unwrap();
    cli(&format!("status {flags}"));
    let read = format!("read {flags} -token={} -field=enabled", created["root_token"]);
    assert_eq!(cli(&format!("{read} sys/config/safeguards")), "true");
    wait_for_backups_and_audit(&root.join("var/backups/conclave"), &root.join("var/log/conclave"));

    // `systemctl reload` runs these commands, and fails if one does.
    let unit = source("ops/packaging/conclave.service");
    let lines = unit.lines().filter_map(|line| line.strip_prefix("ExecReload="));
    let reload = Vec::from_iter(lines).join(" && ").replace("/etc/", "deb/etc/");
    let reload = format!("PATH=$PWD/deb/usr/bin:$PATH MAINPID=$(cat pid); ({reload}) 2>&1");
    shell(&reload);
    for setting in ["log_level = \"loud\"", "log_file = \"/nowhere/log\"", "listener {"] {
        fs::write(root.join("deb/etc/conclave/invalid.hcl"), setting).unwrap();
        assert!(shell(&format!("{reload} || echo failed")).ends_with("failed"), "{setting}");
    }
}

#[test]
#[ignore = "needs readelf"]
fn a_release_refuses_programs_that_would_not_load() {
    let directory = tempfile::tempdir().unwrap();
    let root = directory.path();
    let [gnu, musl] =
        ["gnu", "musl"].map(|libc| format!("{}-unknown-linux-{libc}", std::env::consts::ARCH));
    // `gettid` is in glibc since 2.30.
    fs::write(root.join("main.c"), "int gettid(void); int main(void) { return !gettid(); }")
        .unwrap();
    let compile = |target: &str, name: &str, flags: &[&str]| {
        fs::create_dir_all(root.join(target)).unwrap();
        let mut cc = Command::new("cc");
        run(cc.current_dir(root).args(flags).args(["main.c", "-o", &format!("{target}/{name}")]));
    };
    let release = |tag: &str, target: &str| {
        let mut script = Command::new(repository("ops/packaging/release.sh"));
        script.current_dir(root).env("THIRD_PARTY_NOTICES", root.join("main.c"));
        script.args([tag, "output", target]);
        script
    };
    let assert_refused = |tag: &str, target: &str, reason: &str| {
        let output = release(tag, target).output().unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && error.contains(reason), "{error}");
        assert_eq!(fs::read_dir(root.join("output/packages")).into_iter().flatten().count(), 0);
    };
    let version = env!("CARGO_PKG_VERSION");
    let tag = format!("v{version}");

    compile(&gnu, "conclave", &["-static"]);
    compile(&gnu, "conclaved", &[]);
    compile(&musl, "conclave", &[]);
    assert_refused("v0.0.1", &gnu, "Cargo.toml has the version");
    assert_refused(&tag, &gnu, "but must run on 2.28");
    assert_refused(&tag, &musl, "is not static");

    compile(&musl, "conclave", &["-static"]);
    run(&mut release(&tag, &musl));
    let name = format!("conclave-cli-{version}-linux-{}-static", std::env::consts::ARCH);
    run(Command::new("tar").current_dir(root).arg(format!("-xfoutput/packages/{name}.tar.gz")));
    run(&mut Command::new(root.join(&name).join("conclave")));
    assert!(root.join(name).join("THIRD-PARTY-NOTICES").exists());
}

/// A Git install ignores `.cargo/config.toml`.
#[test]
fn the_manual_names_the_variables_that_a_git_install_lacks() {
    let config = source(".cargo/config.toml");
    let (_, variables) = config.split_once("[env]").unwrap();
    let page = source("docs/operate/install.md");
    let is_for_builds =
        |line: &&str| !["#", "PROPTEST_", "RUST_TEST_"].iter().any(|start| line.starts_with(start));
    for line in variables.lines().filter(is_for_builds) {
        assert!(page.contains(&line.replace([' ', '"'], "")), "the page lacks {line}");
    }
}

fn check_unit(prefix: &Path) {
    let unit = prefix.join("lib/systemd/system/conclave.service");
    let server = format!("={}/bin/conclaved", prefix.display());
    fs::write(&unit, fs::read_to_string(&unit).unwrap().replace("=conclaved", &server)).unwrap();
    let analyze =
        |flags: [&str; 3]| run(Command::new(program("systemd-analyze")).args(flags).arg(&unit));
    analyze(["verify", "--man=no", "--recursive-errors=no"]);
    // An exposure of at most 2.0 out of 10.
    analyze(["security", "--offline=yes", "--threshold=20"]);
}
