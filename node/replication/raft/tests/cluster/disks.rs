//! Tests how slow, hung and full disks affect leadership.

use std::time::Duration;

use conclave_proto::v1;
use conclave_raft::{ProposeError, Readiness};
use futures::future::BoxFuture;
use futures::{FutureExt, future};

use crate::support::{Cluster, ELECTION_MAX, HEARTBEAT, key, put, simulate};

/// The sync latency of a slow disk.
const SLOW: Duration = Duration::from_millis(200);
/// The number of concurrent writers in [`under_load`].
const CLIENTS: u64 = 4;

fn term(cluster: &Cluster) -> u64 {
    cluster.nodes.values().map(|node| node.raft.status().term).max().expect("a node")
}

/// Runs concurrent writers for `duration`. Each pauses between writes, because a few writes reveal
/// a slow disk, and an unthrottled simulation would run thousands per virtual second.
async fn under_load(cluster: &Cluster, duration: Duration) {
    let until = cluster.ports.clock.monotonic() + duration;
    let client = |client: u64| async move {
        let mut committed = 0;
        while cluster.ports.clock.monotonic() < until {
            let leading = cluster.nodes.iter().filter(|(_, node)| node.raft.status().is_leader);
            let newest = leading.max_by_key(|(_, node)| node.raft.status().term);
            let Some((_, node)) = newest else {
                cluster.sleep(HEARTBEAT / 4).await;
                continue;
            };
            let write = node.raft.propose(put(&format!("client {client}"), "1"));
            // A node with a hung disk may never respond.
            if let Ok(Ok(_)) = cluster.ports.within(ELECTION_MAX * 2, write).await {
                committed += 1;
            }
            cluster.sleep(HEARTBEAT / 4).await;
        }
        committed
    };
    let committed: u64 = future::join_all((0..CLIENTS).map(client)).await.into_iter().sum();
    assert!(committed > 0, "nothing was written");
}

/// The IDs of the leader and the two followers.
async fn roles(cluster: &Cluster) -> (u64, u64, u64) {
    let leader = cluster.leader().await;
    (leader, 1 + leader % 3, 1 + (leader + 1) % 3)
}

#[test]
fn a_slow_follower_causes_no_leader_change() {
    for seed in 700..705 {
        simulate(seed, async |mut cluster| {
            cluster.form(3).await;
            let (leader, slow, _) = roles(&cluster).await;
            let before = term(&cluster);
            cluster.slow_down(slow, SLOW);
            under_load(&cluster, Duration::from_secs(30)).await;
            assert_eq!((cluster.leader().await, term(&cluster)), (leader, before));
            assert!(cluster.raft(slow).status().unfit);
            assert!(!cluster.raft(leader).status().unfit);
        });
    }
}

#[test]
fn a_slow_leader_transfers_leadership_once() {
    for seed in 710..715 {
        simulate(seed, async |mut cluster| {
            cluster.form(3).await;
            let (slow, ..) = roles(&cluster).await;
            let before = term(&cluster);
            cluster.slow_down(slow, SLOW);
            under_load(&cluster, Duration::from_secs(60)).await;
            assert_ne!(cluster.leader().await, slow);
            assert_eq!(term(&cluster) - before, 1, "one transfer takes one term");
        });
    }
}

#[test]
fn leadership_is_stable_when_all_disks_are_slow() {
    simulate(720, async |mut cluster| {
        cluster.form(3).await;
        let before = term(&cluster);
        for id in 1..=3 {
            cluster.slow_down(id, SLOW);
        }
        under_load(&cluster, Duration::from_secs(60)).await;
        // The leader may detect its slow disk before the followers do, and so transfer once.
        assert!(term(&cluster) - before <= 1, "{} changes", term(&cluster) - before);
        cluster.write("a", "it goes on").await;
    });
}

#[test]
fn a_leader_with_a_hung_disk_transfers_within_two_election_timeouts() {
    for seed in 730..740 {
        simulate(seed, async |mut cluster| {
            cluster.form(3).await;
            let (hung, ..) = roles(&cluster).await;
            let before = term(&cluster);
            cluster.write("a", "1").await;
            let loaded = under_load(&cluster, Duration::from_secs(1));
            loaded.await;
            cluster.hang(hung);
            let began = cluster.ports.clock.monotonic();
            let successor = cluster.eventually("a successor", |cluster| {
                let others = cluster.nodes.iter().filter(|(id, _)| **id != hung);
                others.filter(|(_, node)| node.raft.status().is_leader).map(|(id, _)| *id).next()
            });
            // This write hangs on the leader's disk, and commits through the followers' disks.
            let old = cluster.raft(hung);
            let written = old.propose(put("a", "2"));
            let (successor, written) = future::join(successor, written).await;
            let took = cluster.ports.clock.monotonic() - began;
            assert!(took <= ELECTION_MAX * 2, "it took {took:?}");
            written.expect("a quorum has it on disk");
            assert_eq!(term(&cluster) - before, 1);
            cluster.raft(successor).propose(put("a", "3")).await.expect("the successor leads");
            assert_eq!(cluster.read(successor, "a").await.as_deref(), Some("3"));

            cluster.slow_down(hung, Duration::from_micros(200));
            cluster.sleep(Duration::from_secs(2)).await;
            assert_eq!(cluster.read(hung, "a").await.as_deref(), Some("3"));
            assert_eq!((cluster.leader().await, term(&cluster) - before), (successor, 1));
        });
    }
}

