//! Tests that joining nodes become voters, even across changes of leader.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use conclave_proto::v1;
use conclave_proto::v1::entry::Payload;
use conclave_raft::{AddMember, MembershipError, Newcomer, Readiness, was_removed};
use futures::future::join_all;

use crate::support::{Cluster, HEARTBEAT, member, put, simulate};
use crate::wanted;

fn voter(id: u64) -> AddMember {
    AddMember { member: member(id), voter: true }
}

/// Admits a member under the ID in `add`, ignoring the allocated one.
fn with_fixed_id(add: AddMember) -> Newcomer<'static> {
    Box::new(|_| Ok(add))
}

/// Waits until the leader has applied a membership with exactly these voters and no learners.
async fn until_voters_are(cluster: &Cluster, ids: &[u64]) {
    cluster
        .eventually("the voters", |cluster| {
            let leads = |id: &&u64| cluster.raft(**id).status().is_leader;
            let leader = cluster.nodes.keys().find(leads)?;
            let stored = cluster.nodes[leader].state.applied().membership?.membership?;
            let members: Vec<u64> = stored.members.iter().map(|member| member.node_id).collect();
            let [voters] = stored.configs.as_slice() else { return None };
            (members == ids && voters.node_ids == ids).then_some(())
        })
        .await;
}

#[test]
fn three_concurrent_joiners_are_promoted_despite_a_leader_failure() {
    for seed in 300..305 {
        simulate(seed, async |mut cluster| {
            cluster.form(3).await;
            let leader = cluster.leader().await;
            let first = cluster.raft(leader);
            // The new nodes are not running yet, so they cannot catch up.
            let added = join_all((4..=6).map(|id| first.add_member(voter(id)))).await;
            assert!(added.into_iter().all(|result| result.is_ok()));
            let members = first.status().members;
            assert!(members[3..].iter().all(|view| !view.voter), "they are learners until then");
            assert_eq!(members[5].member, wanted(6));

            cluster.stop(leader).await;
            for id in 4..=6 {
                cluster.start(id).await.set_readiness(Readiness::Ready);
            }
            cluster.leader().await;
            until_voters_are(&cluster, &[1, 2, 3, 4, 5, 6]).await;
            cluster.start(leader).await.set_readiness(Readiness::Ready);
            cluster.write("a", "1").await;
        });
    }
}

#[test]
fn joiners_become_voters_one_at_a_time() {
    simulate(310, async |mut cluster| {
        cluster.form(1).await;
        for id in 2..=5 {
            cluster.start(id).await.set_readiness(Readiness::Ready);
        }
        let first = cluster.raft(1);
        let added = join_all((2..=5).map(|id| first.add_member(voter(id)))).await;
        assert!(added.into_iter().all(|result| result.is_ok()));
        until_voters_are(&cluster, &[1, 2, 3, 4, 5]).await;
        let last = first.status().last_log_index;
        let entries = cluster.nodes[&1].log.read(0..last + 1, usize::MAX).expect("the log reads");
        let sizes: Vec<usize> = entries.iter().filter_map(voters_of).collect();
        assert!(sizes.windows(2).all(|pair| pair[1] <= pair[0] + 1), "{sizes:?}");
        assert_eq!(sizes.last(), Some(&5));
    });
}

fn voters_of(entry: &v1::Entry) -> Option<usize> {
    match &entry.payload {
        Some(Payload::Membership(members)) => members.configs.last().map(|set| set.node_ids.len()),
        _ => None,
    }
}

#[test]
fn adding_a_learner_again_as_voter_promotes_it() {
    simulate(311, async |mut cluster| {
        cluster.form(3).await;
        let leader = cluster.raft(cluster.leader().await);
        let learner = AddMember { member: member(4), voter: false };
        leader.add_member(learner).await.expect("a learner is added");
        leader.add_member(voter(4)).await.expect("the learner is marked for promotion");
        assert_eq!(leader.status().members[3].member, wanted(4));
        assert!(!leader.status().members[3].voter);
        cluster.start(4).await.set_readiness(Readiness::Ready);
        until_voters_are(&cluster, &[1, 2, 3, 4]).await;
    });
}

