//! Tests of how a leader confirms that it still leads before a read.

use super::*;

#[test]
fn concurrent_reads_share_one_read_index_round() {
    simulate(3, async |mut cluster| {
        cluster.form(3).await;
        cluster.write("a", "1").await;
        let follower = cluster.raft(1 + cluster.leader().await % 3);
        let before = cluster.router.read_index_calls();
        let reads = join_all((0..500).map(|_| follower.read_barrier())).await;
        assert!(reads.into_iter().all(|read| read.is_ok()));
        assert_eq!(cluster.router.read_index_calls() - before, 1);
    });
}

#[test]
fn a_leader_confirms_reads_with_the_fewest_voters() {
    simulate(4, async |mut cluster| {
        cluster.form(3).await;
        cluster.write("a", "1").await;
        let id = cluster.leader().await;
        let leader = cluster.raft(id);
        let before = cluster.router.read_index_calls();
        leader.read_barrier().await.expect("one follower responds");
        assert_eq!(cluster.router.read_index_calls() - before, 1);
        for gone in (1..=3).filter(|other| *other != id) {
            cluster.router.isolate(gone, (1..=3).filter(|other| *other != gone));
            for _ in 0..3 {
                leader.read_barrier().await.expect("the other follower responds");
            }
            cluster.router.heal();
            cluster.sleep(HEARTBEAT * 2).await;
        }
    });
}

/// With two of four followers down, the leader learns to confirm reads with the other two.
#[test]
fn read_confirmation_avoids_two_unresponsive_voters_of_five() {
    simulate(5, async |mut cluster| {
        cluster.form(5).await;
        cluster.write("a", "1").await;
        let id = cluster.leader().await;
        let leader = cluster.raft(id);
        let others: Vec<_> = (1..=5).filter(|other| *other != id).collect();
        for gone in [others[0], others[2]] {
            cluster.router.isolate(gone, (1..=5).filter(|other| *other != gone));
        }
        for _ in 0..6 {
            leader.read_barrier().await.expect("two of four followers respond");
        }
        let started = cluster.ports.clock.monotonic();
        leader.read_barrier().await.expect("two of four followers respond");
        assert!(
            cluster.ports.clock.monotonic() - started < HEARTBEAT,
            "no unresponsive voter is contacted"
        );
    });
}

/// Such a follower and the third node may have elected a new leader and committed newer writes.
#[test]
fn an_old_leader_gives_no_read_point_to_a_follower_with_a_later_term() {
    simulate(6, async |mut cluster| {
        cluster.form(3).await;
        cluster.write("a", "1").await;
        let old = cluster.leader().await;
        let (leader, term) = (cluster.raft(old), cluster.raft(old).status().term);
        cluster.router.isolate(old, (1..=3).filter(|id| *id != old));
        let follower = 1 + old % 3;
        for (from, voted, is_served) in
            [(follower, term, true), (follower, term + 1, false), (9, term, false)]
        {
            let response = leader.on_read_index(v1::ReadIndexRequest { from, term: voted }).await;
            let outcome = response.ok().and_then(|reply| reply.outcome);
            let served = matches!(outcome, Some(v1::read_index_reply::Outcome::Point(_)));
            assert_eq!(served, is_served, "node {from} in term {voted}, leader in term {term}");
        }
    });
}
