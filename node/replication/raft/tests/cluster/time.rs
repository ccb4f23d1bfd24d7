//! Tests the cluster time under clock jumps, failovers and restarts.

use std::time::Duration;

use bytes::Bytes;
use conclave_ports::internal::{ClockHold, GRACE_MS};
use conclave_raft::{ProposeError, ReadError, Readiness};

use crate::support::{Cluster, HEARTBEAT, put, simulate};

/// Much longer than any timeout, but short enough to simulate every heartbeat.
const LONG_WAIT: Duration = Duration::from_secs(30);
const HOUR: Duration = Duration::from_secs(3_600);
const HOUR_MS: u64 = 3_600_000;
const DAY_MS: i64 = 24 * 3_600_000;
/// How far the cluster time may trail the true time, because of message latency.
const LAG_MS_MAX: u64 = 5;

/// The cluster time that a read on node `id` obtains, and the true time.
async fn times(cluster: &Cluster, id: u64) -> (u64, u64) {
    let point = cluster.raft(id).read_barrier().await.expect("a read point");
    (point.leader_ms, cluster.ports.clock.wall_ms())
}

async fn assert_true_time(cluster: &Cluster, id: u64) {
    let (cluster_ms, true_ms) = times(cluster, id).await;
    assert!(cluster_ms <= true_ms, "{cluster_ms} is after {true_ms}");
    assert!(cluster_ms + LAG_MS_MAX >= true_ms, "{cluster_ms} is long before {true_ms}");
}

/// The hold that node `id` has applied once it can serve a read.
async fn hold(cluster: &Cluster, id: u64) -> Option<ClockHold> {
    times(cluster, id).await;
    let key = ClockHold::KEY.map(Bytes::from_static);
    let row = cluster.nodes[&id].state.view().get_at(&key, true).expect("a readable state")?;
    ClockHold::decode(&row.value)
}

async fn restart_with_skew(cluster: &mut Cluster, skew_ms: i64) -> u64 {
    cluster.stop_all().await;
    (1..=3).for_each(|id| cluster.skew(id, skew_ms));
    start_all(cluster).await;
    cluster.leader().await
}

async fn start_all(cluster: &mut Cluster) {
    for id in 1..=3 {
        cluster.start(id).await.set_readiness(Readiness::Ready);
    }
}

#[test]
fn a_wall_clock_jump_does_not_move_the_cluster_time() {
    simulate(200, async |mut cluster| {
        cluster.form(3).await;
        let leader = cluster.leader().await;
        for skew_ms in [DAY_MS, -DAY_MS, 40 * DAY_MS] {
            cluster.skew(leader, skew_ms);
            cluster.sleep(Duration::from_secs(30)).await;
            assert_true_time(&cluster, leader).await;
            assert_true_time(&cluster, 1 + leader % 3).await;
            cluster.write("a", "1").await;
            let stamped_ms = cluster.nodes[&leader].state.view().stamped_ms();
            assert!(stamped_ms.abs_diff(cluster.ports.clock.wall_ms()) <= 100);
        }
    });
}

#[test]
fn a_new_leader_continues_the_cluster_time() {
    for seed in 210..216 {
        simulate(seed, async |mut cluster| {
            cluster.form(3).await;
            for id in 1..=3 {
                cluster.skew(id, DAY_MS * i64::try_from(id).expect("small"));
            }
            cluster.sleep(LONG_WAIT).await;
            let leader = cluster.leader().await;
            let (before, _) = times(&cluster, leader).await;
            cluster.stop(leader).await;
            let successor = cluster.leader().await;
            let (after, _) = times(&cluster, successor).await;
            assert!(after >= before);
            assert_true_time(&cluster, successor).await;
        });
    }
}

