//! Tests promotion, demotion, interrupted membership changes, and the fencing of removed nodes.

use std::sync::Arc;
use std::time::Duration;

use conclave_proto::v1;
use conclave_proto::v1::entry::Payload;
use conclave_raft::{AddMember, MembershipError, ProposeError, Readiness};
use futures::FutureExt;
use futures::future::join_all;

use crate::support::{Cluster, Tamper, member, put, simulate};
use crate::wanted;

/// The voters and learners that a node has applied, or `None` during joint consensus.
fn settled(cluster: &Cluster, id: u64) -> Option<(Vec<u64>, Vec<u64>)> {
    let stored = cluster.nodes[&id].state.applied().membership?.membership?;
    let [voters] = stored.configs.as_slice() else { return None };
    let all = stored.members.iter().map(|member| member.node_id);
    let learners = all.filter(|id| !voters.node_ids.contains(id)).collect();
    Some((voters.node_ids.clone(), learners))
}

async fn until_settled(cluster: &Cluster, voters: &[u64], learners: &[u64]) {
    cluster
        .eventually("the membership", |cluster| {
            let leading = |id: &&u64| cluster.raft(**id).status().is_leader;
            let leader = cluster.nodes.keys().find(leading)?;
            let (now, rest) = settled(cluster, *leader)?;
            (now == voters && rest == learners).then_some(())
        })
        .await;
}

#[test]
fn a_demoted_voter_stays_a_learner_until_promoted() {
    simulate(800, async |mut cluster| {
        cluster.form(3).await;
        let leader = cluster.leader().await;
        let (id, other) = (1 + leader % 3, 1 + (leader + 1) % 3);
        let raft = cluster.raft(leader);
        raft.demote_member(id).await.expect("it is demoted");
        let mut voters = vec![leader, other];
        voters.sort_unstable();
        until_settled(&cluster, &voters, &[id]).await;
        raft.demote_member(id).await.expect("the demotion is idempotent");
        cluster.sleep(Duration::from_secs(20)).await;
        until_settled(&cluster, &voters, &[id]).await;
        cluster.write("a", "1").await;
        assert_eq!(cluster.read(id, "a").await.as_deref(), Some("1"), "learners read");

        raft.promote_member(id).await.expect("it is promoted");
        until_settled(&cluster, &[1, 2, 3], &[]).await;
        raft.promote_member(id).await.expect("the promotion is idempotent");
        let unknown = raft.promote_member(9).await;
        assert!(matches!(unknown, Err(MembershipError::Refused(_))));
        let unknown = raft.demote_member(9).await;
        assert!(matches!(unknown, Err(MembershipError::Refused(_))));
    });
}

#[test]
fn a_slow_learner_is_promoted_under_load() {
    simulate(820, async |mut cluster| {
        cluster.form(3).await;
        let leader = cluster.leader().await;
        let (raft, learner) = (cluster.raft(leader), 1 + leader % 3);
        raft.demote_member(learner).await.expect("it is demoted");
        cluster.slow_down(learner, Duration::from_millis(1));
        let writers = join_all((0..32).map(async |_| {
            for _ in 0..1_000 {
                cluster.write("a", "1").await;
            }
        }));
        let promotion = async {
            cluster.sleep(Duration::from_millis(50)).await;
            raft.promote_member(learner).await.expect("it is promoted");
            until_settled(&cluster, &[1, 2, 3], &[]).await;
        };
        tokio::select! {
            biased;
            _ = writers => panic!("it did not vote before the writes ended"),
            () = promotion => {}
        }
    });
}

#[test]
fn a_leader_transfers_leadership_before_its_demotion() {
    simulate(801, async |mut cluster| {
        cluster.form(3).await;
        let leader = cluster.leader().await;
        let response = cluster.raft(leader).demote_member(leader).await;
        assert!(matches!(response, Err(MembershipError::NotLeader)), "{response:?}");
        let next = cluster.leader().await;
        assert_ne!(next, leader);
        cluster.raft(next).demote_member(leader).await.expect("the new leader demotes it");
        let rest: Vec<u64> = (1..=3).filter(|id| *id != leader).collect();
        until_settled(&cluster, &rest, &[leader]).await;
        let follower = rest.into_iter().find(|id| *id != next).expect("two voters");
        let response = cluster.raft(follower).promote_member(leader).await;
        assert!(matches!(response, Err(MembershipError::NotLeader)));
    });
}

