//! Runs the security regression checks at the leader and a follower, before and after a failover.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use conclave_fakes::Azure;
use conclave_sdk::Client;
use futures::{FutureExt, StreamExt};
use rustix::fs::Mode;
use rustix::process::umask;
use serde_json::{Value, json};
use tokio::runtime::Handle;
use tokio::task::spawn_blocking;

use super::{Effort, backup};
use crate::cluster::Cluster;
use crate::http::NodeClient;
use crate::response::WrongStatus;
use crate::security::{API_LOGS, AtScale, CONCURRENT, Check, EXCLUSIVE, HASHED_LOG, RAW_LOG};
use crate::security::{Position, Results, Shared, TestCase, all};
use crate::{report, time};

/// Prints the table of results, and writes it to `rows.md`.
pub(crate) async fn run(effort: Effort) -> anyhow::Result<String> {
    let mut results = Results::new(if effort.short { &Position::SHORT } else { &Position::ALL });
    let outcome = run_positions(&mut results).await;
    let table = results.table();
    print!("{table}");
    std::fs::write(report::directory()?.join("rows.md"), &table)?;
    outcome?;
    let failures = results.failures();
    ensure!(failures.is_empty(), "{} checks failed:\n{}", failures.len(), failures.join("\n"));
    let untimed = results.timing_not_run();
    for name in &untimed {
        println!("not run: the timing comparison of {name}");
    }
    let (passed, positions) = (all().count() - untimed.len(), results.positions.len());
    Ok(format!("{passed} checks in {positions} cluster positions, {} incomplete", untimed.len()))
}

/// Runs one abuse scenario at full scale, at the leader of a new cluster.
pub(crate) async fn run_at_scale(scenario: AtScale, effort: Effort) -> anyhow::Result<String> {
    let cluster = Cluster::start(&["--nodes", "3", "--seal", "static"]).await?;
    let leader = cluster.leader(&cluster.client().await?).await?;
    let case = TestCase::only(&cluster, leader)?;
    let (met, summary) = Box::pin(scenario.run(&case, effort)).await?;
    cluster.stop().await?;
    ensure!(met, "missed: {summary}");
    Ok(summary)
}

async fn run_positions(results: &mut Results) -> anyhow::Result<()> {
    let (mut cluster, client, shared) = start().await?;
    let leader = cluster.leader(&client).await?;
    let followers: Vec<usize> = (0..NODES).filter(|node| *node != leader).collect();
    let [first, second] = [followers[0], followers[1]];
    run_all(results, Position::Leader, &clients(&cluster, &[leader, first, second])?, &shared)
        .await?;
    run_all(results, Position::Follower, &clients(&cluster, &[first, leader, second])?, &shared)
        .await?;

    // A loaded machine may have caused an election meanwhile.
    let leader = if time::has_thresholds() { leader } else { cluster.leader(&client).await? };
    let followers: Vec<usize> = (0..NODES).filter(|node| *node != leader).collect();
    let [first, second] = [followers[0], followers[1]];
    cluster.kill(leader).await?;
    let next = next_leader(&cluster, &client, &followers).await?;
    let last = if next == first { second } else { first };
    run_all(results, Position::NewLeader, &clients(&cluster, &[next, last])?, &shared).await?;
    run_all(results, Position::NewFollower, &clients(&cluster, &[last, next])?, &shared).await?;
    let is_stable = cluster.leader(&client).await? == next;
    ensure!(is_stable || !time::has_thresholds(), "the leader changed again: invalid run");
    cluster.restart(leader)?;
    cluster.wait_applied(&client, leader, 1).await?;
    cluster.stop().await
}

/// Starts nodes with audit devices, trace logging and a umask of 0.
async fn start() -> anyhow::Result<(Cluster, Client, Arc<Shared>)> {
    let before = umask(Mode::empty());
    let started = start_cluster().await;
    umask(before);
    started
}

async fn start_cluster() -> anyhow::Result<(Cluster, Client, Arc<Shared>)> {
    let mut cluster =
        Cluster::start_with_lease_engine(&["--nodes", "3", "--seal", "static"]).await?;
    let client = cluster.client().await?;
    let azure = Azure::start();
    let mut environment = AZURE_ENDPOINTS.map(|name| format!("{name}={}", azure.url)).to_vec();
    environment.push(format!("HTTPS_PROXY=http://proxy:{ENVIRONMENT_SECRET}@127.0.0.1:9"));
    let wrapper = [vec!["env".to_owned()], environment].concat();
    for node in 0..NODES {
        std::fs::create_dir(cluster.node(node).directory().join(API_LOGS))?;
        cluster.node(node).configure(&settings())?;
        cluster.kill(node).await?;
        cluster.restart_under(node, &wrapper)?;
        cluster.wait_applied(&client, node, 1).await?;
    }
    let base = cluster.directory().join("cluster");
    let secret = |file: &str| {
        std::fs::read_to_string(base.join(file)).map(|text| text.trim().to_owned()).context("a key")
    };
    let secrets = vec![secret("seal.key")?, secret("join.secret")?, ENVIRONMENT_SECRET.to_owned()];
    let shared = Shared {
        root_token: cluster.root_token().to_owned(),
        shares: cluster.unseal_keys(),
        directory: cluster.directory().to_owned(),
        secrets,
        forged_backup: backup::forge(&cluster).await?,
        azure: Some(azure),
    };
    Ok((cluster, client, Arc::new(shared)))
}

