//! Leases on what stands outside: users of a real Redis. Whenever a node is killed, no user stays
//! without a lease, and no lease without its user.

use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use clap::Parser;
use conclave_sdk::{Client, ErrorCode, Operation};
use conclave_server::commands::server;
use conclave_server::{system, tls};
use serde_json::{Value, json};

use crate::node::Node;
use crate::redis::{Redis, RedisUsers};

/// Where the program below is killed: before, between and behind the three steps of lending, and around
/// taking back. What is killed a moment later may have come to its end before.
const STEPS: [&str; 9] = [
    "before anything is intended",
    "before the user is made",
    "when the user is made",
    "0 ms later",
    "1 ms later",
    "3 ms later",
    "8 ms later",
    "before the user is removed",
    "when the user is removed",
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-server: `cargo xtask outside` runs it"]
async fn no_kill_leaves_a_user_without_a_lease_or_a_lease_without_its_user() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let base = directory.path();
    let redis = Redis::start(base).await?;
    std::fs::write(base.join("seal.key"), "07".repeat(32))?;
    let node = start(base, &redis, "never")?;
    let token = node.found_cluster().await?;
    let client = node.client(&token).await?;
    let mount = json!({"type": "redis-users"});
    client.logical().call(Operation::Write, "sys/mounts/redis", Some(&mount)).await?;

    let lent = client.logical().borrow("redis/users/2").await?;
    let user = lent.value()?;
    let text = |name: &str| user[name].as_str().unwrap_or_default();
    ensure!(lent.lease_id.starts_with("redis/users/2/") && lent.lease_duration_s == 2);
    ensure!(redis.lets_in(text("username"), text("password")).await, "the user is not there");
    wait_until("the user is gone", async || Ok(redis.users().await?.is_empty())).await?;
    drop(node);

    for step in STEPS {
        let node = start(base, &redis, step)?;
        let work = async {
            let client = node.client(&token).await?;
            let lent = client.logical().borrow("redis/users/600").await?;
            let lease = json!({"lease_id": lent.lease_id});
            client.logical().call(Operation::Write, "sys/leases/revoke", Some(&lease)).await?;
            anyhow::Ok(())
        };
        tokio::select! {
            done = work => {
                done.with_context(|| format!("not killed {step}"))?;
                ensure!(step.ends_with("later"), "not killed {step}");
            }
            ended = node.ended() => ended?,
        }
    }

    let node = start(base, &redis, "never")?;
    let client = node.client(&token).await?;
    wait_until("each lease has its user", async || {
        Ok(leases(&client).await? == Some(redis.users().await?.len()))
    })
    .await?;
    let below = "sys/leases/revoke-prefix/redis";
    client.logical().call(Operation::Write, below, Some(&json!({}))).await?;
    ensure!(redis.users().await?.is_empty(), "a user had no lease");
    ensure!(leases(&client).await? == Some(0));
    Ok(())
}

/// How many leases there are; `None` while one of them is only intended.
async fn leases(client: &Client) -> anyhow::Result<Option<usize>> {
    let path = "redis/users/600";
    let list = format!("sys/leases/lookup/{path}");
    let names = match client.logical().call(Operation::List, &list, None).await {
        Ok(answer) => answer.value()?["keys"].clone(),
        Err(error) if error.code() == Some(ErrorCode::NotFound) => return Ok(Some(0)),
        Err(error) => return Err(error.into()),
    };
    let names = names.as_array().context("a list of names")?;
    for name in names {
        let lease = json!({"lease_id": format!("{path}/{}", name.as_str().unwrap_or_default())});
        let logical = client.logical();
        if logical.call(Operation::Write, "sys/leases/lookup", Some(&lease)).await.is_err() {
            return Ok(None);
        }
    }
    Ok(Some(names.len()))
}

async fn wait_until(
    what: &str,
    mut is_so: impl AsyncFnMut() -> anyhow::Result<bool>,
) -> anyhow::Result<()> {
    for _ in 0..POLLS_MAX {
        if is_so().await? {
            return Ok(());
        }
        system::ports().clock.sleep(POLL).await;
    }
    anyhow::bail!("it never came to this: {what}")
}

/// A node that is killed at this step.
fn start(base: &Path, redis: &Redis, step: &str) -> anyhow::Result<Node> {
    Node::start_by(base, &Value::Null, |file| {
        let mut program = Command::new(std::env::current_exe().unwrap_or_default());
        let node = "outside::a_node_with_an_engine_of_its_own";
        program.args(["--exact", node, "--ignored", "--nocapture"]);
        program.env(CONFIG, file).env(SOCKET, &redis.socket).env(STEP, step);
        program
    })
}

#[test]
#[ignore = "the test before runs it as a program of its own"]
fn a_node_with_an_engine_of_its_own() {
    #[derive(Parser)]
    struct Program {
        #[command(flatten)]
        server: server::Arguments,
    }
    let Some(file) = std::env::var_os(CONFIG) else { return };
    let socket = std::env::var_os(SOCKET).unwrap_or_default().into();
    let engine = RedisUsers { socket, killed_at: std::env::var(STEP).unwrap_or_default() };
    let _ = (*tls::provider()).clone().install_default();
    let program = Program::parse_from(["conclaved".into(), "--config".into(), file]);
    server::run_with(program.server, vec![Arc::new(engine)]).expect("it runs until it is killed");
}

const CONFIG: &str = "CONCLAVE_TEST_CONFIG";
const SOCKET: &str = "CONCLAVE_TEST_REDIS";
const STEP: &str = "CONCLAVE_TEST_KILLED";
const POLL: Duration = Duration::from_millis(50);
const POLLS_MAX: u32 = 600;