#[test]
fn no_voter_is_removed_unless_the_others_have_a_live_quorum() {
    simulate(802, async |mut cluster| {
        cluster.form(3).await;
        let leader = cluster.leader().await;
        let (dead, live) = (1 + leader % 3, 1 + (leader + 1) % 3);
        cluster.stop(dead).await;
        cluster.sleep(Duration::from_secs(2)).await;
        let raft = cluster.raft(leader);
        for response in [raft.demote_member(live).await, raft.remove_member(live).await] {
            assert!(matches!(response, Err(MembershipError::Refused(_))), "{response:?}");
        }
        raft.demote_member(dead).await.expect("the dead voter is demoted");
        raft.remove_member(dead).await.expect("the dead node is removed");
        cluster.write("a", "1").await;
    });
    simulate(803, async |mut cluster| {
        cluster.form(1).await;
        let response = cluster.raft(1).demote_member(1).await;
        assert!(matches!(response, Err(MembershipError::Refused(_))), "the last voter stays");
    });
}

#[test]
fn concurrent_joins_and_a_demotion_are_serialized() {
    for seed in 810..815 {
        simulate(seed, async |mut cluster| {
            cluster.form(3).await;
            let leader = cluster.leader().await;
            for id in 4..=6 {
                cluster.start(id).await.set_readiness(Readiness::Ready);
            }
            let raft = cluster.raft(leader);
            let gone = 1 + leader % 3;
            let joins =
                (4..=6).map(|id| raft.add_member(AddMember { member: member(id), voter: true }));
            let (joined, demoted) = futures::join!(join_all(joins), raft.demote_member(gone));
            assert!(joined.iter().all(Result::is_ok), "{joined:?}");
            // The demotion may time out behind the concurrent joins. If so, retry it.
            if demoted.is_err() {
                raft.demote_member(gone).await.expect("it is demoted now");
            }
            let voters: Vec<u64> = (1..=6).filter(|id| *id != gone).collect();
            until_settled(&cluster, &voters, &[gone]).await;
            one_change_at_a_time(&cluster, leader);
            cluster.write("a", "1").await;
        });
    }
}

/// Asserts that consecutive voter sets in a node's log differ by at most one node.
fn one_change_at_a_time(cluster: &Cluster, id: u64) {
    let log = &cluster.nodes[&id].log;
    let end = log.state().last.expect("entries").index + 1;
    let entries = log.read(0..end, usize::MAX).expect("the log reads");
    let targets = entries.into_iter().filter_map(|entry| match entry.payload {
        Some(Payload::Membership(members)) => Some(members.configs.last()?.node_ids.clone()),
        _ => None,
    });
    let targets: Vec<Vec<u64>> = targets.collect();
    for pair in targets.windows(2) {
        let differ = |a: &[u64], b: &[u64]| a.iter().filter(|id| !b.contains(id)).count();
        assert!(differ(&pair[0], &pair[1]) + differ(&pair[1], &pair[0]) <= 1, "{pair:?}");
    }
}

/// Stops the leader after the new membership reaches a follower, but before it is
/// committed. Checks that the change completes without another request.
async fn interrupt_change(mut cluster: Cluster, demote: bool) {
    cluster.form(3).await;
    let leader = cluster.leader().await;
    let (gone, other) = (1 + leader % 3, 1 + (leader + 1) % 3);
    let raft = cluster.raft(leader);
    let replicated = async {
        loop {
            let log = &cluster.nodes[&other].log;
            let last = log.state().last.expect("entries").index;
            let entry = log.read(last..last + 1, 1).expect("the log reads").pop();
            let payload = entry.and_then(|entry| entry.payload);
            if let Some(Payload::Membership(members)) = payload
                && members.configs.iter().any(|voters| !voters.node_ids.contains(&gone))
            {
                return;
            }
            cluster.sleep(Duration::from_micros(50)).await;
        }
    };
    let changing = async {
        if demote { raft.demote_member(gone).await } else { raft.remove_member(gone).await }
    };
    let first = futures::future::select(replicated.boxed_local(), changing.boxed_local()).await;
    assert!(matches!(first, futures::future::Either::Left(_)), "the change was too quick");
    drop(first);
    cluster.router.isolate(leader, [gone, other]);
    cluster.stop(leader).await;
    cluster.router.heal();
    cluster.start(leader).await.set_readiness(Readiness::Ready);
    let mut voters = vec![leader, other];
    voters.sort_unstable();
    let learners: &[u64] = if demote { &[gone] } else { &[] };
    cluster.sleep(Duration::from_secs(5)).await;
    until_settled(&cluster, &voters, learners).await;
}

#[test]
fn an_interrupted_removal_completes_automatically() {
    for seed in 820..826 {
        simulate(seed, async |cluster| interrupt_change(cluster, false).await);
    }
}

#[test]
fn an_interrupted_demotion_leaves_a_learner() {
    for seed in 830..836 {
        simulate(seed, async |cluster| interrupt_change(cluster, true).await);
    }
}

