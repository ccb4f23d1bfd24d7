//! No plaintext reaches a file, log, metric or peer frame.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, ensure};
use conclave_sdk::Client;
use memchr::memmem;
use serde_json::json;

use crate::cluster::Cluster;
use crate::response::ResponseExt;
use crate::{files, time};

/// Writes a canary string as a path, key and value through every node, over gRPC and HTTP. Makes
/// the nodes forward requests, restart, and build and stream snapshots. Then searches for the
/// canary.
pub(crate) async fn run() -> anyhow::Result<String> {
    let mut cluster = Cluster::start_stable(&["--nodes", "3", "--record-peer-frames"]).await?;
    let client = cluster.client().await?;
    write_everywhere(&cluster).await?;
    snapshot_often(&mut cluster, &client).await?;
    write_everywhere(&cluster).await?;
    let missed = stream_snapshot(&mut cluster, &client).await?;
    let frames = recorded_frames(cluster.directory())?;
    let searched = search(cluster.directory())?;
    ensure!(searched.snapshots >= 3, "only {} snapshots: invalid run", searched.snapshots);
    ensure!(searched.hits.is_empty(), "the canary appears in {:?}", searched.hits);
    cluster.stop().await?;
    Ok(format!(
        "0 hits in {} files ({} MiB; {} snapshots; {missed} missed writes came as a streamed one; \
         {} KiB of peer frames above TLS) and 6 metric pages",
        searched.files,
        searched.bytes >> 20,
        searched.snapshots,
        frames >> 10
    ))
}

