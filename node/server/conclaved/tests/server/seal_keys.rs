//! Replacing the static seal key.

use std::io::Cursor;

use anyhow::{Context, ensure};
use conclave_sdk::Client;
use conclave_testkit::{Node, wait_until};
use serde_json::{Value, json};

use crate::grpc::{connect, save_backup};
use crate::nodes::{self, static_seal};

const REPLACED: &str = "static seal key replaced";

#[tokio::test]
async fn one_unseal_after_a_restore_into_a_new_cluster_unseals_all() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let base = directory.path();
    let mut lost = nodes::start(base, "lost", &static_seal("01"), &[], "");
    let (old_token, old_share) = nodes::init(&mut lost);
    let backup = save_backup(&client(&lost).await?).await?;
    drop(lost);

    let mut a = nodes::start(base, "a", &static_seal("02"), &[], "");
    let (token, _) = nodes::init(&mut a);
    let mut b = nodes::start(base, "b", &static_seal("02"), &[&a], &token);
    Node::wait_for_voters(&[&a, &b]);
    let restoring = client(&a).await?;
    restoring.operator().restore_snapshot(true, || Ok(Cursor::new(backup.clone()))).await?;
    for node in [&mut a, &mut b] {
        node.api = node.api.with_token(&old_token);
        node.api.retrying(&[]).wait_for("sys/seal-status", |status| status["sealed"] == true);
    }
    b.unseal(&[old_share]);
    Node::wait_for_voters(&[&a, &b]);
    Ok(())
}

#[test]
fn the_key_is_replaced_once_every_running_member_has_it() {
    let directory = tempfile::tempdir().unwrap();
    let (old, new, mut both) = (static_seal("01"), static_seal("02"), static_seal("02"));
    both["seal"]["static"]["previous_key"] = json!("01".repeat(32));
    let mut a = nodes::start(directory.path(), "a", &old, &[], "");
    let (token, _) = nodes::init(&mut a);
    let start = |name: &str, seal: &Value, peers: &[&Node]| {
        nodes::start(directory.path(), name, seal, peers, &token)
    };
    let b = start("b", &old, &[&a]);
    Node::wait_for_voters(&[&a, &b]);

    drop(a);
    let mut a = start("a", &both, &[]);
    Node::wait_for_voters(&[&a, &b]);
    if a.api.retrying(&[503]).wait_for("sys/leader", |_| true)["is_self"] != true {
        // A step-down returns 400 until another voter is fit to lead.
        b.api.retrying(&[400, 503]).ok("PUT", "sys/step-down", Value::Null);
    }
    a.wait_for_log("is not replaced yet");
    assert!(!a.log().contains(REPLACED));

    drop(b);
    let b = start("b", &both, &[]);
    wait_until(REPLACED, || [&a, &b].iter().any(|node| node.log().contains(REPLACED)));
    drop((a, b));
    let a = start("a", &new, &[]);
    let b = start("b", &new, &[&a]);
    Node::wait_for_voters(&[&a, &b]);
}

#[tokio::test]
async fn recovery_shares_replace_a_lost_key_and_older_backups_need_force() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let mut node = nodes::start(directory.path(), "a", &static_seal("01"), &[], "");
    let (token, share) = nodes::init(&mut node);
    node.api.retrying(&[503]).ok("PUT", "cubbyhole/a", json!({"n": 1}));
    let backup = save_backup(&client(&node).await?).await?;
    node.api.retrying(&[503]).ok("PUT", "cubbyhole/a", json!({"n": 2}));

    let restart = |node: Node| {
        drop(node);
        nodes::start(directory.path(), "a", &static_seal("02"), &[], &token)
    };
    let mut node = restart(node);
    node.wait_for_log("is not this cluster's");
    node.unseal(&[share]);
    node.wait_for_log(REPLACED);

    let mut node = restart(node);
    let restoring = client(&node).await?;
    let open = || Ok(Cursor::new(backup.clone()));
    let refused = restoring.operator().restore_snapshot(false, open).await;
    let refused = refused.err().context("it was restored without force")?.to_string();
    ensure!(refused.contains("would seal every node") && refused.contains("-force"), "{refused}");
    node.api.retrying(&[503]).wait_for("cubbyhole/a", |secret| secret["data"]["n"] == 2);
    restoring.operator().restore_snapshot(true, open).await?;
    node.wait_for_log(REPLACED);

    restart(node).api.retrying(&[503]).wait_for("cubbyhole/a", |secret| secret["data"]["n"] == 1);
    Ok(())
}

/// A root client, once the node serves reads.
async fn client(node: &Node) -> anyhow::Result<Client> {
    node.api.retrying(&[503]).get("sys/mounts");
    connect(&node.api, node.api.token()).await
}
