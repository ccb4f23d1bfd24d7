//! Tests of the election that follows a refused connection, and of refusals for a live leader.

use std::time::Duration;

use conclave_raft::{ProposeError, ReadError, Readiness};

use crate::support::{Cluster, ELECTION_MAX, HEARTBEAT, put, simulate};

/// Forms a cluster that node 1 leads, and returns its term.
async fn form(cluster: &mut Cluster, size: u64) -> u64 {
    cluster.form(size).await;
    cluster.write("a", "before").await;
    cluster.raft(1).status().term
}

/// Waits until another node than 1 has committed a write. Returns that node and the time taken.
async fn successor(cluster: &Cluster) -> (u64, Duration) {
    let began = cluster.ports.clock.monotonic();
    let leads = |cluster: &Cluster| {
        cluster.nodes.keys().copied().find(|id| *id != 1 && cluster.raft(*id).leads())
    };
    let id = cluster.eventually("a successor", leads).await;
    cluster.raft(id).propose(put("a", "after")).await.expect("the successor commits");
    (id, cluster.ports.clock.monotonic() - began)
}

#[test]
fn a_crashed_leader_is_replaced_within_two_heartbeats_by_one_election() {
    for seed in 0..12 {
        simulate(seed, async |mut cluster| {
            let term = form(&mut cluster, 3 + seed % 3).await;
            cluster.sleep(Duration::from_millis(seed * 17)).await;
            cluster.stop(1).await;
            let (id, took) = successor(&cluster).await;
            assert!(took < HEARTBEAT * 2, "seed {seed}: failover took {took:?}");
            assert_eq!(cluster.raft(id).status().term, term + 1, "seed {seed}");
        });
    }
}

#[test]
fn a_voter_that_lags_or_is_sealed_lets_another_campaign() {
    for is_sealed in [false, true] {
        simulate(20, async |mut cluster| {
            let term = form(&mut cluster, 3).await;
            if is_sealed {
                cluster.sleep(HEARTBEAT).await;
                cluster.raft(2).set_readiness(Readiness::Sealed);
            } else {
                cluster.router.cut(1, 2);
                cluster.write("b", "only on 1 and 3").await;
            }
            cluster.stop(1).await;
            cluster.router.heal();
            let (id, took) = successor(&cluster).await;
            assert!(took < HEARTBEAT * 2, "failover took {took:?}");
            assert_eq!((id, cluster.raft(id).status().term), (3, term + 1));
        });
    }
}

#[test]
fn without_a_refusal_for_every_voter_the_election_waits_for_the_lease() {
    for refused in [&[][..], &[2], &[3]] {
        simulate(21, async |mut cluster| {
            form(&mut cluster, 3).await;
            cluster.router.isolate(1, [2, 3]);
            refused.iter().for_each(|id| cluster.router.refuse_connections(*id, 1));
            let (_, took) = successor(&cluster).await;
            assert!((ELECTION_MAX..ELECTION_MAX + HEARTBEAT * 3).contains(&took), "{took:?}");
        });
    }
}

#[test]
fn refusals_cause_no_election_while_a_voter_receives_heartbeats() {
    for cut_off in [None, Some(2), Some(3)] {
        simulate(22, async |mut cluster| {
            let term = form(&mut cluster, 3).await;
            for _ in 0..5 {
                cluster.router.isolate(1, cut_off);
                (2..=3).for_each(|id| cluster.router.refuse_connections(id, 1));
                cluster.sleep(ELECTION_MAX * 3).await;
                cluster.router.heal();
                cluster.sleep(HEARTBEAT * 2).await;
            }
            assert!(cluster.nodes.values().all(|node| node.raft.status().term == term));
            cluster.write("a", "after").await;
        });
    }
}

#[test]
fn a_live_leader_that_all_voters_find_gone_is_replaced_once_and_serves_nothing_stale() {
    simulate(23, async |mut cluster| {
        let term = form(&mut cluster, 3).await;
        cluster.router.isolate(1, [2, 3]);
        (2..=3).for_each(|id| cluster.router.refuse_connections(id, 1));
        let (id, took) = successor(&cluster).await;
        assert!(took < HEARTBEAT * 2, "failover took {took:?}");

        // The old leader's lease still lasts.
        let old = cluster.raft(1);
        assert!(old.leads());
        let reading = async {
            assert!(matches!(old.read_barrier().await, Err(ReadError::Unavailable)));
            // Its own connections work again, but its port keeps refusing.
            cluster.router.heal();
            (2..=3).for_each(|id| cluster.router.refuse_connections(id, 1));
            cluster.sleep(ELECTION_MAX * 10).await;
            cluster.router.heal();
        };
        let (lost, ()) = futures::join!(old.propose(put("a", "lost")), reading);
        assert!(matches!(lost, Err(ProposeError::Unknown | ProposeError::NotLeader)), "{lost:?}");
        assert_eq!((cluster.leader().await, cluster.raft(id).status().term), (id, term + 1));
        assert_eq!(cluster.read(1, "a").await.as_deref(), Some("after"));
    });
}
