//! Revoked access never works again at any node, despite kills, partitions and pauses.

mod history;
mod tree;
mod worker;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::ensure;
use conclave_sdk::Client;
use conclave_testkit::Links;
use conclave_testkit::Signal;
use serde_json::json;
use tokio::task::JoinHandle;

use super::Effort;
use crate::cluster::Cluster;
use crate::http::NodeClient;
use crate::report::{FaultCounts, Report};
use crate::response::ResponseExt;
use crate::seed::Seed;
use crate::{task, time};
use history::{History, Reader};
use worker::{ENTITY_ROLE, SECRET, USER_POLICY, Worker};

/// First revokes a large token tree. Then workers create and revoke tokens, entities, groups,
/// policies and mounts, while readers use them at every node. Meanwhile the leader is killed,
/// partitioned and paused.
pub(crate) async fn run(effort: Effort) -> anyhow::Result<Report> {
    let rounds = effort.count(ROUNDS_CI, ROUNDS_ALL);
    let mut cluster = Cluster::start(&["--nodes", "3", "--seal", "static"]).await?;
    let client = cluster.client().await?;
    let links = crate::links::interpose(&mut cluster, &client).await?;
    let nodes = cluster.http_all()?;
    prepare(&nodes[0]).await?;
    // The tree takes long to build, and depends on timing.
    let tree_size = if effort.short { 0 } else { tree::build_and_revoke(&nodes).await? };
    let history = Arc::new(History::default());
    let clients = Clients::start(&nodes, &history, effort.seed);

    let mut faults = Faults { seed: Seed::new(effort.seed, 1), first: 0, done: [0; 3], terms: 0 };
    let mut outcome = Ok(());
    for round in 0..rounds {
        outcome = faults.inject(&mut cluster, &client, &links, round).await;
        if outcome.is_err() || !history.violations().is_empty() {
            break;
        }
    }
    links.heal();
    if outcome.is_ok() {
        // On a slow machine, the faults may end before the history is long enough.
        let enough = async || history.is_enough() || !history.violations().is_empty();
        outcome =
            time::wait_until(time::threshold(ENOUGH_MAX), "the run's minimum coverage", enough)
                .await;
    }
    let created = clients.stop().await?;
    outcome?;
    try_all_grants(&nodes, &history).await?;
    let violations = history.violations();
    ensure!(violations.is_empty(), "{} violations: {}", violations.len(), violations.join("; "));
    let mut report = summarize(&history, &faults, created)?;
    if tree_size > 0 {
        report.summary =
            format!("a tree of {tree_size} tokens revoked atomically; {}", report.summary);
    }
    cluster.stop().await?;
    Ok(report)
}

async fn prepare(root: &NodeClient) -> anyhow::Result<()> {
    root.post(SECRET, &json!({"data": {"is": "kept"}})).await?.check_ok("a secret")?;
    let rules = format!(
        "path \"{SECRET}\" {{ capabilities = [\"read\"] }}\n\
         path \"auth/token/create\" {{ capabilities = [\"update\"] }}"
    );
    let policy = json!({ "policy": rules });
    root.post(&format!("sys/policies/acl/{USER_POLICY}"), &policy).await?.check_ok("a policy")?;
    let role = json!({"allowed_entity_aliases": "*"});
    root.post(&format!("auth/token/roles/{ENTITY_ROLE}"), &role).await?.check_ok("a role")?;
    Ok(())
}

/// The running workers and readers.
struct Clients {
    stop: Arc<AtomicBool>,
    workers: Vec<JoinHandle<usize>>,
    readers: Vec<JoinHandle<()>>,
}

impl Clients {
    fn start(nodes: &[NodeClient], history: &Arc<History>, seed: u64) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let worker = |number: usize| {
            let worker = Worker {
                number,
                nodes: nodes.to_vec(),
                root_token: nodes[0].token.clone(),
                history: history.clone(),
                seed: Seed::new(seed, 100 + number as u64),
            };
            task::spawn(worker.run(stop.clone()))
        };
        let reader = |number: usize| {
            let reader = Reader::new(&nodes[number % nodes.len()], history);
            task::spawn(reader.run(Seed::new(seed, 200 + number as u64), stop.clone()))
        };
        let workers = (0..WORKERS).map(worker).collect();
        let readers = (0..READERS_PER_NODE * nodes.len()).map(reader).collect();
        Self { stop, workers, readers }
    }

    /// Returns the number of scenarios that the workers set up.
    async fn stop(self) -> anyhow::Result<usize> {
        self.stop.store(true, Ordering::Relaxed);
        let mut created = 0;
        for worker in self.workers {
            created += worker.await?;
        }
        for reader in self.readers {
            reader.await?;
        }
        Ok(created)
    }
}

