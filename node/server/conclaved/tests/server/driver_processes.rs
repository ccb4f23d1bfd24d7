//! Database drivers run in child processes, so no database can end a node.

use std::io::ErrorKind;
use std::path::Path;

use anyhow::{Context, bail, ensure};
use conclave_testkit::Postgres;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use crate::broken_databases::{self, PASSWORD};
use crate::plain::{Process, pause};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn responses_that_crash_a_driver_fail_only_their_connection() -> anyhow::Result<()> {
    let (directory, postgres) = (tempfile::tempdir()?, Postgres::start());
    let node = Node::start("", directory.path()).await?;
    for namespace in ["tenant", "other"] {
        node.add_namespace(namespace).await?;
        node.add_postgres(namespace, &postgres).await?;
    }
    let sessions = "SELECT pid FROM pg_stat_activity WHERE application_name = 'other'";
    let sessions = || postgres.query(sessions).map_err(anyhow::Error::msg);
    let before = sessions()?;

    for (name, mut connection, cause) in [
        ("mysql", broken_databases::mysql()?, "the driver panicked"),
        ("mongodb", broken_databases::mongodb()?, "the driver process overflowed its stack"),
        ("postgres", broken_databases::postgres()?, "the driver process exceeded its memory limit"),
    ] {
        let (path, expected) =
            (format!("tenant/database/config/{name}"), format!("database \"{name}\": {cause}"));
        node.fails(&path, &connection, &expected).await?;
        (connection["verify_connection"], connection["rotation_period"]) = (json!(false), json!(5));
        node.call("POST", &path, &connection).await?;
    }
    // From here on, only the stored rotation jobs contact the broken servers.
    until("each job to crash twice", async || {
        let log = node.log();
        let crashes = |name: &'static str| {
            log.lines().filter(move |l| l.contains("child process") && l.contains(name))
        };
        crashes("/mongodb").count() >= 3 && crashes("/postgres").count() >= 3
    })
    .await?;
    until("a crashing connection to back off", async || {
        node.fails("tenant/database/rotate-root/mongodb", &json!({}), "next attempt").await.is_ok()
    })
    .await?;
    for namespace in ["tenant", "other"] {
        let user = node.call("GET", &format!("{namespace}/database/creds/app"), &json!({})).await?;
        let text = |name: &str| user["data"][name].as_str().unwrap_or_default();
        postgres.query_as(text("username"), text("password"), "").map_err(anyhow::Error::msg)?;
    }
    ensure!(!before.is_empty() && sessions()? == before, "the other namespace lost its session");
    ensure!(!node.log().contains(PASSWORD));
    let (_, metrics) = node.send("GET", "sys/metrics?format=prometheus", &json!({})).await?;
    ensure!(metrics.contains(r#"failures_total{kind="database",reason="memory"}"#), "{metrics}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_driver_process_is_confined_and_ends_with_its_node() -> anyhow::Result<()> {
    let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR"))?;
    let program = directory.path().join("conclaved");
    std::fs::hard_link(env!("CARGO_BIN_EXE_conclaved"), &program)?;
    let wrapper = format!(r#"bash -c 'exec "{}" "$@" 99</dev/null'"#, program.display());
    let mut node = Node::start(&wrapper, directory.path()).await?;
    // An upgrade replaces the file.
    std::fs::remove_file(&program)?;
    std::fs::write(&program, "another version")?;

    node.add_namespace("tenant").await?;
    for (name, ip) in [("closing", "127.0.0.1"), ("barred", "127.0.0.2")] {
        let address = broken_databases::listen(ip, |_| Ok(()))?;
        let mut connection =
            broken_databases::connection("postgresql", format!("postgres://{address}"));
        connection["verify_connection"] = json!(false);
        node.call("POST", &format!("tenant/database/config/{name}"), &connection).await?;
    }
    ensure!(node.children().is_empty(), "a child started before it was needed");
    node.fails("tenant/database/rotate-root/barred", &json!({}), "outbound_allow").await?;
    let hung = node.start_child().await?;
    check_confinement(hung)?;

    kill_process(hung, Signal::STOP)?;
    node.fails(ROTATE, &json!({}), "\"closing\": the driver process stopped responding").await?;
    ensure!(node.start_child().await? != hung);

    node.call("POST", "sys/seal", &json!({})).await?;
    until("the child of a sealed node to end", async || node.children().is_empty()).await?;
    node.unseal().await?;
    let orphan = node.start_child().await?;
    node.process.child.kill()?;
    until("the child of a dead node to end", async || parent_of(orphan).is_none()).await
}

fn check_confinement(child: Pid) -> anyhow::Result<()> {
    let path = |name: &str| format!("/proc/{}/{name}", child.as_raw_pid());
    let arguments = std::fs::read_to_string(path("cmdline"))?;
    ensure!(arguments.ends_with("/conclaved\0child-process\0database\0"), "{arguments:?}");
    let limits = std::fs::read_to_string(path("limits"))?;
    let limits = limits.split_whitespace().collect::<Vec<_>>().join(" ");
    for limit in ["data size 268435456 268435456", "core file size 0 0"] {
        ensure!(limits.contains(limit), "{limits}");
    }
    match std::fs::read_to_string(path("environ")) {
        // Only root can inspect a process that is not dumpable.
        Err(error) => ensure!(error.kind() == ErrorKind::PermissionDenied, "{error}"),
        Ok(environment) => {
            ensure!(!environment.contains("NODE_SECRET"), "the environment was inherited");
            ensure!(!std::fs::exists(path("fd/99"))?, "a descriptor was inherited");
        }
    }
    Ok(())
}

struct Node {
    process: Process,
    init: Value,
}

impl Node {
    async fn start(wrapper: &str, base: &Path) -> anyhow::Result<Self> {
        let config = json!({"outbound_allow": ["127.0.0.1"]});
        let process =
            Process::start_under(wrapper, base, "node", &config, &[("NODE_SECRET", "x")])?;
        process.wait("sys/seal-status", |status| status["initialized"] == false).await?;
        let mut node = Self { process, init: Value::Null };
        let shares = json!({"secret_shares": 1, "secret_threshold": 1});
        node.init = node.call("POST", "sys/init", &shares).await?;
        node.unseal().await?;
        Ok(node)
    }

    async fn unseal(&self) -> anyhow::Result<()> {
        self.call("POST", "sys/unseal", &json!({"key": self.init["keys"][0]})).await?;
        let is_active = |health: &Value| health["sealed"] == false && health["standby"] == false;
        self.process.wait("sys/health", is_active).await?;
        // The first round of housekeeping drops every pool that was cached before it.
        for _ in 0..10 {
            pause().await;
        }
        Ok(())
    }

    async fn add_namespace(&self, name: &str) -> anyhow::Result<()> {
        self.call("POST", &format!("sys/namespaces/{name}"), &json!({})).await?;
        let mount = json!({"type": "database"});
        self.call("POST", &format!("{name}/sys/mounts/database"), &mount).await.map(drop)
    }

    /// Adds the role `app`, and leaves one session open.
    async fn add_postgres(&self, namespace: &str, postgres: &Postgres) -> anyhow::Result<()> {
        let url = format!("{}?application_name={namespace}", postgres.connection_url());
        let mut connection = broken_databases::connection("postgresql", url);
        connection["username"] = json!(Postgres::SUPERUSER);
        connection["password"] = json!(Postgres::PASSWORD);
        connection["verify_connection"] = json!(false);
        self.call("POST", &format!("{namespace}/database/config/real"), &connection).await?;
        let create = "CREATE ROLE \"{{name}}\" LOGIN PASSWORD '{{password}}'";
        let role = json!({"db_name": "real", "creation_statements": create});
        self.call("POST", &format!("{namespace}/database/roles/app"), &role).await?;
        self.call("GET", &format!("{namespace}/database/creds/app"), &json!({})).await.map(drop)
    }

    /// Uses the connection `closing`, and returns the only child.
    async fn start_child(&self) -> anyhow::Result<Pid> {
        self.fails(ROTATE, &json!({}), "\"closing\": error").await?;
        let children = self.children();
        ensure!(children.len() == 1, "{children:?}");
        Ok(children[0])
    }

    fn children(&self) -> Vec<Pid> {
        let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
        let pids =
            entries.filter_map(|entry| Pid::from_raw(entry.file_name().to_str()?.parse().ok()?));
        pids.filter(|pid| parent_of(*pid) == Some(self.process.child.id())).collect()
    }

    fn log(&self) -> String {
        std::fs::read_to_string(self.process.folder.join("node.log")).unwrap_or_default()
    }

    async fn fails(&self, path: &str, body: &Value, expected: &str) -> anyhow::Result<()> {
        let (status, response) = self.send("POST", path, body).await?;
        let is_expected = status >= 400 && response.replace("\\\"", "\"").contains(expected);
        ensure!(is_expected, "{path}: {status} {response}");
        Ok(())
    }

    async fn call(&self, method: &str, path: &str, body: &Value) -> anyhow::Result<Value> {
        let (status, response) = self.send(method, path, body).await?;
        ensure!(status < 300, "{path}: {status} {response}");
        Ok(serde_json::from_str(&response).unwrap_or_default())
    }

    async fn send(&self, method: &str, path: &str, body: &Value) -> anyhow::Result<(u16, String)> {
        let token = self.init["root_token"].as_str().unwrap_or_default();
        let body = if method == "GET" { String::new() } else { body.to_string() };
        let headers = format!("x-vault-token: {token}\r\n");
        self.process.ask(method, path, &headers, &body).await.with_context(|| self.log())
    }
}

/// `None` if the process has ended, even if nobody has reaped it.
fn parent_of(pid: Pid) -> Option<u32> {
    let stat = std::fs::read_to_string(format!("/proc/{}/stat", pid.as_raw_pid())).ok()?;
    let mut fields = stat.rsplit_once(") ")?.1.split(' ');
    fields.next().filter(|state| *state != "Z").and(fields.next()?.parse().ok())
}

async fn until(what: &str, mut holds: impl AsyncFnMut() -> bool) -> anyhow::Result<()> {
    for _ in 0..crate::cluster::POLLS_MAX {
        if holds().await {
            return Ok(());
        }
        pause().await;
    }
    bail!("timed out waiting for {what}")
}

const ROTATE: &str = "tenant/database/rotate-root/closing";
