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
use crate::cluster::Cluster;
use crate::members::wait_equal;
use crate::security::{Cell, Request, the_code_is_demanded_after};
use crate::time;

/// Kills the leader during a namespace deletion, then restarts all nodes while MFA is enforced.
pub(crate) async fn run() -> anyhow::Result<String> {
    let mut cluster = Cluster::start_lenders(&["--nodes", "3", "--seal", "static"]).await?;
    let (client, cell) = (cluster.client().await?, Cell::only(&cluster, 0)?);
    let figures = row_038(&mut cluster, &client, &cell).await?;
    let restart = async {
        cluster.kill_all().await?;
        (0..NODES).try_for_each(|place| cluster.restart(place))
    };
    the_code_is_demanded_after(&cell, restart).await?;
    cluster.stop().await?;
    Ok(format!("{figures}; after a restart of all nodes each demanded the second factor"))
}

/// Kills the leader after a deletion has removed some records. If none is left by then, the next
/// attempt uses a larger namespace. After each attempt, every node must have the original number of
/// records.
async fn row_038(cluster: &mut Cluster, client: &Client, cell: &Cell) -> anyhow::Result<String> {
    let neighbour = Tenant::make(cell, "stays").await?;
    let (before, _) = stored(cluster, 0, |_| true).await?;
    for attempt in 0..ATTEMPTS_MAX {
        let tenant = Tenant::make(cell, "goes").await?;
        try_join_all((0..WRITERS).map(|writer| fill(cell, writer, SECRETS_EACH << attempt)))
            .await?;
        let (full, _) = stored(cluster, 0, |_| true).await?;
        cell.root().delete("sys/namespaces/goes").await?.is(&[202], "the deletion")?;
        stored(cluster, 0, |count| count + BEGUN_RECORDS <= full).await?;
        let leader = cluster.leader(client).await?;
        cluster.kill(leader).await?;
        let survivor = (leader + 1) % NODES;
        let (amid, state) = stored(cluster, survivor, |_| true).await?;
        cluster.restart(leader)?;
        for place in 0..NODES {
            let left = stored(cluster, place, |count| count == before).await;
            let (_, left) = left.with_context(|| format!("{before} records existed before"))?;
            ensure!(!tenant.is_in(&left) && neighbour.is_in(&left), "the wrong records remain");
        }
        wait_equal(client, NODES).await?;
        cell.root().delete("sys/namespaces/goes").await?.is(&[204], "the deletion, again")?;
        cell.is_dead(&tenant.token, "a token of a deleted namespace").await?;
        cell.node.caller(&neighbour.token).get("stays/cubbyhole/x").await?.done("a neighbour")?;
        if tenant.is_in(&state) {
            let (amid, full) = (amid - before, full - before);
            return Ok(format!(
                "{amid} of a namespace's {full} records outlived the leader, 0 remained at the end"
            ));
        }
    }
    anyhow::bail!("no kill during a deletion: invalid run")
}

/// Polls a node's backup until its record count satisfies `is_wanted`. Returns the count and the
/// records.
async fn stored(
    cluster: &Cluster,
    place: usize,
    is_wanted: impl Fn(u64) -> bool,
) -> anyhow::Result<(u64, Vec<u8>)> {
    let mut last = Err(anyhow::anyhow!("no response to the backup request"));
    let waited = time::until(STORED_MAX, "the expected record count", async || {
        last = backup::records(cluster, place).await;
        last.as_ref().is_ok_and(|(count, _)| is_wanted(*count))
    })
    .await;
    let (count, state) = last?;
    waited.with_context(|| format!("node-{} has {count} records", place + 1))?;
    Ok((count, state))
}

/// A namespace with mounts, a policy, and a user who has an entity, a cubbyhole and a lease.
struct Tenant {
    id: [u8; 16],
    token: String,
}

impl Tenant {
    async fn make(cell: &Cell, name: &str) -> anyhow::Result<Self> {
        let made = cell.arrange(&format!("sys/namespaces/{name}"), &json!({})).await?;
        let id = u128::from_str_radix(&made.text("/data/id")?, 16)?.to_be_bytes();
        let policy = r#"path "lend/*" { capabilities = ["read"] }"#;
        for (path, body) in [
            ("sys/mounts/kv", json!({"type": "kv", "options": {"version": "2"}})),
            ("sys/mounts/lend", json!({"type": "lender"})),
            ("sys/auth/up", json!({"type": "userpass"})),
            ("sys/policies/acl/lend", json!({ "policy": policy })),
            ("auth/up/users/anna", json!({"password": "right", "token_policies": ["lend"]})),
        ] {
            cell.arrange(&format!("{name}/{path}"), &body).await?;
        }
        let login = format!("{name}/auth/up/login/anna");
        let login = cell.nobody().post(&login, &json!({"password": "right"})).await?;
        let anna = cell.node.caller(&login.done("a login")?.text("/auth/client_token")?);
        anna.post(&format!("{name}/cubbyhole/x"), &json!({"a": 1})).await?.done("a cubbyhole")?;
        anna.get(&format!("{name}/lend/for/3600")).await?.done("a lease")?;
        Ok(Self { id, token: anna.token })
    }

    fn is_in(&self, state: &[u8]) -> bool {
        state.windows(self.id.len()).any(|bytes| bytes == self.id)
    }
}

/// Writes secrets into the namespace that will be deleted.
async fn fill(cell: &Cell, writer: usize, secrets: usize) -> anyhow::Result<()> {
    let mut session = cell.node.session().await?;
    let (token, body) = (&cell.site.root_token, br#"{"data":{"a":1}}"#);
    for number in 0..secrets {
        let target = &format!("/v1/goes/kv/data/{writer}/{number}");
        let request = Request { method: "POST", target, token, headers: &[], body };
        session.ask(&request).await?.done(target)?;
    }
    Ok(())
}

const NODES: usize = 3;
const WRITERS: usize = 8;
const SECRETS_EACH: usize = 256;
const ATTEMPTS_MAX: usize = 4;
/// More records than a tenant's lease and token have. Once this many are gone, the namespace's own
/// records are being deleted.
const BEGUN_RECORDS: u64 = 200;
const STORED_MAX: Duration = Duration::from_secs(60);
