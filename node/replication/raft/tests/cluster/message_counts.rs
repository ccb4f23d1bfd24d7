//! No message that another makes superfluous: a follower hears of a commit with the next entries, or as
//! soon as it is read, or a moment later; and heartbeats are for those who get nothing else.

use std::time::Duration;

use crate::support::{Cluster, simulate};

async fn leader_and_follower(cluster: &mut Cluster) -> (u64, u64) {
    cluster.form(3).await;
    cluster.write("a", "0").await;
    let leader = cluster.leader().await;
    (leader, 1 + leader % 3)
}

#[test]
fn one_write_after_the_other_is_one_message_each() {
    simulate(500, async |mut cluster| {
        let (_, follower) = leader_and_follower(&mut cluster).await;
        let before = cluster.router.empty_requests(follower);
        for n in 1..=50 {
            cluster.write("a", &n.to_string()).await;
        }
        let told = cluster.router.empty_requests(follower) - before;
        assert!(told <= 5, "{told} messages told of a commit only");
    });
}

#[test]
fn a_follower_that_is_read_hears_at_once() {
    simulate(501, async |mut cluster| {
        let (_, follower) = leader_and_follower(&mut cluster).await;
        for n in 1..=20 {
            cluster.write("a", &n.to_string()).await;
            let asked = cluster.ports.clock.monotonic();
            assert_eq!(cluster.read(follower, "a").await, Some(n.to_string()));
            let took = cluster.ports.clock.monotonic() - asked;
            assert!(took < Duration::from_millis(5), "the read took {took:?}");
        }
    });
}

#[test]
fn a_follower_that_nobody_reads_applies_all_the_same() {
    simulate(502, async |mut cluster| {
        let (leader, follower) = leader_and_follower(&mut cluster).await;
        cluster.write("a", "1").await;
        cluster.sleep(Duration::from_millis(15)).await;
        let applied = |id| cluster.nodes[&id].state.applied_id();
        assert_eq!(applied(follower), applied(leader));
    });
}

#[test]
fn who_answers_writes_gets_no_heartbeats() {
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
