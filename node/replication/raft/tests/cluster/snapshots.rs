//! Tests snapshot transfers, corrupt snapshots, and fetching a snapshot from a peer.

use std::time::Duration;

use conclave_proto::v1;
use conclave_proto::v1::snapshot_part::Part;
use conclave_raft::{PeerError, Readiness};
use conclave_store::disk::{Disk, MemoryDisk, Open};
use futures::{FutureExt, StreamExt, stream};

use crate::support::{CLUSTER_ID, Cluster, HEARTBEAT, simulate};
use crate::write_many;

fn start_of(from: u64, term: u64) -> v1::SnapshotPart {
    let header = v1::SnapshotHeader {
        cluster_id: CLUSTER_ID.into(),
        last_log_id: Some(v1::LogId { term: 1, leader_id: 0, index: 5_000 }),
        format: 1,
        ..v1::SnapshotHeader::default()
    };
    let vote = v1::Vote { term, node_id: from, committed: true };
    let start = v1::SnapshotStart { from, vote: Some(vote), header: Some(header), recovery: None };
    v1::SnapshotPart { part: Some(Part::Start(Box::new(start))) }
}

pub(crate) fn drafts(disk: &MemoryDisk) -> usize {
    let names = disk.list("snapshots").expect("the directory");
    names.iter().filter(|name| name.ends_with(".tmp")).count()
}

#[test]
fn a_newer_leaders_snapshot_preempts_the_transfer_in_progress() {
    simulate(950, async |mut cluster| {
        cluster.form(3).await;
        let leader = cluster.leader().await;
        let (id, other) = (1 + leader % 3, 1 + (leader + 1) % 3);
        let (node, disk) = (cluster.raft(id), cluster.disk(id));
        let sends =
            |from, term| stream::iter([start_of(from, term)]).chain(stream::pending()).boxed();
        let mut first = node.on_snapshot(sends(leader, 50));
        assert!(futures::poll!(&mut first).is_pending());
        assert_eq!(drafts(&disk), 1);

        let older = node.on_snapshot(sends(other, 49)).await;
        assert!(matches!(older, Err(PeerError::Refused { .. })), "{older:?}");
        let mut second = node.on_snapshot(sends(other, 60));
        assert!(futures::poll!(&mut second).is_pending());
        let given_up = first.await;
        assert!(matches!(given_up, Err(PeerError::Refused { .. })), "{given_up:?}");
        assert!(futures::poll!(&mut second).is_pending());
        assert_eq!(drafts(&disk), 1, "the first left nothing behind");
        let mut reconnected = node.on_snapshot(sends(other, 60));
        assert!(futures::poll!(&mut reconnected).is_pending());
        assert!(second.now_or_never().expect("its own sender preempts it").is_err());
        drop(reconnected);
        assert_eq!(drafts(&disk), 0);

        // A sender that stalls, a chunk out of order and a truncated snapshot are all rejected.
        let silent = node.on_snapshot(sends(other, 61)).await;
        assert!(matches!(silent, Err(PeerError::Refused { .. })), "{silent:?}");
        let chunk = v1::SnapshotChunk { number: 7, ..v1::SnapshotChunk::default() };
        let chunk = v1::SnapshotPart { part: Some(Part::Chunk(chunk)) };
        let wrong = node.on_snapshot(stream::iter([start_of(other, 62), chunk]).boxed()).await;
        assert!(matches!(wrong, Err(PeerError::Refused { .. })), "{wrong:?}");
        let short = node.on_snapshot(stream::iter([start_of(other, 63)]).boxed()).await;
        assert!(matches!(short, Err(PeerError::Refused { .. })), "{short:?}");
        assert_eq!(drafts(&disk), 0);
        cluster.write("a", "1").await;
    });
}

/// Flips a bit in every snapshot on the disk. Returns the number of snapshots.
pub(crate) fn corrupt(disk: &MemoryDisk) -> usize {
    corrupt_newest(disk, usize::MAX)
}

/// Flips a bit in each of the `most` newest snapshots. Returns the number changed.
fn corrupt_newest(disk: &MemoryDisk, most: usize) -> usize {
    let mut corrupted = 0;
    let mut names = disk.list("snapshots").expect("the directory");
    names.sort_unstable();
    for name in names.into_iter().rev().take(most) {
        let path = format!("snapshots/{name}");
        let file = disk.open(&path, Open::Existing).expect("it is there");
        let middle = file.len().expect("a length") / 2;
        let mut byte = [0];
        file.read_at(middle, &mut byte).expect("it reads");
        file.write_at(middle, &[byte[0] ^ 1]).expect("it is written");
        file.sync().expect("it is synced");
        corrupted += 1;
    }
    corrupted
}

