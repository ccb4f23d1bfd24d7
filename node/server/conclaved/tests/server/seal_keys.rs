//! Replacing the static seal key.

use std::io::Cursor;
use std::path::Path;

use anyhow::{Context, ensure};
use conclave_sdk::{Client, Config};
use serde_json::json;

use crate::operator::{Operator, config, log, until_logged};
use crate::plain::Process;

const REPLACED: &str = "static seal key replaced";

fn start(base: &Path, name: &str, key: &str, previous: Option<&str>) -> anyhow::Result<Process> {
    let mut config = config(name, key, &[]);
    if let Some(previous) = previous {
        config["seal"]["static"]["previous_key"] = json!(previous.repeat(32));
    }
    Process::start(base, name, &config, &[])
}

async fn client(node: &Process, operator: &Operator) -> anyhow::Result<Client> {
    operator.until(node, ("GET", "sys/mounts", ""), |_| true).await?;
    let mut config = Config::new([format!("http://{}", node.api)]).with_token(&operator.token);
    config.discover = false;
    Ok(Client::connect(config).await?)
}

async fn save(node: &Process, operator: &Operator) -> anyhow::Result<Vec<u8>> {
    let client = client(node, operator).await?;
    let (mut pieces, mut backup) = (client.operator().save_snapshot().await?, Vec::new());
    while let Some(piece) = pieces.next().await? {
        backup.extend_from_slice(&piece);
    }
    Ok(backup)
}

#[tokio::test]
async fn one_unseal_after_a_restore_into_a_new_cluster_unseals_all() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let lost = start(directory.path(), "lost", "01", None)?;
    let former = Operator::init(&lost).await?;
    let backup = save(&lost, &former).await?;
    drop(lost);

    let a = start(directory.path(), "a", "02", None)?;
    let operator = Operator::init(&a).await?;
    let b = Process::start(directory.path(), "b", &config("b", "02", &[&a]), &[])?;
    operator.until_voters(&[&a, &b]).await?;
    let restoring = client(&a, &operator).await?;
    restoring.operator().restore_snapshot(true, || Ok(Cursor::new(backup.clone()))).await?;
    for node in [&a, &b] {
        node.wait("sys/seal-status", |status| status["sealed"] == true).await?;
    }
    former.put(&b, "sys/unseal", &json!({"key": former.share}).to_string()).await?;
    former.until_voters(&[&a, &b]).await
}

#[tokio::test]
async fn the_key_is_replaced_once_every_running_member_has_it() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let base = directory.path();
    let a = start(base, "a", "01", None)?;
    let operator = Operator::init(&a).await?;
    let b = Process::start(base, "b", &config("b", "01", &[&a]), &[])?;
    operator.until_voters(&[&a, &b]).await?;

    drop(a);
    let a = start(base, "a", "02", Some("01"))?;
    operator.until_voters(&[&a, &b]).await?;
    if a.wait("sys/leader", |_| true).await?["is_self"] != true {
        operator.put(&b, "sys/step-down", "").await?;
    }
    until_logged(&[&a], "is not replaced yet").await?;
    ensure!(!log(&a).contains(REPLACED));

    drop(b);
    let b = start(base, "b", "02", Some("01"))?;
    until_logged(&[&a, &b], REPLACED).await?;
    drop((a, b));
    let a = start(base, "a", "02", None)?;
    let b = Process::start(base, "b", &config("b", "02", &[&a]), &[])?;
    operator.until_voters(&[&a, &b]).await
}

#[tokio::test]
async fn recovery_shares_replace_a_lost_key_and_older_backups_need_force() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let start = |key| start(directory.path(), "a", key, None);
    let node = start("01")?;
    let operator = Operator::init(&node).await?;
    operator.put(&node, "cubbyhole/a", r#"{"n":1}"#).await?;
    let backup = save(&node, &operator).await?;
    operator.put(&node, "cubbyhole/a", r#"{"n":2}"#).await?;

    drop(node);
    let node = start("02")?;
    until_logged(&[&node], "is not this cluster's").await?;
    operator.put(&node, "sys/unseal", &json!({"key": operator.share}).to_string()).await?;
    until_logged(&[&node], REPLACED).await?;

    drop(node);
    let node = start("02")?;
    let restoring = client(&node, &operator).await?;
    let open = || Ok(Cursor::new(backup.clone()));
    let refused = restoring.operator().restore_snapshot(false, open).await;
    let refused = refused.err().context("it was restored without force")?.to_string();
    ensure!(refused.contains("would seal every node") && refused.contains("-force"), "{refused}");
    let read = ("GET", "cubbyhole/a", "");
    operator.until(&node, read, |secret| secret["data"]["n"] == 2).await?;
    restoring.operator().restore_snapshot(true, open).await?;
    until_logged(&[&node], REPLACED).await?;

    drop(node);
    operator.until(&start("02")?, read, |secret| secret["data"]["n"] == 1).await.map(drop)
}