#[test]
fn a_leader_with_a_full_disk_transfers_leadership_and_recovers() {
    for seed in 750..755 {
        simulate(seed, async |mut cluster| {
            cluster.form(3).await;
            let (full, ..) = roles(&cluster).await;
            let before = term(&cluster);
            cluster.raft(full).set_readiness(Readiness::Full);
            let began = cluster.ports.clock.monotonic();
            cluster
                .eventually("a successor", |cluster| {
                    let leads = |id: &u64| cluster.raft(*id).status().is_leader;
                    cluster.nodes.keys().find(|id| **id != full && leads(id)).copied()
                })
                .await;
            let took = cluster.ports.clock.monotonic() - began;
            assert!(took <= Duration::from_secs(2), "it took {took:?}");
            cluster.write("a", "1").await;
            assert!(cluster.raft(full).status().unfit);
            let refused = cluster.raft(full).propose(put("a", "2")).await;
            assert!(matches!(refused, Err(ProposeError::NotLeader)), "{refused:?}");
            cluster.sleep(Duration::from_secs(20)).await;
            assert_eq!(term(&cluster) - before, 1, "leadership is transferred once");
            cluster.raft(full).set_readiness(Readiness::Ready);
            assert!(!cluster.raft(full).status().unfit);
        });
    }
}

fn delete(name: &str) -> v1::Command {
    let write = v1::Write { key: Some(key(name)), value: None };
    v1::Command { writes: vec![write], ..Default::default() }
}

/// If every disk is full, the leader stays in office, serves reads and accepts deletes.
#[test]
fn the_leader_stays_and_accepts_deletes_when_all_disks_are_full() {
    simulate(760, async |mut cluster| {
        cluster.form(3).await;
        cluster.write("a", "1").await;
        let leader = cluster.leader().await;
        let before = term(&cluster);
        for id in 1..=3 {
            cluster.raft(id).set_readiness(Readiness::Full);
        }
        cluster.sleep(Duration::from_secs(30)).await;
        assert_eq!((cluster.leader().await, term(&cluster)), (leader, before));
        let raft = cluster.raft(leader);
        let refused = raft.propose(put("b", "1")).await;
        assert!(matches!(refused, Err(ProposeError::Full)), "{refused:?}");
        let mut mixed = delete("a");
        mixed.writes.extend(put("b", "1").writes);
        assert!(matches!(raft.propose(mixed).await, Err(ProposeError::Full)));
        for id in 1..=3 {
            assert_eq!(cluster.read(id, "a").await.as_deref(), Some("1"));
        }
        raft.propose(delete("a")).await.expect("deleting frees space");
        assert_eq!(cluster.read(leader, "a").await, None);
        raft.remove_member(1 + leader % 3).await.expect("membership changes still work");

        raft.set_readiness(Readiness::Ready);
        cluster.write("b", "1").await;
        assert_eq!(cluster.leader().await, leader);
    });
}

#[test]
fn a_follower_with_a_full_disk_has_low_election_priority() {
    for seed in 770..780 {
        simulate(seed, async |mut cluster| {
            cluster.form(3).await;
            let (leader, full, other) = roles(&cluster).await;
            cluster.write("a", "1").await;
            cluster.raft(full).set_readiness(Readiness::Full);
            cluster.stop(leader).await;
            assert_eq!(cluster.leader().await, other);
            // If only nodes with full disks remain, one of them is elected anyway.
            cluster.raft(other).set_readiness(Readiness::Full);
            cluster.start(leader).await.set_readiness(Readiness::Full);
            cluster.stop(other).await;
            let unfit_leader = cluster.leader().await;
            assert_eq!(cluster.read(unfit_leader, "a").await.as_deref(), Some("1"));
            cluster.raft(unfit_leader).propose(delete("a")).await.expect("deletes are accepted");
        });
    }
}

#[test]
fn a_requested_transfer_prefers_a_fit_voter_but_accepts_an_unfit_one() {
    simulate(780, async |mut cluster| {
        cluster.form(3).await;
        let (leader, full, fit) = roles(&cluster).await;
        cluster.raft(full).set_readiness(Readiness::Full);
        cluster.raft(leader).transfer_leadership().await.expect("leadership is transferred");
        assert_eq!(cluster.leader().await, fit);
        cluster.raft(leader).set_readiness(Readiness::Sealed);
        // Give the new leader time to receive its followers' acknowledgements.
        cluster.sleep(HEARTBEAT * 2).await;
        cluster.raft(fit).transfer_leadership().await.expect("leadership is transferred");
        assert_eq!(cluster.leader().await, full);
    });
}

/// Two nodes whose disks are slow alternately must not pass leadership back and forth.
#[test]
fn leadership_does_not_flap_between_slow_nodes() {
    simulate(790, async |mut cluster| {
        cluster.form(3).await;
        let (first, second, third) = roles(&cluster).await;
        let before = term(&cluster);
        cluster.slow_down(third, SLOW);
        for round in 0..10 {
            let (slow, fast) = if round % 2 == 0 { (first, second) } else { (second, first) };
            cluster.slow_down(slow, SLOW);
            cluster.slow_down(fast, Duration::from_micros(200));
            let loaded: BoxFuture<'_, ()> = under_load(&cluster, Duration::from_secs(3)).boxed();
            loaded.await;
        }
        assert!(term(&cluster) - before <= 2, "{} changes in 30 s", term(&cluster) - before);
    });
}