#[test]
fn an_interrupted_joint_consensus_completes_automatically() {
    simulate(837, async |mut cluster| {
        cluster.form(5).await;
        cluster.sleep(Duration::from_secs(1)).await;
        let raft = cluster.raft(1);
        let before = raft.status().membership_index;
        let mut changing = raft.set_voters([1, 2].into(), before);
        assert!(futures::poll!(&mut changing).is_pending());
        drop(changing);
        cluster.sleep(Duration::from_secs(1)).await;
        until_settled(&cluster, &[1, 2], &[3, 4, 5]).await;
        assert_eq!(raft.status().membership_index, before + 2);
    });
}

#[test]
fn the_membership_records_the_intended_role() {
    simulate(840, async |mut cluster| {
        cluster.form(2).await;
        let leader = cluster.leader().await;
        let members = cluster.raft(leader).status().members;
        assert_eq!(members[0].member, wanted(1));
        cluster.raft(leader).demote_member(1 + leader % 2).await.expect("it is demoted");
        let members = cluster.raft(leader).status().members;
        assert_eq!(members[usize::from(leader == 1)].member, member(1 + leader % 2));
    });
}

/// Alters a status reply to claim a later epoch in which the requester is not a member.
fn later_epoch() -> Tamper {
    Arc::new(|status: &mut v1::StatusReply| {
        status.epoch += 1;
        status.not_a_member = true;
    })
}

#[test]
fn a_node_missing_from_a_later_epoch_is_fenced() {
    simulate(850, async |mut cluster| {
        cluster.form(3).await;
        let leader = cluster.leader().await;
        let (node, peer) = (1 + leader % 3, 1 + (leader + 1) % 3);
        cluster.router.tamper(node, peer, later_epoch());
        let fenced = |cluster: &Cluster| cluster.raft(node).status().fenced.then_some(());
        cluster.eventually("the fence", fenced).await;
        let status = cluster.raft(node).status();
        assert!(!status.quarantined && status.fatal.is_none() && !status.is_leader, "{status:?}");
        let refused = cluster.raft(node).propose(put("a", "1")).await;
        assert!(matches!(refused, Err(ProposeError::Stopped(_))));
        cluster.write("a", "the others go on").await;
    });
}

#[test]
fn a_lagging_peer_cannot_fence_a_node() {
    simulate(851, async |mut cluster| {
        cluster.form(3).await;
        let tamper: Tamper = Arc::new(|status| {
            status.not_a_member = true;
            status.applied_index = 0;
        });
        cluster.router.tamper(1, 2, tamper.clone());
        cluster.router.tamper(1, 3, tamper);
        cluster.sleep(Duration::from_secs(10)).await;
        assert!(!cluster.raft(1).status().fenced);
    });
}

/// The leader never replicates the removal to the node, which learns of it by polling its peers.
#[test]
fn a_node_that_is_removed_while_it_runs_stops() {
    for seed in 853..856 {
        simulate(seed, async |mut cluster| {
            cluster.form(4).await;
            let leader = cluster.leader().await;
            let gone = 1 + leader % 4;
            cluster.raft(leader).remove_member(gone).await.expect("the others are enough");
            let fenced = |cluster: &Cluster| cluster.raft(gone).status().fenced.then_some(());
            cluster.eventually("the fence", fenced).await;
            cluster.sleep(Duration::from_secs(10)).await;
            for stays in (1..=4).filter(|id| *id != gone) {
                assert!(
                    !cluster.raft(stays).status().fenced,
                    "{stays} of a cluster without {gone}"
                );
            }
            cluster.write("a", "the others go on").await;
        });
    }
}

#[test]
fn changed_addresses_are_replicated_and_add_no_member() {
    simulate(821, async |mut cluster| {
        cluster.form(3).await;
        // Wait for the last promotion to finish.
        cluster.sleep(Duration::from_secs(1)).await;
        let leader = cluster.leader().await;
        let raft = cluster.raft(leader);
        let set = |id| raft.set_addresses(id, format!("new-{id}:1"), format!("https://new-{id}"));
        for id in 1..=3 {
            set(id).await.expect("it is committed");
        }
        let index = raft.status().membership_index;
        set(1).await.expect("nothing changes");
        assert!(matches!(set(9).await, Err(MembershipError::Refused(_))));
        cluster.write("a", "1").await;
        cluster.read(1 + leader % 3, "a").await;
        let status = cluster.raft(1 + leader % 3).status();
        assert_eq!((status.membership_index, status.members.len()), (index, 3));
        for view in status.members {
            assert!(view.voter);
            assert_eq!(view.member.cluster_addr, format!("new-{}:1", view.member.node_id));
        }
    });
}