#[test]
fn a_non_voter_is_never_promoted_automatically() {
    simulate(312, async |mut cluster| {
        cluster.form(3).await;
        cluster.start(4).await.set_readiness(Readiness::Ready);
        let learner = AddMember { member: member(4), voter: false };
        let leader = cluster.raft(cluster.leader().await);
        leader.add_member(learner).await.expect("a learner is added");
        cluster.sleep(Duration::from_secs(20)).await;
        assert!(!leader.status().members[3].voter);
    });
}

/// Joint consensus takes two entries. If the leader fails between them, the next writes the second.
#[test]
fn the_next_leader_completes_an_interrupted_promotion() {
    for delay in 0..16_u64 {
        simulate(320 + delay, async move |mut cluster| {
            cluster.form(3).await;
            cluster.start(4).await.set_readiness(Readiness::Ready);
            let leader = cluster.leader().await;
            let first = cluster.raft(leader);
            first.add_member(AddMember { member: member(4), voter: false }).await.expect("added");
            let clock = cluster.ports.clock.clone();
            let dying = async {
                clock.sleep(Duration::from_millis(delay * 8)).await;
                cluster.stop(leader).await;
            };
            let (_, ()) = futures::join!(first.add_member(voter(4)), dying);
            cluster.start(leader).await.set_readiness(Readiness::Ready);
            let next = cluster.raft(cluster.leader().await);
            // Repeat the request, because the old leader may have failed before committing it.
            let _ = next.add_member(voter(4)).await;
            until_voters_are(&cluster, &[1, 2, 3, 4]).await;
        });
    }
}

#[test]
fn an_interrupted_removal_does_not_leave_a_learner() {
    for delay in 0..12_u64 {
        simulate(340 + delay, async move |mut cluster| {
            cluster.form(5).await;
            let leader = cluster.leader().await;
            let gone = 1 + leader % 5;
            let first = cluster.raft(leader);
            let clock = cluster.ports.clock.clone();
            let dying = async {
                clock.sleep(Duration::from_millis(delay)).await;
                cluster.stop(leader).await;
            };
            let (_, ()) = futures::join!(first.remove_member(gone), dying);
            cluster.start(leader).await.set_readiness(Readiness::Ready);
            let next = cluster.leader().await;
            if next != gone {
                // This fails if the first removal has already completed.
                let _ = cluster.raft(next).remove_member(gone).await;
                let rest: Vec<u64> = (1..=5).filter(|id| *id != gone).collect();
                cluster.sleep(Duration::from_secs(5)).await;
                until_voters_are(&cluster, &rest).await;
            }
        });
    }
}

/// A node that has been admitted only waits for the cluster, so its admission must survive the
/// leader's failure.
#[test]
fn an_admitted_node_is_promoted_even_if_the_leader_fails_at_once() {
    let outcomes = [Arc::new(AtomicU32::new(0)), Arc::new(AtomicU32::new(0))];
    for delay in 0..16_u64 {
        let outcomes = outcomes.clone();
        simulate(380 + delay, async move |mut cluster| {
            cluster.form(3).await;
            let leader = cluster.leader().await;
            let first = cluster.raft(leader);
            let clock = cluster.ports.clock.clone();
            let dying = async {
                clock.sleep(Duration::from_micros(delay * 500)).await;
                cluster.stop(leader).await;
            };
            let (admitted, ()) = futures::join!(first.admit_member(with_fixed_id(voter(4))), dying);
            outcomes[usize::from(admitted.is_ok())].fetch_add(1, Ordering::Relaxed);
            cluster.start(4).await.set_readiness(Readiness::Ready);
            cluster.leader().await;
            if admitted.is_err() {
                // The node retries on the next leader with a new ID, after its old ID is removed.
                let next = cluster.raft(cluster.leader().await);
                let _ = next.remove_member(4).await;
                next.admit_member(with_fixed_id(voter(5))).await.expect("it is admitted");
                cluster.start(5).await.set_readiness(Readiness::Ready);
            }
            cluster.start(leader).await.set_readiness(Readiness::Ready);
            let last = if admitted.is_ok() { 4 } else { 5 };
            until_voters_are(&cluster, &[1, 2, 3, last]).await;
        });
    }
    assert!(outcomes.iter().all(|count| count.load(Ordering::Relaxed) > 0), "{outcomes:?}");
}

