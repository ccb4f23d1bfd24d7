//! Runs the security regression checks at the leader and a follower, before and after a failover.

use std::panic::AssertUnwindSafe;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use conclave_fakes::Azure;
use conclave_sdk::Client;
use futures::{FutureExt, StreamExt};
use rustix::fs::Mode;
use rustix::process::umask;
use serde_json::{Value, json};

use super::{Effort, backup};
use crate::cluster::Cluster;
use crate::security::{ALONE, API_LOGS, Cell, Door, HASHED_LOG, Matrix, Place, RAW_LOG, Row, Site};
use crate::security::{AtScale, TOGETHER, all};
use crate::{report, time};

/// Prints the table of results, and writes it to `rows.md`.
pub(crate) async fn run(effort: Effort) -> anyhow::Result<String> {
    let mut matrix = Matrix::new(if effort.short { &Place::SHORT } else { &Place::ALL });
    let ran = fill(&mut matrix).await;
    let table = matrix.table();
    print!("{table}");
    std::fs::write(report::folder()?.join("rows.md"), &table)?;
    ran?;
    let faults = matrix.faults();
    ensure!(faults.is_empty(), "{} checks failed:\n{}", faults.len(), faults.join("\n"));
    Ok(format!("{} checks in {} cluster positions", all().count(), matrix.places.len()))
}

/// Runs one abuse scenario at full scale, at the leader of a new cluster.
pub(crate) async fn run_at_scale(row: AtScale, effort: Effort) -> anyhow::Result<String> {
    let cluster = Cluster::start(&["--nodes", "3", "--seal", "static"]).await?;
    let leader = cluster.leader(&cluster.client().await?).await?;
    let cell = Cell::only(&cluster, leader)?;
    let (met, figures) = Box::pin(row.run(&cell, effort)).await?;
    cluster.stop().await?;
    ensure!(met, "missed: {figures}");
    Ok(figures)
}

async fn fill(matrix: &mut Matrix) -> anyhow::Result<()> {
    let (mut cluster, client, site) = start().await?;
    let leader = cluster.leader(&client).await?;
    let followers: Vec<usize> = (0..NODES).filter(|place| *place != leader).collect();
    let [near, far] = [followers[0], followers[1]];
    column(matrix, Place::Leader, &doors(&cluster, &[leader, near, far])?, &site).await?;
    column(matrix, Place::Follower, &doors(&cluster, &[near, leader, far])?, &site).await?;

    // A loaded machine may have caused an election meanwhile.
    let leader = if time::has_thresholds() { leader } else { cluster.leader(&client).await? };
    let followers: Vec<usize> = (0..NODES).filter(|place| *place != leader).collect();
    let [near, far] = [followers[0], followers[1]];
    cluster.kill(leader).await?;
    let next = next_leader(&cluster, &client, &followers).await?;
    let last = if next == near { far } else { near };
    column(matrix, Place::NewLeader, &doors(&cluster, &[next, last])?, &site).await?;
    column(matrix, Place::NewFollower, &doors(&cluster, &[last, next])?, &site).await?;
    let is_stable = cluster.leader(&client).await? == next;
    ensure!(is_stable || !time::has_thresholds(), "the leader changed again: invalid run");
    cluster.restart(leader)?;
    cluster.wait_caught_up(&client, leader, 1).await?;
    cluster.stop().await
}

/// Starts nodes with audit devices, trace logging and a umask of 0.
async fn start() -> anyhow::Result<(Cluster, Client, Arc<Site>)> {
    let before = umask(Mode::empty());
    let started = start_unmasked().await;
    umask(before);
    started
}

async fn start_unmasked() -> anyhow::Result<(Cluster, Client, Arc<Site>)> {
    let mut cluster = Cluster::start_lenders(&["--nodes", "3", "--seal", "static"]).await?;
    let client = cluster.client().await?;
    let azure = Azure::start();
    let mut environment = AZURE_ENDPOINTS.map(|name| format!("{name}={}", azure.url)).to_vec();
    environment.push(format!("HTTPS_PROXY=http://proxy:{ENVIRONMENT_SECRET}@127.0.0.1:9"));
    let mut launcher = vec![Path::new("env")];
    launcher.extend(environment.iter().map(Path::new));
    for place in 0..NODES {
        let folder = cluster.ready.nodes[place].config.clone();
        std::fs::create_dir(folder.with_file_name(API_LOGS))?;
        cluster.configure(place, configure)?;
        cluster.end(place).await?;
        cluster.restart_through(place, &launcher)?;
        cluster.wait_caught_up(&client, place, 1).await?;
    }
    let base = cluster.ready.nodes[0].config.parent().and_then(Path::parent).context("a folder")?;
    let secret = |file: &str| {
        std::fs::read_to_string(base.join(file)).map(|text| text.trim().to_owned()).context("a key")
    };
    let secrets = vec![secret("seal.key")?, secret("join.secret")?, ENVIRONMENT_SECRET.to_owned()];
    let site = Site {
        root_token: cluster.ready.root_token.clone(),
        shares: cluster.ready.unseal_keys.clone(),
        directory: cluster.directory.path().to_owned(),
        secrets,
        forged_backup: backup::forge(&cluster).await?,
        azure: Some(azure),
    };
    Ok((cluster, client, Arc::new(site)))
}