/// The timestamps in the node's own log are old, so it must take the time from the leader.
#[test]
fn a_restarted_node_does_not_turn_the_time_back() {
    for seed in 220..226 {
        simulate(seed, async |mut cluster| {
            cluster.form(3).await;
            cluster.write("a", "1").await;
            let leader = cluster.leader().await;
            let away = 1 + leader % 3;
            cluster.stop(away).await;
            cluster.sleep(LONG_WAIT).await;
            cluster.skew(away, -DAY_MS);
            cluster.start(away).await.set_readiness(Readiness::Ready);
            cluster.sleep(HEARTBEAT * 3).await;
            // Seal the other candidate, so that the restarted node wins the election.
            cluster.raft(1 + away % 3).set_readiness(Readiness::Sealed);
            cluster.stop(leader).await;
            assert_eq!(cluster.leader().await, away);
            assert_true_time(&cluster, away).await;
            cluster.write("a", "2").await;
        });
    }
}

#[test]
fn a_leader_without_a_cluster_time_gets_it_from_a_voter() {
    for seed in 230..250 {
        simulate(seed, async |mut cluster| {
            cluster.form(3).await;
            let leader = cluster.leader().await;
            let (a, b) = (1 + leader % 3, 1 + (leader + 1) % 3);
            cluster.stop(leader).await;
            cluster.stop(a).await;
            cluster.skew(leader, DAY_MS);
            cluster.skew(a, DAY_MS);
            for id in [leader, a] {
                cluster.start(id).await.set_readiness(Readiness::Ready);
            }
            // This node still knows the cluster time. Seal it, so that a restarted node is elected.
            cluster.raft(b).set_readiness(Readiness::Sealed);
            let successor = cluster.leader().await;
            assert_true_time(&cluster, successor).await;
            cluster.write("a", "1").await;
        });
    }
}

#[test]
fn after_a_mass_restart_the_majority_of_clocks_decides() {
    simulate(250, async |mut cluster| {
        cluster.form(3).await;
        cluster.write("a", "1").await;
        let (before, _) = times(&cluster, 1).await;
        cluster.stop_all().await;
        cluster.sleep(HOUR).await;
        cluster.skew(2, DAY_MS);
        start_all(&mut cluster).await;
        cluster.leader().await;
        let (after, _) = times(&cluster, 3).await;
        assert!(after >= before + HOUR_MS, "the hour counts");
        assert_true_time(&cluster, 3).await;
        cluster.write("a", "2").await;
    });
}

#[test]
fn clocks_set_back_cannot_go_below_the_last_timestamp() {
    simulate(251, async |mut cluster| {
        cluster.form(3).await;
        cluster.write("a", "1").await;
        let stamped_ms = cluster.nodes[&1].state.view().stamped_ms();
        cluster.stop_all().await;
        for id in 1..=3 {
            cluster.skew(id, -DAY_MS);
        }
        start_all(&mut cluster).await;
        cluster.leader().await;
        let (after, _) = times(&cluster, 1).await;
        assert!(after >= stamped_ms && after < stamped_ms + 10_000);
    });
}

#[test]
fn reads_and_writes_fail_until_clocks_agree() {
    simulate(252, async |mut cluster| {
        cluster.form(3).await;
        cluster.write("a", "1").await;
        cluster.stop_all().await;
        for (id, skew_ms) in [(1, 0), (2, 10_000), (3, -10_000)] {
            cluster.skew(id, skew_ms);
        }
        start_all(&mut cluster).await;
        let leader = cluster.raft(cluster.leader().await);
        let last = leader.status().last_log_index;
        for _ in 0..5 {
            let refused = leader.propose(put("a", "2")).await;
            assert!(matches!(refused, Err(ProposeError::NotLeader)), "{refused:?}");
            assert!(matches!(leader.read_barrier().await, Err(ReadError::Unavailable)));
        }
        assert_eq!(leader.status().last_log_index, last, "nothing was appended");

        // Once one clock is corrected, the cluster resumes without a restart.
        cluster.skew(2, 4_000);
        cluster.sleep(HEARTBEAT).await;
        leader.propose(put("a", "2")).await.expect("two of three agree");
        assert_eq!(cluster.read(3, "a").await.as_deref(), Some("2"));
    });
}

