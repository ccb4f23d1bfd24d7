//! A real Vault with a transit mount.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::process::Command;

use conclave_testkit::{Service, free_port, program, wait_for};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::Transit;

pub(super) struct Vault {
    port: u16,
    _service: Service,
    _directory: TempDir,
}

impl Vault {
    pub(super) fn start() -> Self {
        let (port, directory) = (free_port(), tempfile::tempdir().unwrap());
        let mut command = Command::new(program("vault"));
        command
            .args(["server", "-dev", "-dev-no-store-token", "-dev-root-token-id=root"])
            .arg(format!("-dev-listen-address=127.0.0.1:{port}"))
            .env("HOME", directory.path());
        let service = Service::start(&mut command, port, &directory.path().join("log"));
        let vault = Self { port, _service: service, _directory: directory };
        wait_for("Vault to mount transit", || {
            let (status, _) =
                vault.request("POST", "sys/mounts/transit", &json!({"type": "transit"}));
            (status == 204).then_some(())
        });
        vault
    }

    fn request(&self, method: &str, path: &str, body: &Value) -> (u16, Value) {
        let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, self.port)).unwrap();
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let head = format!("X-Vault-Token: root\r\nContent-Length: {}", body.len());
        let request = format!("{method} /v1/{path} HTTP/1.0\r\n{head}\r\n\r\n{body}");
        stream.write_all(request.as_bytes()).unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        let (head, body) = response.split_once("\r\n\r\n").unwrap();
        (head[9..12].parse().unwrap(), serde_json::from_str(body).unwrap_or_default())
    }
}

impl Transit for Vault {
    fn send(&mut self, method: &str, path: &str, body: &Value) -> (u16, Value) {
        let (status, mut response) = self.request(method, &format!("transit/{path}"), body);
        match response.get("errors") {
            Some(errors) => (status, errors[0].as_str().unwrap_or_default().into()),
            None => (status, response["data"].take()),
        }
    }
}
