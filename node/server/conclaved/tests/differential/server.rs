//! An initialized and unsealed Vault or Conclave on loopback, without TLS.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::Context;
use conclave_testkit::{Service, free_port, program, wait_for};
use serde_json::{Value, json};
use tempfile::TempDir;

const RESPONSE_TIME_MAX: Duration = Duration::from_secs(120);

pub(crate) struct Server {
    pub(crate) port: u16,
    pub(crate) root_token: String,
    _service: Service,
    _directory: TempDir,
}

pub(crate) struct Response {
    pub(crate) status: u16,
    /// `null` if empty, a string if it is not JSON.
    pub(crate) body: Value,
}

impl Server {
    pub(crate) fn vault() -> anyhow::Result<Self> {
        Self::start(&program("vault"), |_| json!({"inmem": {}}))
    }

    pub(crate) fn conclave() -> anyhow::Result<Self> {
        let storage = |directory: &Path| json!({"raft": {"path": directory, "node_id": "one"}});
        Self::start(Path::new(env!("CARGO_BIN_EXE_conclaved")), storage)
    }

    fn start(program: &Path, storage: impl Fn(&Path) -> Value) -> anyhow::Result<Self> {
        let (directory, port) = (tempfile::tempdir()?, free_port());
        let config = json!({
            "api_addr": format!("http://127.0.0.1:{port}"),
            "disable_mlock": true,
            "storage": storage(&directory.path().join("data")),
            "listener": {"tcp": {
                "address": format!("127.0.0.1:{port}"),
                "cluster_address": format!("127.0.0.1:{}", free_port()),
                "tls_disable": true,
            }},
        });
        let file = directory.path().join("config.json");
        std::fs::write(&file, config.to_string())?;
        let mut command = Command::new(program);
        command.args(["server", "--config"]).arg(&file).current_dir(directory.path());
        let service = Service::start(&mut command, port, &directory.path().join("server.log"));
        let mut server =
            Self { port, root_token: String::new(), _service: service, _directory: directory };
        server.initialize()?;
        Ok(server)
    }

    fn initialize(&mut self) -> anyhow::Result<()> {
        let shares = json!({"secret_shares": 1, "secret_threshold": 1}).to_string();
        let Response { body, .. } = self.request("PUT", "sys/init", &[], &shares)?;
        let token = body["root_token"].as_str().with_context(|| format!("init: {body}"))?;
        self.root_token = token.to_owned();
        let share = json!({"key": body["keys"][0]}).to_string();
        wait_for("the server to be unsealed", || {
            self.request("PUT", "sys/unseal", &[], &share).ok()?;
            self.request("GET", "sys/health", &[], "").ok().filter(|health| health.status == 200)
        });
        Ok(())
    }

    /// Uses HTTP/1.0, so that the response is not chunked and ends with the connection.
    pub(crate) fn request(
        &self,
        method: &str,
        path: &str,
        headers: &[String],
        body: &str,
    ) -> anyhow::Result<Response> {
        let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, self.port))?;
        stream.set_read_timeout(Some(RESPONSE_TIME_MAX))?;
        let headers: String = headers.iter().flat_map(|line| [line, "\r\n"]).collect();
        let request = format!(
            "{method} /v1/{path} HTTP/1.0\r\nHost: 127.0.0.1:{}\r\nContent-Length: {}\r\n\
             {headers}\r\n{body}",
            self.port,
            body.len()
        );
        stream.write_all(request.as_bytes())?;
        let mut text = String::new();
        stream.read_to_string(&mut text)?;
        let (head, body) = text.split_once("\r\n\r\n").context("the response has no head")?;
        let status = head.split(' ').nth(1).context("the response has no status")?.parse()?;
        let body = match body {
            "" => Value::Null,
            body => serde_json::from_str(body).unwrap_or_else(|_| body.into()),
        };
        Ok(Response { status, body })
    }
}
