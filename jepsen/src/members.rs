//! Checks of cluster membership: voters, node IDs, replica equality and quarantine.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context, ensure};
use conclave_sdk::{Client, MemberStatus};

use crate::cluster::Cluster;
use crate::time;

/// Tracks Raft node IDs, to detect their reuse.
#[derive(Default)]
pub(crate) struct Ids {
    seen: BTreeMap<u64, String>,
    gone: BTreeSet<u64>,
}

impl Ids {
    /// Records the current members. Fails if an ID was reused or belongs to another name.
    pub(crate) async fn look(&mut self, client: &Client) -> anyhow::Result<Vec<u64>> {
        let mut fresh = Vec::new();
        for member in client.operator().members().await? {
            ensure!(!self.gone.contains(&member.node_id), "id {} was reused", member.node_id);
            match self.seen.insert(member.node_id, member.name.clone()) {
                None => fresh.push(member.node_id),
                Some(name) => ensure!(
                    name == member.name,
                    "id {} was {name} and is {}",
                    member.node_id,
                    member.name
                ),
            }
        }
        Ok(fresh)
    }

    /// Marks the IDs of this member as ones that must never return.
    pub(crate) fn retire(&mut self, name: &str) {
        self.gone.extend(self.seen.iter().filter(|(_, n)| *n == name).map(|(id, _)| *id));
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
    let waited = time::until(VOTERS_MAX, "the expected voters", async || {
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
    let waited = time::until(EQUAL_MAX, "equal replicas", async || {
        if let Ok(members) = client.operator().members().await {
            last = members;
        }
        last.len() == count && are_equal(&last)
    })
    .await;
    waited.with_context(|| format!("the replicas are not equal: {last:?}"))
}

/// Like [`wait_equal`], but restarts nodes that crash meanwhile.
pub(crate) async fn wait_equal_kept(
    cluster: &mut Cluster,
    client: &Client,
    count: usize,
) -> anyhow::Result<()> {
    let begun = time::now();
    loop {
        cluster.start_ended(None)?;
        match time::within(LOOK_MAX, "equal replicas", Box::pin(wait_equal(client, count))).await {
            Ok(equal) => return equal,
            Err(error) if begun.elapsed() > EQUAL_MAX => {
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
    place: usize,
    old: u64,
) -> anyhow::Result<()> {
    let node = cluster.ready.nodes[place].clone();
    let index = cluster.committed(client).await;
    let mut id = 0;
    let waited = time::until(VOTERS_MAX, "a node's return", async || {
        if cluster.start_ended(Some(place)).is_err() {
            return false;
        }
        let Some(status) = cluster.status(client, &node).await else { return false };
        id = status.node_id;
        status.initialized
            && !status.sealed
            && id != 0
            && id != old
            && status.leader_id != 0
            && status.applied_index >= index
    })
    .await;
    waited.with_context(|| cluster.words(place))?;
    cluster.ready.nodes[place].id = id;
    Ok(())
}

/// Waits until exactly these nodes are reported as unfit to lead.
pub(crate) async fn wait_unfit(client: &Client, places: &[usize]) -> anyhow::Result<()> {
    let names: Vec<String> = places.iter().map(|place| format!("node-{}", place + 1)).collect();
    time::until(FIT_MAX, &format!("{names:?} unfit and no other"), async || {
        let Ok(members) = client.operator().members().await else { return false };
        members
            .iter()
            .all(|member| member.reachable && member.unfit == names.contains(&member.name))
    })
    .await
}

const VOTERS_MAX: Duration = Duration::from_secs(60);
const EQUAL_MAX: Duration = Duration::from_secs(60);
/// The interval between checks for crashed nodes.
const LOOK_MAX: Duration = Duration::from_secs(2);
/// A node counts as unfit for 16 s after its disk was slow.
const FIT_MAX: Duration = Duration::from_secs(45);
