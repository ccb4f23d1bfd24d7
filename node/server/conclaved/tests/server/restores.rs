//! Restores on a real node: invalid backups, a forced restore of another cluster's backup, and a
//! backup from before a root key rotation.

use std::io::{Cursor, Read as _, Write as _};
use std::path::Path;

use anyhow::{Context, ensure};
use conclave_proto::ErrorCode;
use conclave_sdk::{Client, Operation};
use flate2::Compression;
use flate2::bufread::GzDecoder;
use flate2::write::GzEncoder;
use serde_json::json;

use crate::grpc::{
    committed_index, connect, init, mount_secret, new_cluster, save_backup, settled_index, unseal,
};
use crate::nodes::start_tls;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refused_backup_proposes_nothing() -> anyhow::Result<()> {
    let (here, elsewhere) = (tempfile::tempdir()?, tempfile::tempdir()?);
    let (node, token) = new_cluster(here.path(), &json!({})).await?;
    let (other, other_token) = new_cluster(elsewhere.path(), &json!({})).await?;
    let (client, other_client) =
        (connect(&node.api, &token).await?, connect(&other.api, &other_token).await?);
    for client in [&client, &other_client] {
        mount_secret(client).await?;
    }
    client.kv("secret").put("a", &json!({"n": 1}), None).await?;
    let (first, foreign) = (save_backup(&client).await?, save_backup(&other_client).await?);
    client.kv("secret").put("a", &json!({"n": 2}), None).await?;
    let second = save_backup(&client).await?;

    let before = settled_index(&client).await?;
    for (what, backup) in [
        ("of another cluster", foreign),
        ("cut", second[..second.len() - 40].to_vec()),
        ("cut inside", second[..second.len() / 2].to_vec()),
        ("empty", Vec::new()),
        ("forged", forge(&second)?),
        ("spliced", splice(&first, &second)?),
    ] {
        let open = || Ok(Cursor::new(backup.clone()));
        let refused = client.operator().restore_snapshot(false, open).await;
        let refused = refused.err().with_context(|| format!("a backup that is {what}"))?;
        ensure!(refused.code() == Some(ErrorCode::InvalidRequest), "{what}: {refused}");
        ensure!(committed_index(&client).await? == before, "{what}: something was proposed");
    }
    ensure!(value(&client).await? == 2, "the state changed");

    let open = || Ok(Cursor::new(first.clone()));
    let restored = client.operator().restore_snapshot(false, open).await?;
    ensure!(restored.epoch == 2 && restored.revision > before, "{restored:?}");
    ensure!(value(&client).await? == 1, "the good backup is not the state");
    Ok(())
}

