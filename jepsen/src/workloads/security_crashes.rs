//! Security checks that kill nodes, and so need their own cluster: namespace deletion
//! (CVE-2026-42186) and MFA enforcement after a restart (CVE-2022-30689).
//!
//! The stored records are read from backups. A namespace's ID appears in a backup as long as any of
//! its records remains.

use std::time::Duration;

use anyhow::{Context, ensure};
use conclave_sdk::Client;
use futures::future::try_join_all;
use serde_json::json;

use super::backup;
use crate::cluster::{Cluster, LEASE_ENGINE};
use crate::http::Request;
use crate::members::wait_equal;
use crate::response::ResponseExt;
use crate::security::{TestCase, check_enforced_after};
use crate::time;

/// Kills the leader during a namespace deletion, then restarts all nodes while MFA is enforced.
pub(crate) async fn run() -> anyhow::Result<String> {
    let mut cluster =
        Cluster::start_with_lease_engine(&["--nodes", "3", "--seal", "static"]).await?;
    let (client, case) = (cluster.client().await?, TestCase::only(&cluster, 0)?);
    let summary = delete_namespace_under_kill(&mut cluster, &client, &case).await?;
    let restart = async {
        cluster.kill_all().await?;
        (0..NODES).try_for_each(|node| cluster.restart(node))
    };
    check_enforced_after(&case, restart).await?;
    cluster.stop().await?;
    Ok(format!("{summary}; after a restart of all nodes each demanded the second factor"))
}

/// Kills the leader after a deletion has removed some records. If none is left by then, the next
/// attempt uses a larger namespace. After each attempt, every node must have the original number of
/// records, plus the one in which the parent keeps the time of its last erasure, and one for each
/// deleted entity with the periods in which it had tokens.
async fn delete_namespace_under_kill(
    cluster: &mut Cluster,
    client: &Client,
    case: &TestCase,
) -> anyhow::Result<String> {
    // The history would add records for each backup that counts them.
    case.set_up("sys/config/access-history", &json!({"enabled": false})).await?;
    // A query commits the batches that are still pending.
    case.root().get("sys/access/last-use").await?.check_ok("the history")?;
    let neighbour = Tenant::create(case, "kept").await?;
    let (before, _) = wait_for_records(cluster, 0, |_| true).await?;
    for attempt in 0..ATTEMPTS_MAX {
        let tenant = Tenant::create(case, "deleted").await?;
        try_join_all((0..WRITERS).map(|writer| fill(case, writer, SECRETS_EACH << attempt)))
            .await?;
        let (full, _) = wait_for_records(cluster, 0, |_| true).await?;
        case.root().delete("sys/namespaces/deleted").await?.check(&[202], "the deletion")?;
        case.root().post("sys/trash/purge/deleted", &json!({})).await?.check_ok("the purge")?;
        wait_for_records(cluster, 0, |count| count + DELETED_RECORDS_MIN <= full).await?;
        let leader = cluster.leader(client).await?;
        cluster.kill(leader).await?;
        let survivor = (leader + 1) % NODES;
        let (remaining, state) = wait_for_records(cluster, survivor, |_| true).await?;
        cluster.restart(leader)?;
        let expected = before + 1 + u64::try_from(attempt + 1)?;
        for node in 0..NODES {
            let left = wait_for_records(cluster, node, |count| count == expected).await;
            let (_, left) = left.with_context(|| format!("{before} records existed before"))?;
            ensure!(!tenant.is_in(&left) && neighbour.is_in(&left), "the wrong records remain");
        }
        wait_equal(client, NODES).await?;
        case.root().delete("sys/namespaces/deleted").await?.check(&[204], "the deletion, again")?;
        case.check_rejected(&tenant.token, "a token of a deleted namespace").await?;
        case.node
            .with_token(&neighbour.token)
            .get("kept/cubbyhole/x")
            .await?
            .check_ok("a neighbour")?;
        if tenant.is_in(&state) {
            let (remaining, full) = (remaining - before, full - before);
            return Ok(format!(
                "{remaining} of a namespace's {full} records outlived the leader, 0 remained at the end"
            ));
        }
    }
    anyhow::bail!("no kill during a deletion: invalid run")
}

/// Polls a node's backup until its record count satisfies `is_wanted`. Returns the count and the
/// records.
async fn wait_for_records(
    cluster: &Cluster,
    node: usize,
    is_wanted: impl Fn(u64) -> bool,
) -> anyhow::Result<(u64, Vec<u8>)> {
    let mut last = Err(anyhow::anyhow!("no response to the backup request"));
    let waited = time::wait_until(STORED_MAX, "the expected record count", async || {
        last = backup::records(cluster, node).await;
        last.as_ref().is_ok_and(|(count, _)| is_wanted(*count))
    })
    .await;
    let (count, state) = last?;
    waited.with_context(|| format!("node-{} has {count} records", node + 1))?;
    Ok((count, state))
}

/// A namespace with mounts, a policy, and a user who has an entity, a cubbyhole and a lease.
struct Tenant {
    id: [u8; 16],
    token: String,
}

impl Tenant {
    async fn create(case: &TestCase, name: &str) -> anyhow::Result<Self> {
        let created = case.set_up(&format!("sys/namespaces/{name}"), &json!({})).await?;
        let id = u128::from_str_radix(&created.string("/data/id")?, 16)?.to_be_bytes();
        let policy = r#"path "dynamic/*" { capabilities = ["read"] }"#;
        for (path, body) in [
            ("sys/mounts/kv", json!({"type": "kv", "options": {"version": "2"}})),
            ("sys/mounts/dynamic", json!({"type": LEASE_ENGINE})),
            ("sys/auth/up", json!({"type": "userpass"})),
            ("sys/policies/acl/dynamic", json!({ "policy": policy })),
            ("auth/up/users/anna", json!({"password": "right", "token_policies": ["dynamic"]})),
        ] {
            case.set_up(&format!("{name}/{path}"), &body).await?;
        }
        let login = format!("{name}/auth/up/login/anna");
        let login = case.anonymous().post(&login, &json!({"password": "right"})).await?;
        let anna = case.node.with_token(&login.check_ok("a login")?.string("/auth/client_token")?);
        anna.post(&format!("{name}/cubbyhole/x"), &json!({"a": 1}))
            .await?
            .check_ok("a cubbyhole")?;
        anna.get(&format!("{name}/dynamic/for/3600")).await?.check_ok("a lease")?;
        Ok(Self { id, token: anna.token })
    }

    fn is_in(&self, state: &[u8]) -> bool {
        state.windows(self.id.len()).any(|bytes| bytes == self.id)
    }
}

/// Writes secrets into the namespace that will be deleted.
async fn fill(case: &TestCase, writer: usize, secrets: usize) -> anyhow::Result<()> {
    let mut session = case.node.session().await?;
    let (token, body) = (&case.shared.root_token, br#"{"data":{"a":1}}"#);
    for number in 0..secrets {
        let target = &format!("/v1/deleted/kv/data/{writer}/{number}");
        let request = Request::post(target, token, body);
        session.send(&request).await?.check_ok(target)?;
    }
    Ok(())
}

const NODES: usize = 3;
const WRITERS: usize = 8;
const SECRETS_EACH: usize = 256;
const ATTEMPTS_MAX: usize = 4;
/// More records than a tenant's lease and token have. Once this many are gone, the namespace's own
/// records are being deleted.
const DELETED_RECORDS_MIN: u64 = 200;
const STORED_MAX: Duration = Duration::from_secs(60);
