//! Tests when snapshots are built, and which entries are retained during a snapshot transfer.

use std::sync::Arc;
use std::time::Duration;

use conclave_proto::v1;
use conclave_proto::v1::cluster_change::Kind;
use conclave_raft::{AddMember, Readiness};
use conclave_store::disk::{Disk, MemoryDisk};
use conclave_store::snapshot::SnapshotStore;
use conclave_store::state::State;

use crate::snapshots::corrupt;
use crate::support::{Cluster, ELECTION_MAX, Opened, cluster_change, member, put, simulate};
use crate::{durable, write_many};

/// Writes about 100 times a second for up to three minutes. Returns whether `done` became true.
async fn write_until(cluster: &Cluster, done: impl Fn() -> bool) -> bool {
    let leader = cluster.raft(cluster.leader().await);
    for n in 0..18_000 {
        if done() {
            return true;
        }
        leader.propose(put("busy", &n.to_string())).await.expect("the write commits");
        cluster.sleep(Duration::from_millis(6)).await;
    }
    false
}

fn purged(cluster: &Cluster, id: u64) -> u64 {
    cluster.nodes[&id].log.state().purged.map_or(0, |purged| purged.index)
}

/// Forms three nodes with a purged log, and adds node 4, whose snapshot transfer is slow. Returns
/// the leader.
async fn with_slow_joiner(cluster: &mut Cluster) -> u64 {
    (cluster.snapshot_entries, cluster.keep_entries) = (50, 10);
    cluster.form(3).await;
    write_many(cluster, 0..200).await;
    cluster.sleep(Duration::from_secs(2)).await;
    let leader = cluster.leader().await;
    assert!(purged(cluster, leader) > 50, "the log was purged");
    cluster.router.slow_snapshots(Duration::from_secs(5));
    cluster.start(4).await.set_readiness(Readiness::Ready);
    let add = AddMember { member: member(4), voter: false };
    let adding = cluster.raft(leader);
    // The call's result does not matter here, so wait for one election timeout at most.
    let _ = cluster.ports.within(ELECTION_MAX, adding.add_member(add)).await;
    leader
}

#[test]
fn a_new_member_catches_up_under_load_after_one_slow_snapshot() {
    for seed in 1_000..1_003 {
        simulate(seed, async |mut cluster| {
            let leader = with_slow_joiner(&mut cluster).await;
            let (first, joiner) = (cluster.raft(leader), cluster.raft(4));
            let caught_up = || joiner.status().applied_index + 20 > first.status().applied_index;
            assert!(!caught_up());
            assert!(write_until(&cluster, caught_up).await, "{:?}", joiner.status());
            assert_eq!(cluster.router.snapshot_calls(), 1);
            // The entries that were retained for the new member can now be purged.
            let (log, before) = (cluster.nodes[&leader].log.clone(), purged(&cluster, leader));
            let is_purged = || log.state().purged.is_some_and(|purged| purged.index > before + 200);
            assert!(write_until(&cluster, is_purged).await, "the log is never purged again");
            assert_eq!(cluster.router.snapshot_calls(), 1);
        });
    }
}

#[test]
fn log_retention_ends_when_the_snapshot_receiver_stops() {
    simulate(1_010, async |mut cluster| {
        let leader = with_slow_joiner(&mut cluster).await;
        let log = cluster.nodes[&leader].log.clone();
        cluster.sleep(Duration::from_secs(3)).await;
        let before = purged(&cluster, leader);
        cluster.stop(4).await;
        let is_purged = || log.state().purged.is_some_and(|purged| purged.index > before + 500);
        assert!(write_until(&cluster, is_purged).await, "the entries are retained forever");
    });
}

