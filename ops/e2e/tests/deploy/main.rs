//! Packages, the image, Compose, monitoring and orchestrators, deployed as the manual describes.

#![expect(clippy::unwrap_used, reason = "test helpers fail by panicking")]

mod compose;
mod image;
mod kubernetes;
mod manual;
mod monitoring;
mod packages;
mod schedulers;

use std::net::{TcpListener, TcpStream};
use std::path::Path;

use conclave_e2e::{Api, repository, run};
use conclave_testkit::{program, wait_for};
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
    reserve(0).expect("a port is free")
}

/// Leaves a connection in `TIME_WAIT`. For a minute, the kernel then assigns the port to nobody, but
/// a server can still bind it.
fn reserve(port: u16) -> std::io::Result<u16> {
    let listener = TcpListener::bind(("127.0.0.1", port))?;
    let client = TcpStream::connect(listener.local_addr()?)?;
    drop(listener.accept()?);
    Ok(client.peer_addr()?.port())
}

/// Waits until a GET returns 200, and returns its body.
fn wait_for_path(api: &Api, path: &str) -> Value {
    wait_for(&format!("{path} at {}", api.address), || {
        let (status, body) = api.request("GET", path, Value::Null);
        (status == 200).then_some(body)
    })
}

fn wait_for_members(api: &Api, voters: usize, replicas: usize) {
    wait_for("all nodes to join", || {
        let (_, response) = api.request("GET", "sys/storage/raft/configuration", Value::Null);
        let members = items(&response["data"]["config"]["servers"]);
        let voting = members.iter().filter(|member| member["voter"] == true).count();
        (voting == voters && members.len() == voters + replicas).then_some(())
    });
}
