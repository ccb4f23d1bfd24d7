//! Packages, the image, Compose, monitoring and orchestrators, deployed as the manual describes.

mod compose;
mod image;
mod kubernetes;
pub(crate) mod manual;
mod manual_cluster;
mod monitoring;
mod packages;
mod schedulers;
mod vault_metrics;

use std::path::Path;

use conclave_e2e::{Api, repository, run};
use conclave_testkit::{free_ports, program, wait_until};
use serde_json::Value;

/// A file of the repository.
fn source(path: &str) -> String {
    std::fs::read_to_string(repository(path)).expect(path)
}

fn yaml(text: &str) -> Value {
    serde_saphyr::from_str(text).expect("valid YAML")
}

#[track_caller]
fn text(value: &Value) -> &str {
    value.as_str().expect("a string")
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

fn openssl(directory: &Path, arguments: &str) -> String {
    let mut command = std::process::Command::new(program("openssl"));
    run(command.current_dir(directory).args(arguments.split(' ')))
}

/// A free port that stays free although its server starts seconds later.
fn reserved_port() -> u16 {
    free_ports(1).unwrap()
}

pub(crate) fn wait_for_members(api: &Api, voters: usize, replicas: usize) {
    api.retrying(&[503]).wait_for("sys/storage/raft/configuration", |response| {
        let members = items(&response["data"]["config"]["servers"]);
        let voting = members.iter().filter(|member| member["voter"] == true).count();
        voting == voters && members.len() == voters + replicas
    });
}

/// Waits until the hourly and the daily schedule have each stored a backup, and checks the audit log.
fn wait_for_backups_and_audit(backups: &Path, logs: &Path) {
    wait_until("both schedules to store a backup", || {
        let files = std::fs::read_dir(backups).into_iter().flatten().flatten();
        files.filter(|file| file.path().extension().is_some_and(|it| it == "snap")).count() >= 2
    });
    assert!(std::fs::read_to_string(logs.join("audit.log")).unwrap().contains("sys/init"));
}

#[test]
fn every_deployment_has_the_backups_and_the_audit_log_of_setup() {
    let settings = |path: &str| {
        let keys = ["rotate_", "interval", "retain", "thin_out"];
        // The chart's own test checks that its default volume gives this size.
        let text =
            source(path).replace(r#"{{ include "conclave.auditFileBytes" . }}"#, "100000000");
        let lines = text.lines().map(|line| line.replace(' ', ""));
        Vec::from_iter(lines.filter(|line| keys.iter().any(|key| line.starts_with(key))))
    };
    let expected = settings("node/server/setup/src/conclave.hcl.in");
    assert!(expected.len() >= 6, "{expected:?}");
    for path in [
        "ops/packaging/conclave.hcl",
        "ops/docker/complete.hcl",
        "ops/helm/conclave/templates/config.yaml",
        "docs/operate/manual-cluster.md",
    ] {
        assert_eq!(settings(path), expected, "{path}");
    }
}