/// On a slow disk, openraft reports the snapshot several heartbeats after it is imported.
#[test]
fn an_imported_snapshot_is_not_built_again() {
    simulate(1_011, async |mut cluster| {
        (cluster.snapshot_entries, cluster.keep_entries) = (50, 10);
        cluster.form(3).await;
        let lagging = 1 + cluster.leader().await % 3;
        cluster.stop(lagging).await;
        write_many(&cluster, 0..200).await;
        cluster.sleep(Duration::from_secs(2)).await;
        cluster.raft(cluster.leader().await).trigger_snapshot().await;
        cluster.sleep(Duration::from_secs(2)).await;

        cluster.slow_down(lagging, Duration::from_millis(300));
        cluster.start(lagging).await.set_readiness(Readiness::Ready);
        all_equal(&cluster).await;
        cluster.sleep(Duration::from_secs(5)).await;
        let files = cluster.disk(lagging).list("snapshots").expect("a good disk");
        assert_eq!(files.len(), 1, "{files:?}");
    });
}

/// Begins a restore and leaves it staged.
async fn begin_restore(cluster: &Cluster) {
    let leader = cluster.leader().await;
    let header = cluster.nodes[&leader].state.export().expect("an export").header().clone();
    let restore_id = vec![7; 16].into();
    let begin = Kind::RestoreBegin(v1::RestoreBegin { restore_id, header: Some(header) });
    cluster.raft(leader).propose(cluster_change(begin)).await.expect("it begins");
}

async fn abort_restore(cluster: &Cluster) {
    let abort = Kind::RestoreAbort(v1::RestoreAbort { restore_id: vec![7; 16].into() });
    let leader = cluster.raft(cluster.leader().await);
    leader.propose(cluster_change(abort)).await.expect("it ends");
}

fn newest_snapshot(cluster: &mut Cluster, id: u64) -> u64 {
    let store = SnapshotStore::open(cluster.disk(id)).expect("snapshots open");
    let newest = store.latest().expect("a good disk").expect("a snapshot");
    newest.header().last_log_id.map_or(0, |id| id.index)
}

async fn all_equal(cluster: &Cluster) {
    cluster
        .eventually("equal states", |cluster| {
            let mut applied = cluster.nodes.values().map(|node| node.state.applied());
            let first = applied.next()?;
            applied
                .all(|one| one.log_id == first.log_id && one.state_hash == first.state_hash)
                .then_some(())
        })
        .await;
}

/// Writes 192 KiB values, to make the snapshot large.
async fn write_large(cluster: &Cluster, rows: u32) {
    let value = "x".repeat(192 << 10);
    for n in 0..rows {
        cluster.write(&format!("k{n}"), &value).await;
    }
}

#[test]
fn a_node_restarted_on_a_full_disk_compacts_its_existing_log() {
    simulate(1_015, async |mut cluster| {
        (cluster.snapshot_entries, cluster.keep_entries) = (40, 10);
        cluster.form(3).await;
        write_large(&cluster, 40).await;
        cluster.sleep(Duration::from_secs(2)).await;
        let full = 1 + cluster.leader().await % 3;
        let before = newest_snapshot(&mut cluster, full);
        write_large(&cluster, 50).await;
        cluster.sleep(Duration::from_secs(2)).await;
        assert_eq!(
            newest_snapshot(&mut cluster, full),
            before,
            "the log is too small for a new snapshot"
        );

        cluster.stop(full).await;
        cluster.start(full).await.set_readiness(Readiness::Full);
        cluster.sleep(Duration::from_secs(5)).await;
        assert!(newest_snapshot(&mut cluster, full) > before);
    });
}

#[test]
fn low_disk_space_triggers_an_early_snapshot() {
    simulate(1_015, async |mut cluster| {
        (cluster.snapshot_entries, cluster.keep_entries) = (40, 10);
        cluster.form(1).await;
        write_large(&cluster, 40).await;
        cluster.sleep(Duration::from_secs(2)).await;
        let before = newest_snapshot(&mut cluster, 1);
        write_large(&cluster, 50).await;
        cluster.sleep(Duration::from_secs(2)).await;
        assert_eq!(
            newest_snapshot(&mut cluster, 1),
            before,
            "the log is too small for a new snapshot"
        );

        let disk = cluster.disk(1);
        disk.set_space_bytes_max(Some(disk.used_bytes() + (16 << 20)));
        cluster.sleep(Duration::from_secs(2)).await;
        assert!(newest_snapshot(&mut cluster, 1) > before);
    });
}

