//! Cluster membership, backups and file permissions.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, ensure};
use serde_json::{Value, json};

use super::{API_LOGS, TestCase, floods};
use crate::cluster::Cluster;
use crate::http::NodeClient;
use crate::response::ResponseExt;

/// CVE-2021-3282: in one node role, `remove-peer` needed no token.
pub(super) async fn operator_endpoints_need_authorization_in_every_role(
    case: &TestCase,
) -> anyhow::Result<()> {
    let before = configuration(case).await?;
    let unprivileged = case.unprivileged().await?;
    for node in &case.nodes {
        check_operations_refused(node, &unprivileged.token, 403).await?;
    }
    let after = configuration(case).await?;
    ensure!(before == after, "the members were {before} and are {after}");
    Box::pin(check_learner_and_sealed_node()).await
}

/// Uses a separate cluster, because the other checks need every node to vote and serve.
async fn check_learner_and_sealed_node() -> anyhow::Result<()> {
    let cluster = Cluster::start_stable(&["--nodes", "3", "--seal", "static"]).await?;
    let client = cluster.client().await?;
    let case = TestCase::only(&cluster, cluster.leader(&client).await?)?;
    let (learner, sealed) = (&case.nodes[1], &case.nodes[2]);
    let unprivileged = case.unprivileged().await?;
    let demote = json!({"server_id": learner.info.id.to_string()});
    case.set_up("sys/storage/raft/demote", &demote).await?;
    // Reads are linearizable, so the node has applied its demotion after this one.
    case.root().at(learner).get("sys/mounts").await?.check_ok("a read at the learner")?;
    // A node closes its connections shortly after it is sealed. Wait for that, or it could
    // interrupt a request below.
    let mut idle = sealed.session().await?;
    client.operator().seal(&sealed.info.api.address).await?;
    idle.closes_within(Duration::from_secs(30)).await;
    let before = floods::members(&case).await?;
    let learners = before.iter().filter(|member| member.ends_with("false")).count();
    ensure!(learners == 1, "the members are {before:?}: invalid run");
    check_operations_refused(learner, &unprivileged.token, 403).await.context("a learner")?;
    // A sealed node cannot check tokens, so it returns 503 to all callers.
    check_operations_refused(sealed, &unprivileged.token, 503).await.context("a sealed node")?;
    let after = floods::members(&case).await?;
    ensure!(before == after, "the members were {before:?} and are {after:?}");
    cluster.stop().await
}

/// Checks that operator endpoints return `status` for a missing, an invalid and an unprivileged
/// token.
async fn check_operations_refused(
    node: &NodeClient,
    unprivileged: &str,
    status: u16,
) -> anyhow::Result<()> {
    for caller in [node.anonymous(), node.with_token("hvs.wrong"), node.with_token(unprivileged)] {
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
            let response = caller.call(method, path, &[], body.as_bytes()).await?;
            response.check(&[status], &format!("{method} {path} at node {}", node.info.id))?;
        }
    }
    // These two need no token; on a member they change nothing.
    let again = json!({"secret_shares": 1, "secret_threshold": 1});
    node.anonymous().post("sys/init", &again).await?.check(&[400, 403], "a second init")?;
    let away = json!({"leader_cluster_addr": "127.0.0.1:1"});
    node.anonymous().post("sys/storage/raft/join", &away).await?.check(&[200], "a second join")?;
    Ok(())
}

/// CVE-2022-36129: a join request could override a member's voter status.
pub(super) async fn join_request_cannot_demote_a_voter(case: &TestCase) -> anyhow::Result<()> {
    let before = configuration(case).await?;
    let created = case.root().post("sys/storage/raft/join-token", &json!({})).await?;
    let created = created.check_ok("a join token")?.parse()?;
    let token = created["data"]["join_token"].as_str().unwrap_or("none").to_owned();
    for node in &case.nodes {
        for body in [
            json!({"leader_api_addr": node.info.api.address, "non_voter": true}),
            json!({"leader_api_addr": node.info.api.address, "non_voter": true, "retry": true}),
            json!({"join_token": token, "non_voter": true}),
            json!({"join_token": "wrong", "leader_cluster_addr": "127.0.0.1:1", "non_voter": true}),
            json!({"server_id": "node-1", "node_id": "node-1", "non_voter": true}),
            json!({}),
        ] {
            let response = node.anonymous().post("sys/storage/raft/join", &body).await?;
            response.check(&[200, 400], &format!("a member that is to join with {body}"))?;
        }
    }
    let after = configuration(case).await?;
    ensure!(before == after, "the members were {before} and are {after}");
    Ok(())
}

/// CVE-2026-105816: a restored snapshot named a program, which the server ran. A restore accepts
/// only what this cluster has signed. The `backup` workload tries more kinds of tampering.
pub(super) async fn forged_backup_is_rejected_at_every_node(case: &TestCase) -> anyhow::Result<()> {
    let epoch = async || {
        let response = case.root().get("sys/storage/raft/configuration").await?;
        response.check_ok("the epoch")?.field("/data/config/epoch")
    };
    let before = epoch().await?;
    for node in &case.nodes {
        for path in ["sys/storage/raft/snapshot", "sys/storage/raft/snapshot-force"] {
            let root = case.root().at(node);
            let response = root.call("POST", path, &[], &case.shared.forged_backup).await?;
            response
                .check(&[400], &format!("a forged backup, at {path} of node {}", node.info.id))?;
        }
    }
    let after = epoch().await?;
    ensure!(before == after, "the epoch was {before} and is {after}");
    Ok(())
}

/// The names of the members, which must all vote. Leadership is omitted, because it may change.
async fn configuration(case: &TestCase) -> anyhow::Result<Value> {
    let response =
        case.root().get("sys/storage/raft/configuration").await?.check_ok("the members")?;
    let mut servers = response.field("/data/config/servers")?;
    for server in servers.as_array_mut().into_iter().flatten() {
        let (name, voter) = (server["node_id"].take(), server["voter"].take());
        ensure!(voter == json!(true), "{name} is not a voter");
        *server = json!([name, voter]);
    }
    Ok(servers)
}

/// CVE-2021-38553: the database file was world-readable. The nodes run with a umask of 0.
pub(super) async fn files_are_private_despite_the_umask(case: &TestCase) -> anyhow::Result<()> {
    let mut count = 0;
    for node in &case.nodes {
        count += check_private(&node.info.directory)?;
    }
    ensure!(count > 20, "only {count} files: invalid run");
    Ok(())
}

fn check_private(directory: &Path) -> anyhow::Result<usize> {
    let mut count = 0;
    for entry in std::fs::read_dir(directory)? {
        let path = entry?.path();
        // A running node may delete a file meanwhile. The test itself created `API_LOGS`.
        let Ok(metadata) = std::fs::symlink_metadata(&path) else { continue };
        if path.ends_with(API_LOGS) {
            continue;
        }
        let mode = metadata.permissions().mode() & 0o7777;
        let expected = if metadata.is_dir() { 0o700 } else { 0o600 };
        ensure!(mode == expected, "{} has mode {mode:o}, not {expected:o}", path.display());
        count += if metadata.is_dir() { check_private(&path)? } else { 1 };
    }
    Ok(count)
}
