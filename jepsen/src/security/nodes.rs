//! Cluster membership, backups and file permissions.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use anyhow::{Context, ensure};
use serde_json::{Value, json};

use super::{API_LOGS, Cell, Door, floods};
use crate::cluster::Cluster;

/// CVE-2021-3282: in one node role, `remove-peer` needed no token.
pub(super) async fn row_060_no_member_is_moved_without_a_token(cell: &Cell) -> anyhow::Result<()> {
    let before = configuration(cell).await?;
    let known = cell.with_policy("none", NO_RIGHTS).await?;
    for door in &cell.nodes {
        moves_nobody(door, &known.token, 403).await?;
    }
    let after = configuration(cell).await?;
    ensure!(before == after, "the members were {before} and are {after}");
    Box::pin(nor_at_a_learner_or_a_sealed_node()).await
}

/// Uses a separate cluster, because the other checks need every node to vote and serve.
async fn nor_at_a_learner_or_a_sealed_node() -> anyhow::Result<()> {
    let cluster = Cluster::start(&["--nodes", "3", "--seal", "static"]).await?;
    let client = cluster.client().await?;
    let cell = Cell::only(&cluster, cluster.leader(&client).await?)?;
    let (learner, sealed) = (&cell.nodes[1], &cell.nodes[2]);
    let known = cell.with_policy("none", NO_RIGHTS).await?;
    let demote = json!({"server_id": learner.node.id.to_string()});
    cell.arrange("sys/storage/raft/demote", &demote).await?;
    // Reads are linearizable, so the node has applied its demotion after this one.
    cell.root().at(learner).get("sys/mounts").await?.done("a read at the learner")?;
    client.operator().seal(&sealed.node.api_addr).await?;
    let before = floods::members(&cell).await?;
    let learners = before.iter().filter(|member| member.ends_with("false")).count();
    ensure!(learners == 1, "the members are {before:?}: invalid run");
    moves_nobody(learner, &known.token, 403).await.context("a learner")?;
    // A sealed node cannot check tokens, so it returns 503 to all callers.
    moves_nobody(sealed, &known.token, 503).await.context("a sealed node")?;
    let after = floods::members(&cell).await?;
    ensure!(before == after, "the members were {before:?} and are {after:?}");
    cluster.stop().await
}

/// Checks that operator endpoints return `status` for a missing, an invalid and an unprivileged
/// token.
async fn moves_nobody(door: &Door, known: &str, status: u16) -> anyhow::Result<()> {
    for caller in [door.nobody(), door.caller("hvs.wrong"), door.caller(known)] {
        for (method, path) in [
            ("POST", "sys/storage/raft/remove-peer"),
            ("POST", "sys/storage/raft/demote"),
            ("POST", "sys/storage/raft/promote"),
            ("POST", "sys/storage/raft/join-token"),
            ("GET", "sys/storage/raft/configuration"),
            ("GET", "sys/storage/raft/snapshot"),
            ("POST", "sys/storage/raft/snapshot"),
            ("POST", "sys/storage/raft/snapshot-force"),
            ("PUT", "sys/step-down"),
            ("PUT", "sys/seal"),
            ("PUT", "sys/rotate"),
            ("PUT", "sys/rotate/keyring"),
        ] {
            let body = json!({"server_id": "node-1"}).to_string();
            let tried = caller.call(method, path, &[], body.as_bytes()).await?;
            tried.is(&[status], &format!("{method} {path} at node {}", door.node.id))?;
        }
    }
    // These two need no token; on a member they change nothing.
    let again = json!({"secret_shares": 1, "secret_threshold": 1});
    door.nobody().post("sys/init", &again).await?.is(&[400, 403], "a second init")?;
    let away = json!({"leader_cluster_addr": "127.0.0.1:1"});
    door.nobody().post("sys/storage/raft/join", &away).await?.is(&[200], "a second join")?;
    Ok(())
}