/// Injects faults into the leader.
struct Faults {
    seed: Seed,
    /// The kind of fault that starts the current three rounds.
    first: usize,
    /// The numbers of kills, partitions and pauses.
    done: [usize; 3],
    /// The total increase of the Raft term.
    terms: u64,
}

impl Faults {
    /// Injects and heals one fault. Each kind occurs once in three rounds.
    async fn inject(
        &mut self,
        cluster: &mut Cluster,
        client: &Client,
        links: &Links,
        round: u64,
    ) -> anyhow::Result<()> {
        let leader = cluster.leader(client).await?;
        let before = term(cluster, client).await;
        if round.is_multiple_of(3) {
            self.first = self.seed.below(3);
        }
        let kind = (usize::try_from(round % 3)? + self.first) % 3;
        let duration = Duration::from_millis(FAULT_MS + self.seed.next() % FAULT_MS);
        match kind {
            0 => {
                cluster.kill(leader).await?;
                cluster.leader(client).await?;
                time::sleep(duration).await;
                cluster.restart(leader)?;
            }
            1 => {
                links.isolate(&[leader]);
                // The other nodes can revoke without the old leader only once they have elected a
                // successor.
                let succeeded =
                    async || cluster.leader(client).await.is_ok_and(|now| now != leader);
                time::wait_until(
                    SUCCESSION_MAX,
                    "a successor to the partitioned leader",
                    succeeded,
                )
                .await?;
                time::sleep(duration).await;
                links.heal();
            }
            _ => {
                cluster.signal(leader, Signal::STOP)?;
                time::sleep(duration).await;
                cluster.signal(leader, Signal::CONT)?;
            }
        }
        self.done[kind] += 1;
        cluster.catch_up(client, leader).await?;
        time::sleep(BETWEEN).await;
        self.terms += term(cluster, client).await.saturating_sub(before);
        Ok(())
    }
}

/// The highest term of any node.
async fn term(cluster: &Cluster, client: &Client) -> u64 {
    cluster.statuses(client).await.iter().map(|(_, status)| status.term).max().unwrap_or(0)
}

/// Uses every grant once more at every node.
async fn try_all_grants(nodes: &[NodeClient], history: &Arc<History>) -> anyhow::Result<()> {
    for node in nodes {
        let before = history.inconclusive.load(Ordering::Relaxed);
        let mut reader = Reader::new(node, history);
        let grants = history.grants();
        for grant in &grants {
            reader.try_grant(grant).await;
        }
        let inconclusive = history.inconclusive.load(Ordering::Relaxed) - before;
        ensure!(inconclusive * 10 < grants.len(), "node {} stopped responding", node.info.id);
    }
    Ok(())
}

/// Fails unless every kind of fault occurred and the history is long enough.
fn summarize(history: &History, faults: &Faults, created: usize) -> anyhow::Result<Report> {
    let count = |counter: &std::sync::atomic::AtomicUsize| counter.load(Ordering::Relaxed);
    let [kills, partitions, pauses] = faults.done;
    let (acknowledged, used, denied) =
        (count(&history.acknowledged), count(&history.used), count(&history.denied));
    ensure!(kills > 0 && partitions > 0 && pauses > 0, "not every fault occurred: invalid run");
    ensure!(
        faults.terms as usize >= kills,
        "the leader changed {} times: invalid run",
        faults.terms
    );
    ensure!(
        history.is_enough(),
        "{acknowledged} revocations, {used} uses, {denied} denials: invalid run"
    );
    let summary = format!(
        "{created} tokens, trees, entities, groups, policies and mounts over {kills} kills, \
         {partitions} partitions and {pauses} pauses of the leader ({} term changes): \
         {acknowledged} revoked, {} unknown; {used} uses before, {denied} refused after, {} \
         without response, 0 uses after revocation",
        faults.terms,
        count(&history.unknown),
        count(&history.inconclusive),
    );
    let runs = (kills + partitions + pauses) as u64;
    Ok(Report::from(summary).with_fault(
        "revocations under kill, partition and pause of the leader",
        FaultCounts::healed(runs),
    ))
}

const WORKERS: usize = 4;
const READERS_PER_NODE: usize = 2;
const ROUNDS_CI: u64 = 3;
const ROUNDS_ALL: u64 = 60;
/// A fault lasts between this and twice this. A partition is timed from the successor's election.
const FAULT_MS: u64 = 1800;
const BETWEEN: Duration = Duration::from_millis(400);
const SUCCESSION_MAX: Duration = Duration::from_secs(30);
const ENOUGH_MAX: Duration = Duration::from_secs(30);