/// Triggers a snapshot on a single node whose disk is full. Returns the disk.
async fn build_without_space(cluster: &mut Cluster) -> Arc<MemoryDisk> {
    cluster.form(1).await;
    cluster.write("a", "1").await;
    let disk = cluster.disk(1);
    disk.set_space_bytes_max(Some(disk.used_bytes()));
    cluster.raft(1).trigger_snapshot().await;
    cluster.sleep(Duration::from_secs(1)).await;
    disk
}

#[test]
fn snapshot_retries_back_off_on_a_full_disk() {
    simulate(1_016, async |mut cluster| {
        let disk = build_without_space(&mut cluster).await;
        cluster.sleep(Duration::from_secs(60)).await;
        disk.set_space_bytes_max(None);
        cluster.sleep(Duration::from_secs(40)).await;
        let store = SnapshotStore::open(disk).expect("snapshots open");
        let stored = store.latest().expect("a good disk").expect("a snapshot");
        // The last component of a snapshot ID counts the attempts to build one.
        let id = &stored.header().snapshot_id;
        let begun = id.rsplit('-').next().and_then(|number| number.parse::<u32>().ok());
        assert!(begun.is_some_and(|begun| (3..12).contains(&begun)), "{id}");
    });
}

#[test]
fn snapshot_retries_end_when_the_node_stops() {
    simulate(1_017, async |mut cluster| {
        let disk = build_without_space(&mut cluster).await;
        cluster.stop(1).await;
        disk.set_space_bytes_max(None);
        cluster.sleep(Duration::from_secs(60)).await;
        let store = SnapshotStore::open(disk).expect("snapshots open");
        assert!(store.latest().expect("a good disk").is_none());
    });
}

#[test]
fn no_snapshot_is_built_while_a_restore_is_staged() {
    simulate(1_020, async |mut cluster| {
        (cluster.snapshot_entries, cluster.keep_entries) = (50, 10);
        cluster.form(3).await;
        write_many(&cluster, 0..120).await;
        cluster.sleep(Duration::from_secs(2)).await;
        begin_restore(&cluster).await;
        let before: Vec<u64> = (1..=3).map(|id| newest_snapshot(&mut cluster, id)).collect();
        write_many(&cluster, 120..320).await;
        // An explicitly triggered snapshot is deferred too.
        cluster.raft(1).trigger_snapshot().await;
        cluster.sleep(Duration::from_secs(5)).await;
        assert!(cluster.nodes.values().all(|node| node.state.is_restoring()));
        let after: Vec<u64> = (1..=3).map(|id| newest_snapshot(&mut cluster, id)).collect();
        assert_eq!(after, before);

        abort_restore(&cluster).await;
        cluster.sleep(Duration::from_secs(2)).await;
        for (id, before) in (1..=3).zip(before) {
            assert!(newest_snapshot(&mut cluster, id) >= before + 200, "node {id}");
        }
        all_equal(&cluster).await;
    });
}

/// Stops a follower during a restore, and returns its ID and state. Then transfers leadership, so
/// that the leader does not know the follower's match index.
async fn stopped_while_restoring(cluster: &mut Cluster) -> (u64, State) {
    (cluster.snapshot_entries, cluster.keep_entries) = (50, 10);
    cluster.form(3).await;
    write_many(cluster, 0..200).await;
    cluster.sleep(Duration::from_secs(2)).await;
    begin_restore(cluster).await;
    write_many(cluster, 200..210).await;
    all_equal(cluster).await;
    let leader = cluster.leader().await;
    let id = 1 + leader % 3;
    let state = cluster.nodes[&id].state.clone();
    assert!(state.is_restoring());
    cluster.stop(id).await;
    cluster.raft(leader).transfer_leadership().await.expect("the third takes over");
    (id, state)
}

