//! Tests a node on the production runtime: tokio threads, real time and a real disk.
#![expect(clippy::disallowed_methods, reason = "a test's own ports read the real clock")]

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use conclave_ports::{Clock, Ports, Rng, Spawn};
use conclave_proto::v1;
use conclave_raft::{Raft, RaftConfig, RaftParts, Readiness, start};
use conclave_store::disk::RealDisk;
use conclave_store::log::{Log, LogConfig};
use conclave_store::snapshot::SnapshotStore;
use conclave_store::state::{MemoryEngine, State, StateConfig};
use futures::FutureExt;
use futures::future::BoxFuture;

use crate::support::{ScriptedTransport, key, put};

struct RealClock(Instant);

impl Clock for RealClock {
    fn wall_ms(&self) -> u64 {
        let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
        since.map_or(0, |since| since.as_millis() as u64)
    }

    fn monotonic(&self) -> Duration {
        self.0.elapsed()
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        tokio::time::sleep(duration).boxed()
    }
}

struct FixedRng;

impl Rng for FixedRng {
    fn fill(&self, out: &mut [u8]) {
        out.fill(7);
    }
}

struct TokioSpawn;

impl Spawn for TokioSpawn {
    fn spawn(&self, _name: &'static str, task: BoxFuture<'static, ()>) {
        drop(tokio::spawn(task));
    }
}

struct Node {
    raft: Raft,
    state: State,
    log: Log,
    writer: std::thread::JoinHandle<()>,
}

/// Locks the data directory, retrying until the previous node's tasks have released it.
async fn lock(directory: &Path) -> RealDisk {
    let deadline = Instant::now() + Duration::from_secs(120);
    loop {
        match RealDisk::open(directory) {
            Ok(disk) => return disk,
            Err(error) => assert!(Instant::now() < deadline, "{error}"),
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

async fn open(directory: &Path) -> Node {
    let disk = Arc::new(lock(directory).await);
    let config = LogConfig { segment_bytes: 1 << 20, cache_bytes_max: 1 << 20, boot_id: [1; 16] };
    let (log, writer) = Log::open(disk.clone(), config).expect("the log opens");
    let thread = std::thread::Builder::new().name("log writer".to_owned());
    let writer = thread.spawn(move || writer.run()).expect("a thread starts");
    let config = StateConfig {
        overlay_bytes_max: 1 << 20,
        undo_bytes_max: 1 << 20,
        checkpoint_entries: 1_024,
    };
    let state = State::open(Arc::new(MemoryEngine::new()), config).expect("the state opens");
    let seen = conclave_store::high_water::HighWaterStore::open(disk.clone()).expect("a good disk");
    let parts = RaftParts {
        joined: conclave_proto::v1::Membership::default(),
        seen,
        boot_counter: 1,
        log: log.clone(),
        state: state.clone(),
        snapshots: SnapshotStore::open(disk).expect("snapshots open"),
        transport: Arc::new(ScriptedTransport::default()),
        ports: Ports {
            clock: Arc::new(RealClock(Instant::now())),
            rng: Arc::new(FixedRng),
            spawn: Arc::new(TokioSpawn),
        },
    };
    let config = RaftConfig {
        node_id: 1,
        cluster_id: b"test cluster".to_vec(),
        recovery: None,
        heartbeat: Duration::from_millis(50),
        election_timeout_min: Duration::from_millis(200),
        election_timeout_max: Duration::from_millis(400),
        snapshot_entries: 200,
        keep_entries: 20,
        read_linger: Duration::ZERO,
        waiting_commands_max: 1_024,
    };
    let raft = start(config, parts).await.expect("the node starts");
    raft.set_readiness(Readiness::Ready);
    Node { raft, state, log, writer }
}

async fn close(node: Node) {
    node.raft.shutdown().await;
    node.log.close();
    node.writer.join().expect("the writer ends");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn committed_writes_survive_a_restart() {
    let directory = tempfile::tempdir().expect("a directory");
    let node = open(directory.path()).await;
    let member = v1::Member { node_id: 1, name: "one".to_owned(), ..Default::default() };
    node.raft.bootstrap(member).await.expect("it bootstraps");
    for round in 0..5_u32 {
        let writes = (0..100).map(|n| node.raft.propose(put(&format!("k{n}"), &round.to_string())));
        for outcome in futures::future::join_all(writes).await {
            outcome.expect("the write commits");
        }
    }
    close(node).await;

    let node = open(directory.path()).await;
    let deadline = Instant::now() + Duration::from_secs(120);
    let point = loop {
        match node.raft.read_barrier().await {
            Ok(point) => break point,
            Err(error) => assert!(Instant::now() < deadline, "{error}"),
        }
    };
    let view = node.state.view();
    assert!(view.revision() >= point.index);
    for n in 0..100 {
        let row = view.get(&key(&format!("k{n}"))).expect("a row can be read");
        assert_eq!(row.expect("the row is there").value, "4");
    }
    close(node).await;
}