/// Stops a follower whose log is purged, and corrupts its snapshots. Its in-memory state is lost,
/// as in every restart here. Returns its ID and vote.
async fn without_a_snapshot(cluster: &mut Cluster) -> (u64, v1::Vote) {
    (cluster.snapshot_entries, cluster.keep_entries) = (50, 10);
    cluster.form(3).await;
    write_many(cluster, 0..200).await;
    cluster.sleep(Duration::from_secs(5)).await;
    let id = 1 + cluster.leader().await % 3;
    let vote = cluster.nodes[&id].log.vote().expect("a vote");
    cluster.stop(id).await;
    assert!(corrupt(&cluster.disk(id)) > 0, "it had a snapshot");
    (id, vote)
}

#[test]
fn a_node_with_corrupt_snapshots_fetches_one_and_keeps_its_log_and_vote() {
    for seed in 960..966 {
        simulate(seed, async |mut cluster| {
            let (id, vote) = without_a_snapshot(&mut cluster).await;
            let opened = cluster.open(id);
            let log = opened.parts.log.clone();
            let before = log.state();
            assert!(before.purged.is_some(), "the log was purged");
            opened.handshake.run().await.expect("the disk was not rolled back");
            let raft = cluster.start_opened(opened).await.expect("a peer sends a snapshot");
            let index = |state: conclave_store::log::LogState| state.last.map(|last| last.index);
            assert!(index(log.state()) >= index(before), "what was acknowledged is still there");
            assert!(log.vote().expect("a vote").term >= vote.term);
            raft.set_readiness(Readiness::Ready);
            cluster.write("a", "1").await;
            assert_eq!(cluster.read(id, "a").await.as_deref(), Some("1"));
            assert_eq!(cluster.read(id, "k0").await.as_deref(), Some("0"));
            let index = cluster.raft(id).status().applied_index;
            cluster
                .eventually("equal states", |cluster| {
                    let at = |id| cluster.nodes[&id].state.applied();
                    let same = (1..=3).all(|other| at(other).state_hash == at(id).state_hash);
                    (same && at(id).log_id?.index >= index).then_some(())
                })
                .await;
        });
    }
}

#[test]
fn start_up_waits_until_a_peer_can_send_a_snapshot() {
    simulate(970, async |mut cluster| {
        let (id, _) = without_a_snapshot(&mut cluster).await;
        cluster.router.isolate(id, (1..=3).filter(|other| *other != id));
        let opened = cluster.open(id);
        let before = opened.parts.log.state();
        let log = opened.parts.log.clone();
        let clock = cluster.ports.clock.clone();
        {
            let starting = cluster.start_opened(opened);
            let mut starting = std::pin::pin!(starting.fuse());
            let mut waiting = clock.sleep(Duration::from_secs(60)).fuse();
            futures::select_biased! {
                _ = starting => panic!("the node started without a reachable peer"),
                () = waiting => {}
            }
        }
        assert_eq!(log.state(), before, "the log is unchanged");
        log.close();
        cluster.router.detach(id);
        cluster.router.heal();
        cluster.start(id).await.set_readiness(Readiness::Ready);
        cluster.write("a", "1").await;
        assert_eq!(cluster.read(id, "k0").await.as_deref(), Some("0"));
    });
}

/// Large snapshots are built rarely, and never on an idle cluster, so a fetch must trigger one.
#[test]
fn a_fetch_needs_a_new_snapshot_only_for_an_applied_index_that_none_covers() {
    simulate(972, async |mut cluster| {
        cluster.form(3).await;
        write_many(&cluster, 0..20).await;
        cluster.sleep(Duration::from_secs(2)).await;
        let id = 1 + cluster.leader().await % 3;
        cluster.stop(id).await;
        let opened = cluster.open(id);
        let handshake = opened.handshake.clone();
        let raft = cluster.start_opened(opened).await.expect("the node starts");
        let leader = cluster.raft(cluster.leader().await);
        let applied = leader.status().applied_index;
        cluster
            .eventually("the log", |_| (raft.status().applied_index >= applied).then_some(()))
            .await;
        let request = |reach_index| v1::FetchSnapshotRequest { from: id, reach_index };
        assert!(handshake.needs_new_snapshot(&request(applied)), "no snapshot exists yet");
        let beyond = raft.status().last_log_index + 100;
        assert!(!handshake.needs_new_snapshot(&request(beyond)), "the index is not applied yet");
        raft.trigger_snapshot().await;
        cluster
            .eventually("a snapshot", |_| {
                handshake.on_fetch_snapshot(&request(applied)).ok().map(drop)
            })
            .await;
        assert!(!handshake.needs_new_snapshot(&request(applied)), "a snapshot covers the index");
    });
}

