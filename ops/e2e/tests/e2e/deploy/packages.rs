//! `cargo xtask dist`.

use std::fs;
use std::path::Path;
use std::process::Command;

use conclave_e2e::{built, run};
use conclave_testkit::{Service, drop_privileges, program};

use crate::deploy::{manual, reserved_port, source};

#[test]
#[ignore = "needs dpkg-deb, systemd-analyze"]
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
    assert!(shell("dpkg-deb --field *.deb Depends").starts_with("libc6 (>= 2."));
    assert!(shell("zcat tar/share/man/man1/conclave-kv-put.1.gz").contains("\\-\\-cas"));
    assert!(shell("zcat tar/share/man/man1/conclaved-server.1.gz").contains("\\-\\-config"));
    shell("bash -ec '. tar/share/bash-completion/completions/conclave; complete -p conclave'");
    let notices = shell("cat tar/share/doc/conclave/THIRD-PARTY-NOTICES");
    for notice in ["==== openraft ", "aws-lc/LICENSE", "jemalloc/COPYING", "Tokio Contributors"] {
        assert!(notices.contains(notice), "the notices lack {notice}");
    }
    check_unit(&root.join("tar"));

    let port = reserved_port();
    let addresses = format!("{port}\"\\ncluster_address = \"127.0.0.1:{}", reserved_port());
    shell(&format!("sed -i 's/8200/{addresses}/; s,/var/lib,..,' deb/etc/conclave/conclave.hcl"));
    fs::write(root.join("deb/etc/conclave/pid.hcl"), "pid_file = \"../../../pid\"").unwrap();
    let mut server = Command::new(root.join("deb/usr/bin/conclaved"));
    server.args(["server", "--config", "deb/etc/conclave"]).current_dir(root).env_clear();
    let _server = Service::start(drop_privileges(&mut server), port, &root.join("log"));
    let flags = format!("-address=https://127.0.0.1:{port} -tls-skip-verify");
    shell(&format!(
        "export HOME=$PWD; tar/bin/conclave operator init {flags}; tar/bin/conclave status {flags}"
    ));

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

/// A Git install ignores `.cargo/config.toml`.
#[test]
fn the_install_command_sets_the_variables_of_other_builds() {
    let config = source(".cargo/config.toml");
    let (_, variables) = config.split_once("[env]").unwrap();
    let commands = manual::blocks("operate/install", "sh").concat();
    let is_for_builds = |line: &&str| !line.starts_with('#') && !line.starts_with("PROPTEST_");
    for line in variables.lines().filter(is_for_builds) {
        assert!(
            commands.contains(&line.replace([' ', '"'], "")),
            "docs/operate/install.md lacks {line}"
        );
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
