//! Packages, the image, Compose, monitoring and orchestrators, deployed as the manual describes.

mod compose;
mod image;
mod kubernetes;
pub(crate) mod manual;
mod monitoring;
mod packages;
mod schedulers;
mod vault_metrics;

use std::path::Path;

use conclave_e2e::{Api, repository, run};
use conclave_testkit::{free_ports, program};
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