#[test]
fn a_single_voter_uses_its_own_clock() {
    simulate(253, async |mut cluster| {
        cluster.skew(1, -DAY_MS);
        cluster.form(1).await;
        let (cluster_ms, true_ms) = times(&cluster, 1).await;
        assert!((cluster_ms + 24 * HOUR_MS).abs_diff(true_ms) <= 100);
        cluster.stop(1).await;
        cluster.skew(1, 0);
        cluster.start(1).await.set_readiness(Readiness::Ready);
        cluster.leader().await;
        assert_true_time(&cluster, 1).await;
    });
}

#[test]
fn a_far_jump_starts_a_hold_that_further_steps_do_not_use_up() {
    simulate(254, async |mut cluster| {
        cluster.form(3).await;
        cluster.write("a", "1").await;
        let leader = restart_with_skew(&mut cluster, DAY_MS / 2).await;
        assert_eq!(hold(&cluster, leader).await, None);
        cluster.write("a", "2").await;
        let trusted_ms = cluster.nodes[&leader].state.view().stamped_ms();
        for days in [365, 730, 0] {
            let leader = restart_with_skew(&mut cluster, days * DAY_MS).await;
            let follower = 1 + leader % 3;
            let hold = hold(&cluster, follower).await.expect("the time comes with the hold");
            let (now_ms, _) = times(&cluster, follower).await;
            assert!(hold.trusted_ms.abs_diff(trusted_ms) < 1_000);
            assert!(hold.ends_ms.abs_diff(now_ms + GRACE_MS) < 10_000, "{days}: {hold:?}");
        }
    });
}

#[test]
fn the_time_catches_up_with_a_majority_of_clocks() {
    simulate(255, async |mut cluster| {
        cluster.form(3).await;
        cluster.write("a", "1").await;
        let leader = cluster.leader().await;
        for (skew_ms, is_held) in [(DAY_MS / 12, false), (3 * DAY_MS, true)] {
            (1..=3).filter(|id| *id != leader).for_each(|id| cluster.skew(id, skew_ms));
            cluster.sleep(LONG_WAIT).await;
            let (cluster_ms, true_ms) = times(&cluster, leader).await;
            assert!(cluster_ms.abs_diff(true_ms + skew_ms.unsigned_abs()) < 100);
            assert_eq!(hold(&cluster, leader).await.is_some(), is_held);
        }
    });
}

#[test]
fn an_idle_leader_stamps_the_time() {
    simulate(256, async |mut cluster| {
        cluster.form(1).await;
        cluster.write("a", "1").await;
        let before_ms = cluster.nodes[&1].state.view().stamped_ms();
        cluster.sleep(HOUR + LONG_WAIT).await;
        assert!(cluster.nodes[&1].state.view().stamped_ms() >= before_ms + HOUR_MS);
    });
}

#[test]
fn a_set_back_survives_a_failover_a_snapshot_and_a_restart() {
    simulate(257, async |mut cluster| {
        cluster.form(3).await;
        cluster.write("a", "1").await;
        let leader = restart_with_skew(&mut cluster, 365 * DAY_MS).await;
        cluster.write("a", "2").await;
        let (raft, clock) = (cluster.raft(leader), cluster.ports.clock.clone());
        cluster.skew(leader, 0);
        let alone = raft.set_time_back(put("a", "3"), clock.wall_ms()).await;
        assert!(matches!(alone, Err(ProposeError::Invalid(_))), "{alone:?}");
        (1..=3).for_each(|id| cluster.skew(id, 0));
        raft.set_time_back(put("a", "3"), clock.wall_ms()).await.expect("the clocks agree");
        drop(raft);
        cluster.stop(leader).await;
        for restarts in [false, true] {
            let leader = cluster.leader().await;
            cluster.raft(leader).trigger_snapshot().await;
            cluster.sleep(HEARTBEAT * 5).await;
            let leader = if restarts { restart_with_skew(&mut cluster, 0).await } else { leader };
            cluster.write("a", "4").await;
            let stamped_ms = cluster.nodes[&leader].state.view().stamped_ms();
            assert!(stamped_ms.abs_diff(clock.wall_ms()) < 1_000);
            assert!(times(&cluster, leader).await.0.abs_diff(clock.wall_ms()) < 1_000);
        }
    });
}
