//! Tests snapshot transfers over a slow link that drops.

use std::time::Duration;

use conclave_raft::{AddMember, Raft};

use crate::snapshots::drafts;
use crate::support::{Cluster, member, simulate};
use crate::write_many;

const REPLICA: u64 = 4;
const CHUNKS: u64 = 12;
/// One chunk takes this long.
const SECOND: Duration = Duration::from_secs(1);

/// Adds a replica to a cluster whose log is purged.
async fn join(cluster: &mut Cluster) -> Raft {
    (cluster.snapshot_entries, cluster.keep_entries) = (20, 5);
    cluster.form(3).await;
    for number in 0..CHUNKS {
        cluster.write(&format!("large{number}"), &"x".repeat(256 << 10)).await;
    }
    for _ in 0..3 {
        write_and_snapshot(cluster).await;
    }
    assert!(cluster.nodes[&1].log.state().purged.is_some(), "the replica needs a snapshot");
    cluster.router.slow_snapshots(SECOND);
    let replica = cluster.start(REPLICA).await;
    let add = AddMember { member: member(REPLICA), voter: false };
    cluster.raft(1).add_member(add).await.expect("the replica is added");
    replica
}

async fn write_and_snapshot(cluster: &Cluster) {
    write_many(cluster, 0..30).await;
    cluster.raft(1).trigger_snapshot().await;
    cluster.sleep(SECOND * 4).await;
}

#[test]
fn a_transfer_resumes_while_the_leader_builds_newer_snapshots() {
    for seed in 990..993 {
        simulate(seed, async |mut cluster| {
            let replica = join(&mut cluster).await;
            let (mut shown, mut drops) = (Vec::new(), 0);
            loop {
                let [jitter] = cluster.ports.random();
                cluster.sleep(SECOND * 4 + SECOND * u32::from(jitter) / 128).await;
                if replica.status().applied_index > 0 {
                    break;
                }
                cluster.router.isolate(REPLICA, 1..=3);
                write_and_snapshot(&cluster).await;
                shown.extend(replica.snapshot_progress().map(|progress| progress.percent));
                cluster.router.heal();
                drops += 1;
                assert!(drops <= CHUNKS, "seed {seed}: the transfer is stuck: {shown:?}");
            }
            assert!(shown.len() >= 2 && shown.is_sorted_by(|a, b| a < b), "seed {seed}: {shown:?}");
            cluster.sleep(SECOND * 4).await;
            let hash = |id| cluster.nodes[&id].state.applied().state_hash;
            assert_eq!(hash(REPLICA), hash(1), "seed {seed}: the log follows the snapshot");
            assert_eq!(replica.snapshot_progress(), None);
        });
    }
}

#[test]
fn a_transfer_starts_again_once_the_receiver_has_lost_its_part() {
    for restarts in [true, false] {
        simulate(995, async |mut cluster| {
            let replica = join(&mut cluster).await;
            let progress = cluster.eventually("a chunk", |_| replica.snapshot_progress()).await;
            assert_eq!(progress.to_string(), "receiving a snapshot, 8 %");
            cluster.router.isolate(REPLICA, 1..=3);
            cluster.sleep(SECOND * 4).await;
            assert_eq!(drafts(&cluster.disk(REPLICA)), 1);
            if restarts {
                cluster.stop(REPLICA).await;
                cluster.start(REPLICA).await;
            } else {
                cluster.sleep(SECOND * 300).await;
            }
            assert_eq!(drafts(&cluster.disk(REPLICA)), 0);
            cluster.router.heal();
            let (index, replica) = (cluster.write("a", "1").await.revision, cluster.raft(REPLICA));
            let has_applied = |_: &Cluster| (replica.status().applied_index >= index).then_some(());
            cluster.eventually("the replica to catch up", has_applied).await;
        });
    }
}
