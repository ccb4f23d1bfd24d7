//! Database drivers run in child processes, so no database can crash a node.

use std::io::{ErrorKind, Write as _};
use std::path::Path;
use std::time::Duration;

use anyhow::ensure;
use conclave_testkit::{Api, Node, Postgres, Signal, parent_of, signal, wait_until};
use serde_json::{Value, json};

use crate::broken_databases::{self, PASSWORD};
use crate::nodes::{self, CONCLAVED};

#[test]
#[ignore = "needs postgres"]
fn responses_that_crash_a_driver_fail_only_their_connection() -> anyhow::Result<()> {
    let (directory, postgres) = (tempfile::tempdir()?, Postgres::start());
    let (node, _) = start(Path::new(CONCLAVED), directory.path());
    node.watchdog().expect_panic("a child process panicked at mysql_");
    let api = &node.api;
    for namespace in ["tenant", "other"] {
        add_namespace(api, namespace);
        add_postgres(api, namespace, &postgres);
    }
    let sessions = "SELECT pid FROM pg_stat_activity WHERE application_name = 'other'";
    let before = postgres.query(sessions).unwrap();

    for (name, mut connection, cause) in [
        ("mysql", broken_databases::mysql()?, "the driver panicked"),
        ("mongodb", broken_databases::mongodb()?, "the driver process overflowed its stack"),
        ("postgres", broken_databases::postgres()?, "the driver process exceeded its memory limit"),
    ] {
        let path = format!("tenant/database/config/{name}");
        fails(api, &path, &connection, &format!("database \"{name}\": {cause}"))?;
        (connection["verify_connection"], connection["rotation_period"]) = (json!(false), json!(5));
        api.post(&path, connection);
    }
    // From here on, only the stored rotation jobs contact the broken servers.
    wait_until("each job to crash twice", || {
        let log = node.log();
        let crashes = |name: &'static str| {
            log.lines().filter(move |l| l.contains("child process") && l.contains(name))
        };
        crashes("/mongodb").count() >= 3 && crashes("/postgres").count() >= 3
    });
    wait_until("a crashing connection to back off", || {
        fails(api, "tenant/database/rotate-root/mongodb", &json!({}), "next attempt").is_ok()
    });
    for namespace in ["tenant", "other"] {
        let user = api.get(&format!("{namespace}/database/creds/app"));
        let text = |name: &str| user["data"][name].as_str().unwrap_or_default();
        postgres.query_as(text("username"), text("password"), "").unwrap();
    }
    let after = postgres.query(sessions).unwrap();
    ensure!(!before.is_empty() && after == before, "the other namespace lost its session");
    ensure!(node.log().contains("a child process panicked at mysql_"));
    ensure!(!node.log().contains(PASSWORD));
    let metrics = api.metrics();
    ensure!(metrics.contains(r#"failures_total{kind="database",reason="memory"}"#), "{metrics}");
    Ok(())
}

#[test]
fn a_driver_process_is_confined_and_exits_with_its_node() -> anyhow::Result<()> {
    let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR"))?;
    let program = directory.path().join("conclaved");
    std::fs::hard_link(CONCLAVED, &program)?;
    let (mut node, shares) = start(&program, directory.path());
    // An upgrade replaces the file.
    std::fs::remove_file(&program)?;
    std::fs::write(&program, "another version")?;

    add_namespace(&node.api, "tenant");
    for (name, ip) in [("closing", "127.0.0.1"), ("barred", "127.0.0.2")] {
        let address = broken_databases::listen(ip, |_| Ok(()))?;
        let mut connection =
            broken_databases::connection("postgresql", format!("postgres://{address}"));
        connection["verify_connection"] = json!(false);
        node.api.post(&format!("tenant/database/config/{name}"), connection);
    }
    ensure!(node.children().is_empty(), "a child started before it was needed");
    fails(&node.api, "tenant/database/rotate-root/barred", &json!({}), "outbound_allow")?;
    let hung = start_child(&node)?;
    check_confinement(hung)?;

    signal(hung, Signal::STOP)?;
    fails(&node.api, ROTATE, &json!({}), "\"closing\": the driver process stopped responding")?;
    ensure!(start_child(&node)? != hung);

    node.api.post("sys/seal", json!({}));
    wait_until("the child of a sealed node to exit", || node.children().is_empty());
    unseal(&node, &shares);
    let orphan = start_child(&node)?;
    node.kill()?;
    wait_until("the child of a dead node to exit", || parent_of(orphan).is_none());
    Ok(())
}

#[test]
fn a_driver_within_its_own_limit_gives_way_to_a_reloaded_budget() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let (node, _) = start(Path::new(CONCLAVED), directory.path());
    add_namespace(&node.api, "tenant");
    node.configure(&json!({"memory_budget": 32 << 20}))?;
    node.signal(Signal::HUP)?;
    wait_until("the reload", || node.api.metrics().contains("memory_budget_bytes 33554432"));
    // A notice of 48 MiB that never ends.
    let address = broken_databases::listen("127.0.0.1", |mut stream| {
        stream.write_all(b"N\x03\0\0\0")?;
        stream.write_all(&vec![b'x'; 40 << 20])?;
        std::io::copy(&mut stream, &mut std::io::sink()).map(drop)
    })?;
    let url = format!("postgres://admin@{address}/app?sslmode=disable");
    let connection = broken_databases::connection("postgresql", url);
    fails(&node.api, "tenant/database/config/large", &connection, "memory_budget of 32 MiB")?;
    ensure!(node.api.metrics().contains("budget_used_bytes{kind=\"database\"} 0\n"));
    Ok(())
}

