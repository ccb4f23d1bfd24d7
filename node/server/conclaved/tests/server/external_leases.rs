//! Leases on users of a real Redis. Whenever the node is killed, no user remains without a lease,
//! and no lease without its user.

use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use anyhow::{Context, ensure};
use clap::Parser;
use conclave_sdk::{Client, ErrorCode, Operation};
use conclave_server::commands::server;
use conclave_server::tls;
use conclave_testkit::Node;
use serde_json::json;

use crate::grpc::{POLLS_MAX, connect, init, pause, write};
use crate::nodes::prepare_tls;
use crate::redis::{Redis, RedisUsers};

/// The points at which the node is killed: around the steps of issuing a lease, and around its
/// revocation. With a delayed kill, the request may complete first.
const STEPS: [&str; 9] = [
    "before the lease is recorded",
    "before the user is created",
    "after the user is created",
    "0 ms later",
    "1 ms later",
    "3 ms later",
    "8 ms later",
    "before the user is removed",
    "after the user is removed",
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-server"]
async fn no_kill_leaves_a_user_without_a_lease_or_a_lease_without_its_user() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let base = directory.path();
    let redis = Redis::start(base).await?;

    let node = start(base, &redis, "never")?;
    let token = init(&node.api, 0).await?.root_token;
    let client = connect(&node.api, &token).await?;
    write(&client, "sys/mounts/redis", json!({"type": "redis-users"})).await?;

    let issued = client.logical().borrow("redis/users/2").await?;
    let user = issued.value()?;
    let text = |name: &str| user[name].as_str().unwrap_or_default();
    ensure!(issued.lease_id.starts_with("redis/users/2/") && issued.lease_duration_s == 2);
    ensure!(redis.accepts(text("username"), text("password")).await, "the user is not there");
    wait_until("the user is gone", async || Ok(redis.users().await?.is_empty())).await?;
    drop(node);

    for step in STEPS {
        let mut node = start(base, &redis, step)?;
        node.watchdog().expect_exit();
        let api = node.api.clone();
        let work = async {
            let client = connect(&api, &token).await?;
            let issued = client.logical().borrow("redis/users/600").await?;
            write(&client, "sys/leases/revoke", json!({"lease_id": issued.lease_id})).await
        };
        let exited = async {
            while node.exit_status().is_none() {
                pause().await;
            }
        };
        tokio::select! {
            done = work => {
                done.with_context(|| format!("not killed {step}"))?;
                ensure!(step.ends_with("later"), "not killed {step}");
            }
            () = exited => {}
        }
    }

    let node = start(base, &redis, "never")?;
    let client = connect(&node.api, &token).await?;
    wait_until("each lease has its user", async || {
        Ok(leases(&client).await? == Some(redis.users().await?.len()))
    })
    .await?;
    write(&client, "sys/leases/revoke-prefix/redis", json!({})).await?;
    ensure!(redis.users().await?.is_empty(), "a user had no lease");
    ensure!(leases(&client).await? == Some(0));
    Ok(())
}

/// The number of leases; `None` while one of them is still pending.
async fn leases(client: &Client) -> anyhow::Result<Option<usize>> {
    let path = "redis/users/600";
    let list = format!("sys/leases/lookup/{path}");
    let names = match client.logical().call(Operation::List, &list, None).await {
        Ok(response) => response.value()?["keys"].clone(),
        Err(error) if error.code() == Some(ErrorCode::NotFound) => return Ok(Some(0)),
        Err(error) => return Err(error.into()),
    };
    let names = names.as_array().context("a list of names")?;
    for name in names {
        let lease = json!({"lease_id": format!("{path}/{}", name.as_str().unwrap_or_default())});
        if write(client, "sys/leases/lookup", lease).await.is_err() {
            return Ok(None);
        }
    }
    Ok(Some(names.len()))
}

async fn wait_until(
    what: &str,
    mut condition: impl AsyncFnMut() -> anyhow::Result<bool>,
) -> anyhow::Result<()> {
    for _ in 0..POLLS_MAX {
        if condition().await? {
            return Ok(());
        }
        pause().await;
    }
    anyhow::bail!("timed out waiting until {what}")
}

/// Starts a node that kills itself at this step.
fn start(base: &Path, redis: &Redis, step: &str) -> anyhow::Result<Node> {
    let mut node = prepare_tls(base, &json!({}))?;
    let mut command = Command::new(std::env::current_exe()?);
    command.args([
        "--exact",
        "external_leases::node_with_the_redis_engine",
        "--ignored",
        "--nocapture",
    ]);
    command.env(CONFIG, &node.config_file).env(SOCKET, &redis.socket).env(STEP, step);
    node.spawn(&mut command)?;
    Ok(node)
}

#[test]
#[ignore = "child: no_kill_leaves_a_user_without_a_lease_or_a_lease_without_its_user"]
fn node_with_the_redis_engine() {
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
    let mut plugins = conclave_server::plugins();
    plugins.engines.push(Arc::new(engine));
    program.server.run(plugins).expect("it runs until it is killed");
}

const CONFIG: &str = "CONCLAVE_TEST_CONFIG";
const SOCKET: &str = "CONCLAVE_TEST_REDIS";
const STEP: &str = "CONCLAVE_TEST_KILLED";