/// The node has no key of the other cluster, so it seals itself. That cluster's share then unseals
/// it, and admits a new node.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_clusters_backup_is_restored_by_force_and_unseals_with_its_share()
-> anyhow::Result<()> {
    let (here, elsewhere, third) =
        (tempfile::tempdir()?, tempfile::tempdir()?, tempfile::tempdir()?);
    let (node, token) = new_cluster(here.path(), &json!({})).await?;
    let shamir = json!({"static": null, "shamir": {}});
    let other = start_tls(elsewhere.path(), &json!({"seal": shamir}))?;
    let foreign_keys = init(&other.api, 1).await?;
    let other_client = connect(&other.api, &foreign_keys.root_token).await?;
    mount_secret(&other_client).await?;
    other_client.kv("secret").put("a", &json!({"n": 3}), None).await?;
    let foreign = save_backup(&other_client).await?;

    let client = connect(&node.api, &token).await?;
    let open = || Ok(Cursor::new(foreign.clone()));
    let restored = client.operator().restore_snapshot(true, open).await?;
    ensure!(restored.epoch == 2, "{restored:?}");
    unseal(&node.api, &foreign_keys.keys[0]).await?;
    let client = connect(&node.api, &foreign_keys.root_token).await?;
    ensure!(value(&client).await? == 3, "the state is not the backup");
    let ca = |base: &Path| std::fs::read(base.join("data/tls/ca.crt"));
    ensure!(ca(here.path())? == ca(elsewhere.path())?, "the node kept its own CA");

    let member = client.operator().members().await?.into_iter().next().context("a member")?;
    let peers = json!([{"leader_cluster_addr": member.cluster_addr}]);
    let storage = json!({"raft": {"node_id": "node-2", "retry_join": peers}});
    let joiner = start_tls(third.path(), &json!({"seal": shamir, "storage": storage}))?;
    unseal(&joiner.api, &foreign_keys.keys[0]).await?;
    let client = connect(&joiner.api, &foreign_keys.root_token).await?;
    ensure!(value(&client).await? == 3, "the new node has other data");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_root_key_survives_a_kill_and_is_replaced_by_an_older_backup() -> anyhow::Result<()> {
    let here = tempfile::tempdir()?;
    let (node, token) = new_cluster(here.path(), &json!({})).await?;
    let client = connect(&node.api, &token).await?;
    mount_secret(&client).await?;
    client.kv("secret").put("a", &json!({"n": 1}), None).await?;
    let backup = save_backup(&client).await?;

    let rotate = async || client.logical().call(Operation::Write, "sys/rotate/root", None).await;
    let key_file = here.path().join("seal.key");
    let key = std::fs::read(&key_file)?;
    std::fs::write(&key_file, "08".repeat(32))?;
    let refused = rotate().await.err().context("it was wrapped for another static key")?;
    ensure!(refused.code() == Some(ErrorCode::InvalidRequest), "{refused}");
    std::fs::write(&key_file, key)?;
    rotate().await?;
    client.kv("secret").put("a", &json!({"n": 2}), None).await?;

    drop(node);
    let node = start_tls(here.path(), &json!({}))?;
    let client = connect(&node.api, &token).await?;
    ensure!(value(&client).await? == 2, "what was written under the new keys is gone");
    // Without the key file, a node that sealed itself would stay sealed.
    std::fs::remove_file(&key_file)?;
    client.operator().restore_snapshot(false, || Ok(Cursor::new(backup.clone()))).await?;
    ensure!(value(&client).await? == 1, "the backup is not the state");
    client.kv("secret").put("a", &json!({"n": 3}), None).await?;
    Ok(())
}

async fn value(client: &Client) -> anyhow::Result<u64> {
    let secret = client.kv("secret").get("a", None).await?.context("it was written")?;
    secret.value()?["n"].as_u64().context("a number")
}

/// Flips one bit of the state.
fn forge(backup: &[u8]) -> anyhow::Result<Vec<u8>> {
    let mut tar = unpack(backup)?;
    let state = ends(&tar)?[0] + TAR_BLOCK_BYTES;
    tar[state + 100] ^= 1;
    pack(&tar)
}

/// The metadata of `first`, followed by the rest of `second`.
fn splice(first: &[u8], second: &[u8]) -> anyhow::Result<Vec<u8>> {
    let (first, second) = (unpack(first)?, unpack(second)?);
    let (meta, rest) = (&first[..ends(&first)?[0]], &second[ends(&second)?[0]..]);
    pack(&[meta, rest].concat())
}

/// The offset at which each member of a tar archive ends.
fn ends(tar: &[u8]) -> anyhow::Result<Vec<usize>> {
    let (mut ends, mut at) = (Vec::new(), 0);
    while tar.get(at).is_some_and(|first| *first != 0) {
        let size = usize::from_str_radix(std::str::from_utf8(&tar[at + 124..at + 135])?, 8)?;
        at += TAR_BLOCK_BYTES + size.next_multiple_of(TAR_BLOCK_BYTES);
        ends.push(at);
    }
    ensure!(ends.len() == 4, "{} members", ends.len());
    Ok(ends)
}

fn unpack(backup: &[u8]) -> anyhow::Result<Vec<u8>> {
    let mut tar = Vec::new();
    GzDecoder::new(backup).read_to_end(&mut tar)?;
    Ok(tar)
}

fn pack(tar: &[u8]) -> anyhow::Result<Vec<u8>> {
    let mut gzip = GzEncoder::new(Vec::new(), Compression::fast());
    gzip.write_all(tar)?;
    Ok(gzip.finish()?)
}

const TAR_BLOCK_BYTES: usize = 512;