fn settings() -> Value {
    json!({
        "ui": true,
        "log_level": "trace",
        "audit_api_directory": API_LOGS,
        "audit": {"file": {
            "hashed": {"options": {"file_path": HASHED_LOG}},
            "raw": {"options": {"file_path": RAW_LOG, "danger_log_raw": true}},
        }},
    })
}

/// Waits until both surviving nodes accept writes, and returns the new leader.
async fn next_leader(
    cluster: &Cluster,
    client: &Client,
    survivors: &[usize],
) -> anyhow::Result<usize> {
    for root in clients(cluster, survivors)? {
        time::wait_until(FAILOVER_MAX, "service after a failover", async || {
            let body = json!({"data": {"after": "failover"}});
            root.post("secret/data/failover", &body)
                .await
                .is_ok_and(|response| response.status == 200)
        })
        .await?;
    }
    cluster.leader(client).await
}

fn clients(cluster: &Cluster, nodes: &[usize]) -> anyhow::Result<Vec<NodeClient>> {
    nodes.iter().map(|node| cluster.http(*node)).collect()
}

/// Runs every check at the first of `nodes`.
async fn run_all(
    results: &mut Results,
    position: Position,
    nodes: &[NodeClient],
    shared: &Arc<Shared>,
) -> anyhow::Result<()> {
    if !results.positions.contains(&position) {
        return Ok(());
    }
    let start = time::now();
    let run = |check: &Check| {
        let (check, case) = (*check, test_case(*check, position, nodes, shared));
        // Each check has a thread, because a search of the logs would stall the others for seconds.
        let runtime = Handle::current();
        let thread = spawn_blocking(move || runtime.block_on(run_check(check, case)));
        async move { (check, thread.await.unwrap_or_else(|error| Err(error.into()))) }
    };
    let mut outcomes =
        futures::stream::iter(CONCURRENT.iter().map(run)).buffer_unordered(CONCURRENCY);
    while let Some((check, outcome)) = outcomes.next().await {
        results.record(check, position, outcome);
    }
    drop(outcomes);
    for check in EXCLUSIVE {
        let (check, outcome) = run(check).await;
        results.record(check, position, outcome);
    }
    println!("   {position:?}: {} s", start.elapsed().as_secs());
    Ok(())
}

fn test_case(
    check: Check,
    position: Position,
    nodes: &[NodeClient],
    shared: &Arc<Shared>,
) -> TestCase {
    let name = format!("chk{:03}{}", check.number(), position.letter());
    TestCase { name, node: nodes[0].clone(), nodes: nodes.to_vec(), shared: shared.clone() }
}

/// Runs a check. A short run repeats it once, with new names, if an election interrupted it. No
/// check requests one, but a busy machine can cause it.
async fn run_check(check: Check, case: TestCase) -> anyhow::Result<()> {
    let before = case.node.term().await?;
    let Err(error) = attempt(check, &case).await else { return Ok(()) };
    let after = case.node.term().await.unwrap_or(before);
    if time::has_thresholds() || !is_caused_by_election(&error, before, after) {
        return Err(error);
    }
    let (name, cause) = (check.name, crate::one_line(&format!("{error:#}")));
    println!("repeated: {name}: the term changed from {before} to {after}: {cause}");
    attempt(check, &TestCase { name: case.name.replace("chk", "rep"), ..case }).await
}

/// Whether a request got a 503 and the Raft term rose. An election excuses no other failure.
fn is_caused_by_election(error: &anyhow::Error, term_before: u64, term_after: u64) -> bool {
    let status = error.downcast_ref::<WrongStatus>().map(|wrong| wrong.status);
    term_after > term_before && status == Some(503)
}

/// Turns a panic or a hang into a failure.
async fn attempt(check: Check, case: &TestCase) -> anyhow::Result<()> {
    let running = AssertUnwindSafe((check.run)(case)).catch_unwind();
    let outcome = time::timeout(CHECK_MAX, "the check to finish", running).await?;
    outcome.ok().context("it panicked")?
}

const NODES: usize = 3;
/// Concurrent checks. They mostly wait for the nodes.
const CONCURRENCY: usize = 6;
const CHECK_MAX: Duration = Duration::from_secs(600);
const FAILOVER_MAX: Duration = Duration::from_secs(20);
const ENVIRONMENT_SECRET: &str = "umgebungsgeheimnis7x3k";
const AZURE_ENDPOINTS: [&str; 3] =
    ["AZURE_AUTHORITY_HOST", "AZURE_GRAPH_ENDPOINT", "AZURE_RESOURCE_MANAGER_ENDPOINT"];

#[cfg(test)]
mod tests {
    use conclave_testkit::Response;

    use super::*;
    use crate::response::ResponseExt;

    #[test]
    fn only_a_503_with_a_new_term_is_repeated() {
        let error = |status: u16| {
            let head = format!("HTTP/1.1 {status} X\r\ncontent-length: 0\r\n\r\n");
            let response = Response::read(&mut head.as_bytes()).unwrap();
            response.check(&[403], "a read").context("a learner").unwrap_err()
        };
        assert!(is_caused_by_election(&error(503), 2, 3));
        assert!(!is_caused_by_election(&error(503), 2, 2));
        assert!(!is_caused_by_election(&error(200), 2, 3));
        assert!(!is_caused_by_election(&anyhow::anyhow!("{:#}", error(503)), 2, 3));
    }
}