fn open_with(cluster: &mut Cluster, id: u64, state: State) -> Opened {
    let mut opened = cluster.open(id);
    opened.parts.state = state;
    opened
}

/// Truncates a stopped node's log to four entries before its applied index.
async fn truncate_tail(cluster: &mut Cluster, id: u64, state: &State) {
    let log = cluster.open_log(id);
    let last = state.applied_id().expect("something was applied").index - 4;
    let entries = log.read(last..last + 1, 1).expect("the log reads");
    let (done, stored) = durable();
    log.truncate_after(entries[0].id, done);
    stored.await.expect("the writer ran").expect("it is on disk");
    log.close();
}

#[test]
fn a_restoring_state_that_is_ahead_of_its_log_reverts_to_a_snapshot() {
    for (seed, corrupted) in [(1_030, false), (1_031, true)] {
        simulate(seed, async |mut cluster| {
            let (id, state) = stopped_while_restoring(&mut cluster).await;
            truncate_tail(&mut cluster, id, &state).await;
            if corrupted {
                assert!(corrupt(&cluster.disk(id)) > 0, "it had a snapshot");
            }
            let opened = open_with(&mut cluster, id, state);
            let before = opened.parts.log.state();
            cluster.start_opened(opened).await.expect("it starts").set_readiness(Readiness::Ready);
            let after = cluster.nodes[&id].log.state();
            assert_eq!(after.purged, before.purged, "the log is not reset");
            cluster.write("a", "1").await;
            all_equal(&cluster).await;
            assert!(
                cluster.nodes[&id].state.is_restoring(),
                "replaying the log stages the restore again"
            );
            abort_restore(&cluster).await;
            all_equal(&cluster).await;
            assert!(!cluster.nodes[&id].state.is_restoring());
        });
    }
}

/// A purged log needs a snapshot. One built locally would omit the staged restore, so the node must
/// use a peer's.
#[test]
fn a_restoring_node_with_corrupt_snapshots_fetches_one() {
    simulate(1_040, async |mut cluster| {
        let (id, state) = stopped_while_restoring(&mut cluster).await;
        assert!(corrupt(&cluster.disk(id)) > 0, "it had a snapshot");
        let opened = open_with(&mut cluster, id, state);
        let before = opened.parts.log.state();
        cluster.start_opened(opened).await.expect("it starts").set_readiness(Readiness::Ready);
        let reach = before.purged.expect("the log was purged").index;
        assert!(newest_snapshot(&mut cluster, id) >= reach);
        let last = |state: conclave_store::log::LogState| state.last.map(|id| id.index);
        let now = cluster.nodes[&id].log.state();
        assert!(last(now) >= last(before), "no log entry was lost");
        cluster.write("a", "1").await;
        all_equal(&cluster).await;
        assert!(cluster.nodes[&id].state.is_restoring());
    });
}

/// Start-up does not verify a large snapshot that the state does not need.
#[test]
fn a_large_corrupt_snapshot_is_replaced_after_start_up() {
    simulate(1_050, async |mut cluster| {
        (cluster.snapshot_entries, cluster.keep_entries) = (40, 10);
        cluster.form(1).await;
        write_large(&cluster, 40).await;
        cluster.sleep(Duration::from_secs(2)).await;
        assert!(purged(&cluster, 1) > 0);
        let state = cluster.nodes[&1].state.clone();
        cluster.stop(1).await;
        assert!(corrupt(&cluster.disk(1)) > 0, "it had a snapshot");
        let opened = open_with(&mut cluster, 1, state);
        assert!(opened.parts.snapshots.unverified_behind(&opened.parts.state).is_some());
        cluster.start_opened(opened).await.expect("it starts");
        cluster.sleep(Duration::from_secs(2)).await;

        // This restart loses the state, so it needs the new snapshot.
        cluster.stop(1).await;
        cluster.start(1).await.set_readiness(Readiness::Ready);
        cluster.write("a", "1").await;
        assert!(cluster.read(1, "k0").await.is_some());
    });
}
