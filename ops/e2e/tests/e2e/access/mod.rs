//! SSH certificates, one-time passwords and certificate login, against OpenSSH, OpenSSL, curl and Vault.

mod cert;
mod ssh;
mod ssh_vault;

use std::process::Command;

use conclave_e2e::{Cluster, run};
use conclave_testkit::program;

/// A command line without quoting, to run in the cluster's scratch directory.
fn command(cluster: &Cluster, line: &str) -> Command {
    let (name, arguments) = line.split_once(' ').unwrap();
    let mut command =
        if name == "conclave" { cluster.cli(&[]) } else { cluster.command(program(name)) };
    command.args(arguments.split_whitespace());
    command
}

#[track_caller]
fn output(cluster: &Cluster, line: &str) -> String {
    run(&mut command(cluster, line))
}

fn save(cluster: &Cluster, name: &str, text: &str) {
    std::fs::write(cluster.directory().join(name), text).unwrap();
}