fn configure(config: &mut Value) {
    config["ui"] = json!(true);
    config["log_level"] = json!("trace");
    config["audit_api_directory"] = json!(API_LOGS);
    config["audit"] = json!({"file": {
        "hashed": {"options": {"file_path": HASHED_LOG}},
        "raw": {"options": {"file_path": RAW_LOG, "danger_log_raw": true}},
    }});
}

/// Waits until both surviving nodes accept writes, and returns the new leader.
async fn next_leader(cluster: &Cluster, client: &Client, left: &[usize]) -> anyhow::Result<usize> {
    for door in doors(cluster, left)? {
        let root = door.caller(&cluster.ready.root_token);
        time::until(FAILOVER_MAX, "service after a failover", async || {
            let body = json!({"data": {"after": "failover"}});
            root.post("secret/data/failover", &body).await.is_ok_and(|reply| reply.status == 200)
        })
        .await?;
    }
    cluster.leader(client).await
}

fn doors(cluster: &Cluster, places: &[usize]) -> anyhow::Result<Vec<Door>> {
    places.iter().map(|place| Door::new(cluster, &cluster.ready.nodes[*place])).collect()
}

/// Runs every check at the first of `nodes`.
async fn column(
    matrix: &mut Matrix,
    place: Place,
    nodes: &[Door],
    site: &Arc<Site>,
) -> anyhow::Result<()> {
    if !matrix.places.contains(&place) {
        return Ok(());
    }
    let begun = time::now();
    let run = |row: &Row| {
        let (row, cell) = (*row, cell(*row, place, nodes, site));
        async move { (row, run_row(row, cell).await) }
    };
    let mut outcomes = futures::stream::iter(TOGETHER.iter().map(run)).buffer_unordered(AT_ONCE);
    while let Some((row, outcome)) = outcomes.next().await {
        matrix.note(row, place, outcome);
    }
    drop(outcomes);
    for row in ALONE {
        let (row, outcome) = run(row).await;
        matrix.note(row, place, outcome);
    }
    println!("   {place:?}: {} s", begun.elapsed().as_secs());
    Ok(())
}

fn cell(row: Row, place: Place, nodes: &[Door], site: &Arc<Site>) -> Cell {
    let name = format!("row{:03}{}", row.number(), place.letter());
    Cell { name, node: nodes[0].clone(), nodes: nodes.to_vec(), site: site.clone() }
}

/// In a short run, a check that may have failed because of load is repeated once, with new names.
async fn run_row(row: Row, cell: Cell) -> Result<(), String> {
    match attempt(row, &cell).await {
        Err(error) if !time::has_thresholds() && may_be_load(&error) => {
            println!("   repeating {}: {error}", row.name);
            attempt(row, &Cell { name: cell.name.replace("row", "rep"), ..cell }).await
        }
        outcome => outcome,
    }
}

/// An unexpected election, or a connection whose request this process sent too late. A node that
/// has crashed fails the repetition too.
fn may_be_load(error: &str) -> bool {
    crate::is_unavailability(error) || error.contains("closed without a response")
}

/// Turns a panic or a hang into a failure.
async fn attempt(row: Row, cell: &Cell) -> Result<(), String> {
    let running = AssertUnwindSafe((row.run)(cell)).catch_unwind();
    match time::within(ROW_MAX, "the check to finish", running).await {
        Ok(Ok(outcome)) => outcome.map_err(|error| format!("{error:#}")),
        Ok(Err(_)) => Err("it panicked".to_owned()),
        Err(hung) => Err(format!("{hung:#}")),
    }
}

const NODES: usize = 3;
/// Concurrent checks. They mostly wait for the nodes.
const AT_ONCE: usize = 6;
const ROW_MAX: Duration = Duration::from_secs(300);
const FAILOVER_MAX: Duration = Duration::from_secs(20);
const ENVIRONMENT_SECRET: &str = "umgebungsgeheimnis7x3k";
const AZURE_ENDPOINTS: [&str; 3] =
    ["AZURE_AUTHORITY_HOST", "AZURE_GRAPH_ENDPOINT", "AZURE_RESOURCE_MANAGER_ENDPOINT"];