/// CVE-2022-36129: a join request could override a member's voter status.
pub(super) async fn row_061_a_join_in_an_existing_name_changes_no_voter(
    cell: &Cell,
) -> anyhow::Result<()> {
    let before = configuration(cell).await?;
    let made = cell.root().post("sys/storage/raft/join-token", &json!({})).await?;
    let made = made.done("a join token")?.json()?;
    let token = made["data"]["join_token"].as_str().unwrap_or("none").to_owned();
    for door in &cell.nodes {
        for body in [
            json!({"leader_api_addr": door.node.api_addr, "non_voter": true}),
            json!({"leader_api_addr": door.node.api_addr, "non_voter": true, "retry": true}),
            json!({"join_token": token, "non_voter": true}),
            json!({"join_token": "wrong", "leader_cluster_addr": "127.0.0.1:1", "non_voter": true}),
            json!({"server_id": "node-1", "node_id": "node-1", "non_voter": true}),
            json!({}),
        ] {
            let tried = door.nobody().post("sys/storage/raft/join", &body).await?;
            tried.is(&[200, 400], &format!("a member that is to join with {body}"))?;
        }
    }
    let after = configuration(cell).await?;
    ensure!(before == after, "the members were {before} and are {after}");
    Ok(())
}

/// CVE-2026-105816: a restored snapshot named a program, which the server ran. A restore accepts
/// only what this cluster has signed. The `backup` workload tries more kinds of tampering.
pub(super) async fn row_063_a_forged_backup_is_refused_at_every_node(
    cell: &Cell,
) -> anyhow::Result<()> {
    let epoch = async || {
        let shown = cell.root().get("sys/storage/raft/configuration").await?;
        shown.done("the epoch")?.at("/data/config/epoch")
    };
    let before = epoch().await?;
    for door in &cell.nodes {
        for path in ["sys/storage/raft/snapshot", "sys/storage/raft/snapshot-force"] {
            let root = cell.root().at(door);
            let tried = root.call("POST", path, &[], &cell.site.forged_backup).await?;
            tried.is(&[400], &format!("a forged backup, at {path} of node {}", door.node.id))?;
        }
    }
    let after = epoch().await?;
    ensure!(before == after, "the epoch was {before} and is {after}");
    Ok(())
}

/// The names of the members, which must all vote. Leadership is omitted, because it may change.
async fn configuration(cell: &Cell) -> anyhow::Result<Value> {
    let shown = cell.root().get("sys/storage/raft/configuration").await?.done("the members")?;
    let mut servers = shown.at("/data/config/servers")?;
    for server in servers.as_array_mut().into_iter().flatten() {
        let (name, voter) = (server["node_id"].take(), server["voter"].take());
        ensure!(voter == json!(true), "{name} is not a voter");
        *server = json!([name, voter]);
    }
    Ok(servers)
}

/// CVE-2021-38553: the database file was world-readable. The nodes run with a umask of 0.
pub(super) async fn row_062_every_file_is_private_whatever_the_umask(
    cell: &Cell,
) -> anyhow::Result<()> {
    let mut looked = 0;
    for door in &cell.nodes {
        let folder = door.node.config.parent().unwrap_or(Path::new("."));
        looked += private_below(folder)?;
    }
    ensure!(looked > 20, "only {looked} files: void");
    Ok(())
}

fn private_below(folder: &Path) -> anyhow::Result<usize> {
    let mut looked = 0;
    for entry in std::fs::read_dir(folder)? {
        let path = entry?.path();
        // A running node may delete a file meanwhile. The test itself created `API_LOGS`.
        let Ok(found) = std::fs::symlink_metadata(&path) else { continue };
        if path.ends_with(API_LOGS) {
            continue;
        }
        let (mode, right) = (found.permissions().mode() & 0o7777, found.is_dir());
        let right = if right { 0o700 } else { 0o600 };
        ensure!(mode == right, "{} has mode {mode:o}, not {right:o}", path.display());
        looked += if found.is_dir() { private_below(&path)? } else { 1 };
    }
    Ok(looked)
}

const NO_RIGHTS: &str = "path \"x\" { capabilities = [\"read\"] }";