/// A removed node may fetch data from its time as a member, but nothing written later.
#[test]
fn a_removed_node_is_sent_no_later_snapshot() {
    simulate(973, async |mut cluster| {
        cluster.form(3).await;
        let leader = cluster.leader().await;
        let (node, gone) = (cluster.raft(leader), 1 + leader % 3);
        let handshake = cluster.router.handshake(leader).expect("it runs");
        let sends = |from, reach_index| {
            handshake.on_fetch_snapshot(&v1::FetchSnapshotRequest { from, reach_index }).is_ok()
        };
        node.trigger_snapshot().await;
        cluster.eventually("a snapshot", |_| sends(gone, 1).then_some(())).await;
        node.remove_member(gone).await.expect("the member is removed");
        assert!(sends(gone, 1), "the snapshot predates the removal");

        let removal = node.status().membership_index;
        node.trigger_snapshot().await;
        cluster.eventually("a later one", |_| sends(leader, removal).then_some(())).await;
        assert!(!sends(gone, 1));
    });
}

/// A log that was never purged can rebuild the state without any snapshot.
#[test]
fn a_corrupt_snapshot_is_harmless_with_a_complete_log() {
    simulate(971, async |mut cluster| {
        (cluster.snapshot_entries, cluster.keep_entries) = (50, 1_000);
        cluster.form(3).await;
        write_many(&cluster, 0..200).await;
        cluster.sleep(Duration::from_secs(5)).await;
        for id in 1..=3 {
            cluster.stop(id).await;
            assert!(corrupt(&cluster.disk(id)) > 0, "it had a snapshot");
        }
        for id in 1..=3 {
            cluster.start(id).await.set_readiness(Readiness::Ready);
        }
        cluster.sleep(HEARTBEAT).await;
        cluster.write("a", "1").await;
        assert_eq!(cluster.read(2, "k0").await.as_deref(), Some("0"));
    });
}

/// The files become corrupt after verification, so the leader notices only while sending one. It
/// must build a new snapshot, because an older one would end before its log begins.
#[test]
fn a_leader_rebuilds_a_snapshot_that_turns_out_corrupt() {
    for (seed, most) in [(980, usize::MAX), (981, 1)] {
        simulate(seed, async |mut cluster| {
            (cluster.snapshot_entries, cluster.keep_entries) = (50, 10);
            cluster.form(3).await;
            let leader = cluster.leader().await;
            let lagging = 1 + leader % 3;
            cluster.stop(lagging).await;
            write_many(&cluster, 0..150).await;
            cluster.sleep(Duration::from_secs(2)).await;
            write_many(&cluster, 150..300).await;
            cluster.sleep(Duration::from_secs(2)).await;
            assert!(corrupt_newest(&cluster.disk(leader), most) > 0, "it had a snapshot");
            cluster.start(lagging).await.set_readiness(Readiness::Ready);
            assert_eq!(cluster.raft(leader).status().fatal, None);
            cluster
                .eventually("the follower to catch up", |cluster| {
                    let applied = |id| cluster.raft(id).status().applied_index;
                    (applied(lagging) >= applied(leader)).then_some(())
                })
                .await;
            assert_eq!(cluster.raft(leader).status().fatal, None);
            assert_eq!(cluster.leader().await, leader);
            assert_eq!(cluster.read(lagging, "k0").await.as_deref(), Some("0"));
            let calls = cluster.router.snapshot_calls();
            assert!((2..=20).contains(&calls), "{calls} snapshots were sent");
            let names = cluster.disk(leader).list("snapshots").expect("the directory");
            assert!(names.iter().any(|name| name.ends_with(".snapshot")), "{names:?}");
        });
    }
}

/// The snapshot's entries are known to be committed, but still wait for the disk.
#[test]
fn a_snapshot_is_durable_but_not_acknowledged_while_the_log_is_not_flushed() {
    simulate(960, async |mut cluster| {
        cluster.form(3).await;
        let leader = cluster.leader().await;
        let (id, other) = (1 + leader % 3, 1 + (leader + 1) % 3);
        cluster.hang(id);
        let revision = cluster.write("a", "1").await.revision;
        cluster.raft(leader).trigger_snapshot().await;
        cluster.sleep(HEARTBEAT * 2).await;
        assert!(cluster.raft(id).status().committed_index >= revision);

        let request = v1::FetchSnapshotRequest { from: id, reach_index: revision };
        let handshake = cluster.router.handshake(leader).expect("it runs");
        let vote = cluster.nodes[&leader].log.vote();
        let parts = handshake.on_fetch_snapshot(&request).expect("it has one").map(move |part| {
            let mut part = part.expect("it is read");
            if let Some(Part::Start(start)) = &mut part.part {
                (start.from, start.vote) = (leader, vote);
            }
            part
        });
        let node = cluster.raft(id);
        let reply = cluster.ports.within(HEARTBEAT, node.on_snapshot(parts.boxed())).await;
        assert!(reply.is_err(), "the response waits for the log");
        assert!(cluster.nodes[&id].log.synced().is_some_and(|last| last.index < revision));

        cluster.router.isolate(id, [leader, other]);
        cluster.power_failure(id).await;
        cluster.slow_down(id, Duration::from_micros(200));
        assert!(cluster.start(id).await.status().applied_index >= revision);
    });
}