async fn write_everywhere(cluster: &Cluster) -> anyhow::Result<()> {
    for node in 0..cluster.size() {
        let direct = cluster.client_of(node).await?;
        let path = format!("{CANARY}-path-{node}/{CANARY}-leaf");
        let mut data = serde_json::Map::new();
        data.insert(format!("{CANARY}-key"), json!(format!("{CANARY}-value")));
        for _ in 0..WRITES_EACH {
            direct.kv("secret").put(&path, json!(data), None).await?;
        }
        ensure!(direct.kv("secret").get(&path, None).await?.is_some(), "a write is missing");
        let (root, path) = (cluster.http(node)?, format!("secret/data/{path}"));
        let body = json!({"data": data});
        root.post(&path, &body).await?.check(&[200], "an HTTP write")?;
        // Malformed input must not be echoed into a log either.
        let broken = format!(r#"{{"data":{{"{CANARY}-key":"{CANARY}-value""#);
        let refused =
            root.call("POST", &path, &[], broken.as_bytes()).await?.check(&[400], "broken JSON")?;
        ensure!(!refused.text().contains(CANARY), "the canary appears in an error");
        let metrics = root.get(METRICS).await?.check(&[200], "the metrics")?;
        ensure!(!metrics.text().contains(CANARY), "the canary appears in a metric");
        ensure!(metrics.text().contains("conclave_raft_term"), "the metrics lack the term");
    }
    Ok(())
}

/// Restarts each node with trace logging, frequent snapshots and no trailing log entries.
async fn snapshot_often(cluster: &mut Cluster, client: &Client) -> anyhow::Result<()> {
    let raft = json!({"snapshot_entries": 16, "trailing_logs": 0});
    cluster.reconfigure(client, &json!({"log_level": "trace", "storage": {"raft": raft}})).await
}

/// Makes a follower miss so many writes that it needs a snapshot, and returns their number. Fails
/// if no snapshot was sent, because the run would not cover snapshot streams.
async fn stream_snapshot(cluster: &mut Cluster, client: &Client) -> anyhow::Result<u64> {
    for _ in 0..TRIES_MAX {
        let leader = cluster.leader(client).await?;
        let follower = (leader + 1) % cluster.size();
        cluster.kill(follower).await?;
        let (missed, last) = miss_writes(cluster, client).await?;
        let same_leader = cluster.leader(client).await? == leader;
        cluster.restart(follower)?;
        cluster.wait_applied(client, follower, last).await?;
        if cluster.log(follower).contains("snapshot received") {
            return Ok(missed);
        }
        // A new leader may still have the entries that the old one purged.
        ensure!(!same_leader, "a follower caught up without the snapshot that it needed");
    }
    anyhow::bail!("the leader changed each time that a follower was to be sent a snapshot")
}

/// Writes until the leader has purged the first of these writes from its log. That depends on its
/// snapshots, and on when it stops replicating to the dead node. Returns the number of writes and
/// the revision of the last.
async fn miss_writes(cluster: &Cluster, client: &Client) -> anyhow::Result<(u64, u64)> {
    let first = write_missed(client, 0).await?;
    let writing = async {
        let (mut missed, mut last) = (1, first);
        while purged(cluster, client).await? < first {
            for _ in 0..WRITES_PER_POLL {
                last = write_missed(client, missed).await?;
                missed += 1;
            }
        }
        anyhow::Ok((missed, last))
    };
    time::timeout(PURGE_MAX, "the leader's log compaction", writing).await?
}

/// Returns the write's log index.
async fn write_missed(client: &Client, number: u64) -> anyhow::Result<u64> {
    let mut data = serde_json::Map::new();
    data.insert(format!("{CANARY}-key"), json!(format!("{CANARY}-missed")));
    let path = format!("{CANARY}-missed/{number}");
    Ok(client.kv("secret").put(&path, json!(data), None).await?.revision)
}

/// The highest index that the leader has purged from its log.
async fn purged(cluster: &Cluster, client: &Client) -> anyhow::Result<u64> {
    let metrics = cluster.http(cluster.leader(client).await?)?.get(METRICS).await?;
    let page = metrics.text();
    let mut lines = page.lines();
    let value = lines.find_map(|line| line.strip_prefix("conclave_raft_purged_index "));
    let value = value.context("the metrics lack the purged index")?;
    value.trim().parse().context("an index")
}

#[derive(Default)]
struct Searched {
    files: u64,
    snapshots: u64,
    bytes: u64,
    hits: Vec<String>,
}

/// Searches every file below `directory` for the canary.
fn search(directory: &Path) -> anyhow::Result<Searched> {
    let mut searched = Searched::default();
    for path in files::list(directory)? {
        // A file may vanish meanwhile: segments roll over, and snapshots are renamed.
        let Ok(bytes) = std::fs::read(&path) else { continue };
        searched.files += 1;
        searched.snapshots += u64::from(path.extension().is_some_and(|end| end == "snapshot"));
        searched.bytes += bytes.len() as u64;
        if memmem::find(&bytes, CANARY.as_bytes()).is_some() {
            searched.hits.push(path.display().to_string());
        }
    }
    Ok(searched)
}

/// Returns the size of the recorded peer frames. Each recording must contain a node name, which
/// proves that it was taken above TLS.
fn recorded_frames(directory: &Path) -> anyhow::Result<u64> {
    let mut total = 0;
    for node in ["node-1", "node-2", "node-3"] {
        let file = directory.join("cluster").join(node).join("peer-frames.bin");
        let bytes = std::fs::read(file).context("no peer frame was recorded: invalid run")?;
        let readable = memmem::find(&bytes, NAME).is_some();
        ensure!(readable, "cannot read the recording of {node}: invalid run");
        total += bytes.len() as u64;
    }
    Ok(total)
}

const METRICS: &str = "sys/metrics?format=prometheus";
const CANARY: &str = "KanarienvogelZ7Q4";
const NAME: &[u8] = b"node-2";
const WRITES_EACH: usize = 20;
const TRIES_MAX: u32 = 3;
const WRITES_PER_POLL: u64 = 16;
/// Far longer than a snapshot and a few attempts to reach a dead node take.
const PURGE_MAX: Duration = Duration::from_secs(30);