fn check_confinement(child: u32) -> anyhow::Result<()> {
    let path = |name: &str| format!("/proc/{child}/{name}");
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

/// Starts an unsealed node with a variable and a descriptor that its children must not inherit.
/// Also returns its shares.
fn start(program: &Path, base: &Path) -> (Node, Vec<String>) {
    let mut node = nodes::prepare(base, "node", &json!({"outbound_allow": ["127.0.0.1"]}));
    node.program = program.to_owned();
    let mut command = node.command_under(&["bash", "-c", r#"exec "$@" 99</dev/null"#, "bash"]);
    node.spawn(command.env("NODE_SECRET", "x")).unwrap();
    let shares = node.init(json!({"secret_shares": 1, "secret_threshold": 1}));
    unseal(&node, &shares);
    (node, shares)
}

fn unseal(node: &Node, shares: &[String]) {
    node.unseal(shares);
    node.wait_until_active();
    // The first round of housekeeping drops every pool that was cached before it.
    std::thread::sleep(Duration::from_secs(1));
}

fn add_namespace(api: &Api, name: &str) {
    api.post(&format!("sys/namespaces/{name}"), json!({}));
    api.post(&format!("{name}/sys/mounts/database"), json!({"type": "database"}));
}

/// Adds the role `app`, and leaves one session open.
fn add_postgres(api: &Api, namespace: &str, postgres: &Postgres) {
    let url = format!("{}?application_name={namespace}", postgres.connection_url());
    let mut connection = broken_databases::connection("postgresql", url);
    connection["username"] = json!(Postgres::SUPERUSER);
    connection["password"] = json!(Postgres::PASSWORD);
    connection["verify_connection"] = json!(false);
    api.post(&format!("{namespace}/database/config/real"), connection);
    let create = "CREATE ROLE \"{{name}}\" LOGIN PASSWORD '{{password}}'";
    let role = json!({"db_name": "real", "creation_statements": create});
    api.post(&format!("{namespace}/database/roles/app"), role);
    api.get(&format!("{namespace}/database/creds/app"));
}

/// Uses the connection `closing`, and returns the node's only child.
fn start_child(node: &Node) -> anyhow::Result<u32> {
    fails(&node.api, ROTATE, &json!({}), "\"closing\": error")?;
    let children = node.children();
    ensure!(children.len() == 1, "{children:?}");
    Ok(children[0])
}

/// Checks that a POST fails with an error that contains `expected`.
fn fails(api: &Api, path: &str, body: &Value, expected: &str) -> anyhow::Result<()> {
    let response = api.send("POST", path, body)?;
    let is_expected = response.text().replace("\\\"", "\"").contains(expected);
    ensure!(response.status >= 400 && is_expected, "{path}: {response}");
    Ok(())
}

const ROTATE: &str = "tenant/database/rotate-root/closing";
