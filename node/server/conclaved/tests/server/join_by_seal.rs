//! Three nodes form a cluster with only addresses and unseal shares: no join token or join secret.

use std::fs;
use std::path::Path;

use anyhow::Context;
use conclave_sdk::{Client, Config};
use conclave_testkit::Node;
use serde_json::json;

use crate::grpc::{POLLS_MAX, anonymous, connect, mount_secret, pause, unseal, wait_for_status};
use crate::nodes;

#[tokio::test(flavor = "multi_thread")]
async fn nodes_join_with_the_shares_that_unseal_them() -> anyhow::Result<()> {
    let base = tempfile::tempdir()?;
    let first = start(base.path(), "node-1", "")?;
    wait_for_status(&first.api, |_| true).await?;
    let init = anonymous(&first.api).await?.operator().init(&first.api.address, 3, 2).await?;
    let keys = &init.keys;
    connect(&first.api, &init.root_token).await?;

    let peer =
        format!("retry_join {{ leader_cluster_addr = \"https://{}\" }}", first.cluster_address);
    let second = start(base.path(), "node-2", &peer)?;
    let third = start(base.path(), "node-3", &peer)?;
    for node in [&second, &third] {
        let invited = wait_for_status(&node.api, |status| status.initialized).await?;
        assert!(invited.sealed && invited.node_id == 0, "the node is not a member yet");
        assert_eq!((invited.threshold, invited.shares), (2, 3));
    }

    // Two shares that do not match admit no node, and change nothing.
    let mut wrong = keys[1].to_vec();
    wrong[3] ^= 0x40;
    assert_eq!(unseal(&second.api, &keys[0]).await?.progress, 1);
    let operator = anonymous(&second.api).await?.operator();
    let refused = operator.unseal(&second.api.address, wrong).await.expect_err("wrong shares");
    assert!(!refused.to_string().contains("share 2"), "the error names a share: {refused}");
    let root = Config::new([first.api.address.clone()]).with_token(init.root_token.clone());
    let root = Client::connect(root).await?.operator();
    assert_eq!(root.members().await?.len(), 1);
    // A node that waits to join must not initialize a second cluster.
    let refused = operator.init(&second.api.address, 1, 1).await.err().expect("it is invited");
    assert!(refused.to_string().contains("is waiting to join the cluster"), "{refused}");

    for (node, pair) in [(&second, [0, 1]), (&third, [1, 2])] {
        for (given, number) in pair.into_iter().enumerate() {
            let status = unseal(&node.api, &keys[number]).await?;
            assert_eq!(status.progress, if given == 0 { 1 } else { 0 });
        }
        wait_for_status(&node.api, |status| !status.sealed && status.leader_id != 0).await?;
    }
    let mut members = Vec::new();
    for _ in 0..POLLS_MAX {
        members = root.members().await?;
        if members.iter().filter(|member| member.voter).count() == 3 {
            break;
        }
        pause().await;
    }
    assert!(members.len() == 3 && members.iter().all(|member| member.voter), "{members:?}");

    drop(first);
    let config = Config::new([second.api.address.clone(), third.api.address.clone()]);
    let client = Client::connect(config.with_token(init.root_token)).await?;
    wait_for_status(&second.api, |status| status.leader_id != 0 && status.leader_id != 1).await?;
    mount_secret(&client).await?;
    client.kv("secret").put("after", json!({"the": "failover"}), None).await?;
    let read = client.kv("secret").get("after", None).await?.context("it was written")?;
    assert_eq!(read.value()?, json!({"the": "failover"}));
    Ok(())
}

/// Starts a node with the HCL `raft` in its storage block. `tls_disable` is a string, as in many
/// configurations for Vault.
fn start(base: &Path, name: &str, raft: &str) -> anyhow::Result<Node> {
    let mut node = nodes::prepare(base, name, &json!({}));
    node.configure_hcl(raft, "")?;
    let config = fs::read_to_string(&node.config_file)?;
    let (before, after) = config.split_once("tls_disable = true").context("a listener")?;
    fs::write(&node.config_file, format!(r#"{before}tls_disable = "true"{after}"#))?;
    node.start()?;
    Ok(node)
}