#[test]
fn admission_fails_without_a_quorum() {
    simulate(400, async |mut cluster| {
        cluster.form(3).await;
        let leader = cluster.leader().await;
        let first = cluster.raft(leader);
        for id in (1..=3).filter(|id| *id != leader) {
            cluster.stop(id).await;
        }
        // On the second attempt, the member may already be in the leader's uncommitted log.
        for _ in 0..2 {
            let refused =
                first.admit_member(with_fixed_id(voter(4))).await.expect_err("there is no quorum");
            let expected = [MembershipError::Unavailable, MembershipError::NotLeader];
            let expected = expected.map(|error| error.to_string());
            assert!(expected.contains(&refused.to_string()), "{refused}");
        }
    });
}

/// This can happen if a join response is lost, the node retries, and its first addition commits
/// anyway.
#[test]
fn one_node_is_not_admitted_under_two_ids() {
    simulate(401, async |mut cluster| {
        cluster.form(3).await;
        let first = cluster.raft(cluster.leader().await);
        first.admit_member(with_fixed_id(voter(4))).await.expect("it is admitted");
        for (name, pin) in [("node-4", member(5).spki_pin), ("node-5", member(4).spki_pin)] {
            let again = v1::Member { name: name.to_owned(), spki_pin: pin, ..member(5) };
            let add = AddMember { member: again, voter: true };
            let refused =
                first.admit_member(with_fixed_id(add)).await.expect_err("it is a member already");
            assert!(refused.to_string().contains("remove it first"), "{refused}");
        }
        first.remove_member(4).await.expect("the member is removed");
        let again = v1::Member { node_id: 5, ..member(4) };
        first
            .admit_member(with_fixed_id(AddMember { member: again, voter: true }))
            .await
            .expect("the name and key are free after the removal");
    });
}

/// Otherwise a lagging node could have a membership that is newer than the ID but lacks it, and
/// would consider the member removed.
#[test]
fn the_first_membership_after_an_id_allocation_adds_that_member() {
    simulate(402, async |mut cluster| {
        cluster.form(3).await;
        let leader = cluster.leader().await;
        let first = cluster.raft(leader);
        let three = (0..3).map(|_| first.admit_member(Box::new(|id| Ok(voter(id)))));
        let joined = join_all(three).await;
        let last = first.status().last_log_index;
        let entries = cluster.nodes[&leader].log.read(0..last + 1, usize::MAX);
        let entries = entries.expect("the log reads");
        for joined in joined {
            let id = joined.expect("it is admitted").node_id;
            let next = entries.iter().filter(|entry| entry.id.is_some_and(|at| at.index > id));
            let mut next = next.filter_map(|entry| match &entry.payload {
                Some(Payload::Membership(members)) => Some(members),
                _ => None,
            });
            let next = next.next().expect("it is a member");
            assert!(next.members.iter().any(|member| member.node_id == id), "{id}: {next:?}");
        }
    });
}

/// An isolated leader has an uncommitted membership whose index is above the ID of a node that
/// joined meanwhile. It must not consider that node removed, because the node may be the next
/// leader.
#[test]
fn an_isolated_leader_does_not_consider_a_new_member_removed() {
    simulate(403, async |mut cluster| {
        cluster.form(3).await;
        let lost = cluster.leader().await;
        let old = cluster.raft(lost);
        cluster.router.isolate(lost, (1..=3).filter(|id| *id != lost));
        let mut writes = join_all((0..20).map(|n| old.propose(put("lost", &n.to_string()))));
        assert!(futures::poll!(&mut writes).is_pending());
        cluster.sleep(HEARTBEAT / 4).await;
        old.add_member(voter(4)).await.expect_err("the leader is isolated");

        let next = cluster.raft(cluster.leader().await);
        let joined = next.admit_member(Box::new(|id| Ok(voter(id)))).await;
        let joined = joined.expect("it is admitted").node_id;
        let status = old.status();
        assert!(status.membership_index > joined, "{status:?}");
        assert!(status.members.iter().all(|view| view.member.node_id != joined), "{status:?}");
        let removed = |cluster: &Cluster| {
            was_removed(cluster.nodes[&lost].state.applied().membership.as_ref(), joined)
        };
        assert!(!removed(&cluster), "the new member would be rejected as leader");

        next.remove_member(joined).await.expect("the member is removed");
        cluster.router.heal();
        cluster.eventually("the removal", |cluster| removed(cluster).then_some(())).await;
    });
}
