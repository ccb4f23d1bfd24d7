//! Checks of cluster membership: voters, node IDs, replica equality and quarantine.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context, ensure};
use conclave_sdk::{Client, MemberStatus};

use crate::cluster::{Cluster, has_applied};
use crate::http::Request;
use crate::time;

/// Tracks Raft node IDs, to detect their reuse.
#[derive(Default)]
pub(crate) struct NodeIds {
    seen: BTreeMap<u64, String>,
    retired: BTreeSet<u64>,
}

impl NodeIds {
    /// Records the current members. Fails if an ID was reused or belongs to another name.
    pub(crate) async fn observe(&mut self, client: &Client) -> anyhow::Result<()> {
        for member in client.operator().members().await? {
            ensure!(!self.retired.contains(&member.node_id), "id {} was reused", member.node_id);
            let (id, name) = (member.node_id, member.name);
            if let Some(old) = self.seen.insert(id, name.clone()) {
                ensure!(old == name, "id {id} was {old} and is {name}");
            }
        }
        Ok(())
    }

    /// Marks the IDs of this member as ones that must never return.
    pub(crate) fn retire(&mut self, name: &str) {
        self.retired.extend(self.seen.iter().filter(|(_, n)| *n == name).map(|(id, _)| *id));
    }

    /// The number of distinct IDs.
    pub(crate) fn count(&self) -> usize {
        self.seen.len()
    }
}

/// Waits until exactly these members are voters.
pub(crate) async fn wait_voters(client: &Client, names: &[&str]) -> anyhow::Result<()> {
    let wanted: BTreeSet<String> = names.iter().map(|name| (*name).to_owned()).collect();
    let mut last = Vec::new();
    let waited = time::wait_until(VOTERS_MAX, "the expected voters", async || {
        if let Ok(members) = client.operator().members().await {
            last = members;
        }
        let voters = last.iter().filter(|m| m.voter).map(|m| m.name.clone());
        voters.collect::<BTreeSet<_>>() == wanted
    })
    .await;
    waited.with_context(|| format!("{wanted:?} should vote, and the members are {last:?}"))
}

/// Waits until all `count` members are reachable, with the same applied index and state hash.
pub(crate) async fn wait_equal(client: &Client, count: usize) -> anyhow::Result<()> {
    let mut last = Vec::new();
    let waited = time::wait_until(EQUAL_MAX, "equal replicas", async || {
        if let Ok(members) = client.operator().members().await {
            last = members;
        }
        last.len() == count && are_equal(&last)
    })
    .await;
    waited.with_context(|| format!("the replicas are not equal: {last:?}"))
}

/// Like [`wait_equal`], but restarts nodes that crash meanwhile.
pub(crate) async fn wait_equal_despite_crashes(
    cluster: &mut Cluster,
    client: &Client,
    count: usize,
) -> anyhow::Result<()> {
    let start = time::now();
    loop {
        cluster.restart_crashed(None)?;
        match time::timeout(
            CRASH_CHECK_INTERVAL,
            "equal replicas",
            Box::pin(wait_equal(client, count)),
        )
        .await
        {
            Ok(equal) => return equal,
            Err(error) if start.elapsed() > EQUAL_MAX => {
                let members = client.operator().members().await;
                return Err(error.context(format!("the replicas are not equal: {members:?}")));
            }
            Err(_) => {}
        }
    }
}

fn are_equal(members: &[MemberStatus]) -> bool {
    let first = &members[0];
    let hashed = !first.state_hash.is_empty();
    members.iter().all(|member| {
        member.reachable
            && hashed
            && member.applied_index == first.applied_index
            && member.state_hash == first.state_hash
    })
}

/// Waits until a node has caught up under an ID other than `old`, and records the new ID.
pub(crate) async fn wait_rejoined(
    cluster: &mut Cluster,
    client: &Client,
    node: usize,
    old: u64,
) -> anyhow::Result<()> {
    let index = cluster.committed(client).await;
    let mut id = 0;
    let waited = time::wait_until(VOTERS_MAX, "a node's return", async || {
        if cluster.restart_crashed(Some(node)).is_err() {
            return false;
        }
        let Some(status) = cluster.status(client, node).await else { return false };
        id = status.node_id;
        status.initialized && id != 0 && id != old && has_applied(&status, index)
    })
    .await;
    waited.with_context(|| cluster.log(node))?;
    cluster.node_ids[node] = id;
    Ok(())
}

/// Waits until exactly these nodes are reported as unfit to lead.
pub(crate) async fn wait_unfit(client: &Client, nodes: &[usize]) -> anyhow::Result<()> {
    let names: Vec<String> = nodes.iter().map(|node| format!("node-{}", node + 1)).collect();
    time::wait_until(FIT_MAX, &format!("{names:?} unfit and no other"), async || {
        let Ok(members) = client.operator().members().await else { return false };
        members
            .iter()
            .all(|member| member.reachable && member.unfit == names.contains(&member.name))
    })
    .await
}

/// Waits until every node knows a leader and is sealed, or unsealed.
pub(crate) async fn wait_seal_status(
    cluster: &Cluster,
    client: &Client,
    sealed: bool,
) -> anyhow::Result<()> {
    let what = if sealed { "sealed nodes with a leader" } else { "unsealed nodes with a leader" };
    time::wait_until(SEAL_STATUS_MAX, what, async || {
        for node in 0..cluster.size() {
            let status = cluster.status(client, node).await;
            if !status.is_some_and(|status| status.leader_id != 0 && status.sealed == sealed) {
                return false;
            }
        }
        true
    })
    .await
}

/// Waits until a restarted node has advised a rejoin and serves nothing. Its log must also contain
/// `reason`, which may be empty.
pub(crate) async fn wait_quarantined(
    cluster: &Cluster,
    node: usize,
    reason: &str,
) -> anyhow::Result<()> {
    let is_logged = async || {
        let log = cluster.log(node);
        log.contains(reason) && log.contains(REJOIN)
    };
    let waited = time::wait_until(QUARANTINE_MAX, "a quarantine message", is_logged).await;
    waited.with_context(|| format!("no {reason:?} and {REJOIN:?} in {}", cluster.log(node)))?;
    wait_not_serving(cluster, node).await
}

/// Waits until a node is unreachable or returns 503 for a read, and checks the same for a write.
pub(crate) async fn wait_not_serving(cluster: &Cluster, node: usize) -> anyhow::Result<()> {
    let http = cluster.http(node)?;
    // A session, because `call` would turn a redirect into an error.
    let status =
        async |request: Request<'_>| anyhow::Ok(http.session().await?.send(&request).await?.status);
    time::wait_until(QUARANTINE_MAX, "a node to stop serving", async || {
        let read = status(Request::get("secret/data/probe", &http.token)).await;
        !read.is_ok_and(|status| status != 503)
    })
    .await?;
    let write = Request::post("secret/data/stray", &http.token, br#"{"data":{"i":0}}"#);
    if let Ok(status) = status(write).await {
        ensure!(status == 503, "an excluded node accepts a write: {status}");
    }
    Ok(())
}

/// The command that a quarantined node tells the operator to run.
pub(crate) const REJOIN: &str = "conclaved rejoin";
const QUARANTINE_MAX: Duration = Duration::from_secs(60);
const SEAL_STATUS_MAX: Duration = Duration::from_secs(30);
const VOTERS_MAX: Duration = Duration::from_secs(60);
const EQUAL_MAX: Duration = Duration::from_secs(60);
/// The interval between checks for crashed nodes.
const CRASH_CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// A node counts as unfit for 16 s after its disk was slow.
const FIT_MAX: Duration = Duration::from_secs(45);
