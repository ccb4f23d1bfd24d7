//! Tests that the leader sends no redundant messages.
//!
//! A follower receives the commit index with the next entries, when it serves a read, or after a
//! short delay. It receives heartbeats only while there are no entries to replicate.

use std::time::Duration;

use futures::future::join_all;

use crate::support::{Cluster, simulate};

async fn leader_and_follower(cluster: &mut Cluster) -> (u64, u64) {
    cluster.form(3).await;
    cluster.write("a", "0").await;
    let leader = cluster.leader().await;
    (leader, 1 + leader % 3)
}

#[test]
fn sequential_writes_take_one_message_each() {
    simulate(500, async |mut cluster| {
        let (_, follower) = leader_and_follower(&mut cluster).await;
        let before = cluster.router.empty_requests(follower);
        for n in 1..=50 {
            cluster.write("a", &n.to_string()).await;
        }
        let notices = cluster.router.empty_requests(follower) - before;
        assert!(notices <= 5, "{notices} commit notices were sent");
    });
}

#[test]
fn concurrent_writers_share_syncs_and_messages() {
    simulate(504, async |mut cluster| {
        let (leader, follower) = leader_and_follower(&mut cluster).await;
        let (log, clock) = (&cluster.nodes[&leader].log, &cluster.ports.clock);
        let (before, notices_before) = (log.metrics(), cluster.router.empty_requests(follower));
        let until = clock.monotonic() + Duration::from_millis(150);
        join_all((1..=16).map(async |writer| {
            while clock.monotonic() < until {
                cluster.sleep(Duration::from_micros(100 * writer)).await;
                cluster.write("a", "1").await;
            }
        }))
        .await;
        let after = log.metrics();
        let (entries, syncs) = (after.entries - before.entries, after.syncs - before.syncs);
        // Two groups of writers that alternate would have eight entries per sync.
        assert!(entries >= 10 * syncs, "{entries} entries took {syncs} syncs");
        let notices = cluster.router.empty_requests(follower) - notices_before;
        assert!(notices <= 5, "{notices} commit notices were sent");
    });
}

#[test]
fn a_follower_read_does_not_wait_for_the_commit_delay() {
    simulate(501, async |mut cluster| {
        let (_, follower) = leader_and_follower(&mut cluster).await;
        for n in 1..=20 {
            cluster.write("a", &n.to_string()).await;
            let started = cluster.ports.clock.monotonic();
            assert_eq!(cluster.read(follower, "a").await, Some(n.to_string()));
            let took = cluster.ports.clock.monotonic() - started;
            assert!(took < Duration::from_millis(5), "the read took {took:?}");
        }
    });
}

#[test]
fn a_follower_without_reads_applies_after_the_commit_delay() {
    simulate(502, async |mut cluster| {
        let (leader, follower) = leader_and_follower(&mut cluster).await;
        cluster.write("a", "1").await;
        cluster.sleep(Duration::from_millis(15)).await;
        let applied = |id| cluster.nodes[&id].state.applied_id();
        assert_eq!(applied(follower), applied(leader));
    });
}

#[test]
fn a_follower_that_acknowledges_appends_gets_no_heartbeats() {
    simulate(503, async |mut cluster| {
        let (_, follower) = leader_and_follower(&mut cluster).await;
        let until = cluster.ports.clock.monotonic() + Duration::from_secs(1);
        let (_, before) = cluster.router.append_calls(follower);
        while cluster.ports.clock.monotonic() < until {
            cluster.write("a", "1").await;
        }
        let (_, busy) = cluster.router.append_calls(follower);
        assert!(busy - before <= 1, "{} heartbeats beside writes", busy - before);
        cluster.sleep(Duration::from_secs(1)).await;
        let (_, idle) = cluster.router.append_calls(follower);
        assert!(idle - busy >= 5, "{} heartbeats in a silent second", idle - busy);
    });
}
