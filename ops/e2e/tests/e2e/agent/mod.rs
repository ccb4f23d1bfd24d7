//! `conclave agent` and `conclave proxy` against real clusters.

mod auth;
mod cache;
mod certificates;
mod docker;
mod exec;
mod files;
mod namespaces;
mod proxy;
mod rotation;
mod safety;
mod telemetry;
mod templates;
mod watch;

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use conclave_e2e::{Cluster, built, run};
use conclave_testkit::{Signal, Watchdog, program, wait_for};
use serde_json::{Value, json};
use tempfile::TempDir;

/// Logs in to the role that [`cluster`] creates, and writes the token to `token`.
const AUTH: &str = r#"
auto_auth {
  method "approle" {
    config = {
      role_id_file_path = "../role-id"
      secret_id_file_path = "../secret-id"
      remove_secret_id_file_after_reading = false
    }
  }
  sink "file" { config = { path = "token" } }
}
"#;

/// Starts a cluster with an AppRole role `app`, which may do anything but read `secret/denied`.
fn cluster(nodes: u8) -> Cluster {
    let cluster = Cluster::start(nodes);
    create_role(&cluster, "");
    cluster
}

fn create_role(cluster: &Cluster, namespace: &str) {
    let post = |path: &str, body| cluster.api().post(&format!("{namespace}{path}"), body);
    let policy = r#"
        path "*" { capabilities = ["create", "read", "update", "list"] }
        path "secret/data/denied" { capabilities = ["deny"] }"#;
    post("sys/policies/acl/app", json!({"policy": policy}));
    post("sys/auth/approle", json!({"type": "approle"}));
    post("auth/approle/role/app", json!({"token_policies": "app", "role_id": "app"}));
    post("auth/approle/role/app/custom-secret-id", json!({"secret_id": "canary-id"}));
    fs::write(cluster.directory().join("role-id"), "app\n").unwrap();
    fs::write(cluster.directory().join("secret-id"), "canary-id\n").unwrap();
}

fn put(cluster: &Cluster, name: &str, data: Value) {
    cluster.api().post(&format!("secret/data/{name}"), json!({"data": data}));
}

fn template(destination: &str, contents: &str, settings: &str) -> String {
    let contents = Value::from(contents);
    format!("template {{\ndestination = {destination:?}\ncontents = {contents}\n{settings}\n}}\n")
}

/// An agent in a directory of its own, below the cluster's.
struct Agent {
    command: Command,
    process: Option<Child>,
    watchdog: Watchdog,
    directory: TempDir,
}

impl Agent {
    fn start(cluster: &Cluster, config: &str) -> Self {
        Self::new(cluster, &built("conclave"), "agent", config).spawn()
    }

    fn new(cluster: &Cluster, program: &Path, mode: &str, config: &str) -> Self {
        let directory = tempfile::tempdir_in(cluster.directory()).unwrap();
        let config = format!("vault {{ address = {:?} }}\n{config}", cluster.api().address);
        fs::write(directory.path().join("agent.hcl"), config).unwrap();
        let log = File::create(directory.path().join("output")).unwrap();
        let mut command = cluster.command(program);
        command.args([mode, "-config=agent.hcl"]).current_dir(&directory);
        command.env_remove("VAULT_TOKEN").env_remove("VAULT_ADDR").env("STAGE", "prod");
        command.stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log);
        Self { command, process: None, watchdog: Watchdog::new(mode), directory }
    }

    fn spawn(mut self) -> Self {
        self.process = Some(self.command.spawn().unwrap());
        self.watchdog.watch(&self.path("output"), 0).unwrap();
        self
    }

    /// Runs the agent until it has written its files.
    #[track_caller]
    fn run_once(&mut self) {
        let mut command = Command::new(self.command.get_program());
        let variables = self.command.get_envs().filter_map(|(name, value)| Some((name, value?)));
        command.env_clear().envs(variables).current_dir(&self.directory);
        let log = File::create(self.path("output")).unwrap();
        command.args(self.command.get_args()).arg("-exit-after-auth");
        self.process = Some(command.stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap());
        self.watchdog.watch(&self.path("output"), 0).unwrap();
        assert_eq!(self.exit_code(), 0);
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Empty if the file does not exist.
    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap_or_default()
    }

    fn mode(&self, name: &str) -> u32 {
        self.path(name).metadata().unwrap().mode() & 0o777
    }

    /// Waits until a file contains `text`, and returns the file.
    fn expect(&self, name: &str, text: &str) -> String {
        let probe = || Some(self.read(name)).filter(|contents| contents.contains(text));
        wait_for(&format!("{text:?} in {name}"), probe)
    }

    /// Waits until a file differs from `old`, and returns it.
    fn next(&self, name: &str, old: &str) -> String {
        wait_for(&format!("a change of {name}"), || Some(self.read(name)).filter(|new| new != old))
    }

    /// The host and port of the first TCP listener.
    fn address(&self) -> String {
        let log = self.expect("output", "listening on 127");
        log.split_whitespace().find(|word| word.starts_with("127.0.0.1:")).unwrap().to_owned()
    }

    /// Sends a request to one of the agent's Unix sockets.
    fn curl(&self, socket: &str, path: &str, arguments: &[&str]) -> (u16, Value) {
        self.expect("output", &format!("listening on {socket}"));
        let mut curl = Command::new(program("curl"));
        curl.env_clear().current_dir(&self.directory).args(["-qsSw", "\n%{http_code}"]);
        curl.args(["--unix-socket", socket]).args(arguments).arg(format!("http://localhost{path}"));
        let output = run(&mut curl);
        let (body, status) = output.rsplit_once('\n').unwrap();
        (status.parse().unwrap(), serde_json::from_str(body).unwrap_or_else(|_| body.into()))
    }

    /// An agent that has exited is ignored.
    fn signal(&self, signal: Signal) {
        let _ = self.process.as_ref().map(|process| conclave_testkit::signal(process.id(), signal));
    }

    fn exit_code(&mut self) -> i32 {
        let process = self.process.as_mut().unwrap();
        let status = wait_for("the agent to exit", || process.try_wait().unwrap());
        self.process = None;
        self.watchdog.check().unwrap();
        status.code().unwrap()
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let output = self.read("output");
            let lines: Vec<_> = output.lines().collect();
            eprintln!("agent output:\n{}", lines[lines.len().saturating_sub(15)..].join("\n"));
        }
        match self.process.as_mut().map(Child::try_wait) {
            Some(Ok(Some(status))) => self.watchdog.record_exit(status),
            _ => self.signal(Signal::TERM),
        }
        let _ = self.process.as_mut().map(Child::wait);
    }
}
