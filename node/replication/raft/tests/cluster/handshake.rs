//! Tests the start-up handshake: a sound disk always passes, and a rolled-back disk never does.

use std::sync::Arc;
use std::time::Duration;

use conclave_proto::v1;
use conclave_proto::v1::entry::Payload;
use conclave_raft::{
    AddMember, PeerError, ProposeError, Quarantined, RaftParts, Readiness, StartupHandshake,
};
use conclave_store::high_water::HighWaterStore;
use conclave_store::identity::QuarantineReason;
use conclave_store::snapshot::SnapshotStore;

use crate::support::{
    Cluster, ELECTION_MAX, HEARTBEAT, Script, ScriptedTransport, member, open_state, put, simulate,
};
use crate::{durable, write_many};

fn id(term: u64, index: u64) -> v1::LogId {
    v1::LogId { term, leader_id: 0, index }
}

fn no_objection() -> v1::GreetReply {
    v1::GreetReply { seen: None, epoch: 1, removed: false }
}

fn recorded(boot_counter: u64, vote_term: u64, durable: Option<v1::LogId>) -> v1::GreetReply {
    let seen = v1::Seen { node_id: 1, boot_counter, vote_term, durable };
    v1::GreetReply { seen: Some(seen), ..no_objection() }
}

/// Creates the handshake of node 1, with boot counter 3, a vote in term 5, entries 0 to 9 of term
/// 4, and the given voters and learners.
async fn handshake(
    cluster: &mut Cluster,
    configs: &[&[u64]],
    learners: &[u64],
    peers: &ScriptedTransport,
) -> StartupHandshake {
    let log = cluster.open_log(1);
    let voters = configs.iter().flat_map(|voters| voters.iter());
    let mut ids: Vec<u64> = voters.chain(learners).copied().collect();
    ids.sort_unstable();
    ids.dedup();
    let membership = v1::Membership {
        configs: configs.iter().map(|ids| v1::VoterSet { node_ids: ids.to_vec() }).collect(),
        members: ids.into_iter().map(member).collect(),
    };
    let entries = (0..10).map(|index| {
        let blank = Payload::Blank(v1::Blank {});
        let payload = if index == 3 { Payload::Membership(membership.clone()) } else { blank };
        v1::Entry { id: Some(id(4, index)), payload: Some(payload) }
    });
    log.append(entries.collect(), Box::new(drop));
    let (done, stored) = durable();
    log.save_vote(v1::Vote { term: 5, node_id: 2, committed: false }, done);
    stored.await.expect("the writer ran").expect("it is on disk");
    let parts = RaftParts {
        seen: HighWaterStore::open(cluster.disk(1)).expect("a good disk"),
        boot_counter: 3,
        joined: v1::Membership::default(),
        log,
        state: open_state(),
        snapshots: SnapshotStore::open(cluster.disk(1)).expect("snapshots open"),
        transport: Arc::new(peers.clone()),
        ports: cluster.ports.clone(),
    };
    StartupHandshake::new(&cluster.config(1), &parts)
}

/// Runs node 1's handshake against scripted peers 2 and 3. `None` if it takes over a minute.
fn run_handshake(two: Script, three: Script) -> Option<Result<(), Quarantined>> {
    simulate(1, async |mut cluster| {
        let peers = ScriptedTransport::new(two, three);
        let handshake = handshake(&mut cluster, &[&[1, 2, 3]], &[], &peers).await;
        cluster.ports.within(Duration::from_secs(60), handshake.run()).await.ok()
    })
}

fn reason(result: Option<Result<(), Quarantined>>) -> QuarantineReason {
    result.expect("a result before the timeout").expect_err("the node is quarantined").why
}

#[test]
fn the_handshake_completes_with_a_quorum() {
    assert!(matches!(run_handshake(vec![Some(no_objection())], vec![None]), Some(Ok(()))));
    let later = vec![None, None, None, None, None, Some(no_objection())];
    assert!(matches!(run_handshake(later, vec![None]), Some(Ok(()))));
    assert!(run_handshake(vec![None], vec![None]).is_none(), "no peer responds");
}

#[test]
fn a_disk_at_or_above_its_high_water_mark_passes() {
    for reply in
        [recorded(3, 5, Some(id(4, 9))), recorded(2, 4, Some(id(4, 1))), recorded(3, 5, None)]
    {
        assert!(matches!(run_handshake(vec![Some(reply)], vec![None]), Some(Ok(()))));
    }
}

#[test]
fn a_disk_below_its_high_water_mark_is_quarantined() {
    let more = [
        recorded(4, 0, None),
        recorded(0, 6, None),
        recorded(0, 0, Some(id(4, 10))),
        recorded(0, 0, Some(id(5, 9))),
        recorded(0, 0, Some(id(3, 8))),
    ];
    for reply in more {
        let result = run_handshake(vec![None], vec![None, Some(reply)]);
        assert_eq!(reason(result), QuarantineReason::RolledBack, "{reply:?}");
    }
    // A reply that arrives just after the quorum is reached still counts.
    let both = run_handshake(vec![Some(no_objection())], vec![Some(recorded(4, 0, None))]);
    assert_eq!(reason(both), QuarantineReason::RolledBack);
}

#[test]
fn a_reported_removal_fences_the_node() {
    let removed = v1::GreetReply { removed: true, epoch: 2, ..no_objection() };
    assert_eq!(reason(run_handshake(vec![Some(removed)], vec![None])), QuarantineReason::Fenced);
}

#[test]
fn the_request_reports_the_progress_on_disk() {
    simulate(2, async |mut cluster| {
        let peers = ScriptedTransport::new(vec![Some(no_objection())], vec![Some(no_objection())]);
        let handshake = handshake(&mut cluster, &[&[1, 2, 3]], &[], &peers).await;
        let began = cluster.ports.clock.monotonic();
        handshake.run().await.expect("nothing is missing");
        assert!(
            cluster.ports.clock.monotonic() - began < HEARTBEAT,
            "the handshake ends when all peers have responded"
        );
        let calls = peers.calls.lock().expect("one thread");
        let own = v1::Seen { node_id: 1, boot_counter: 3, vote_term: 5, durable: Some(id(4, 9)) };
        assert_eq!(calls.len(), 2);
        assert!(calls.iter().all(|(_, request)| request.own == Some(own) && request.epoch == 1));
    });
}

/// A node whose disk lists it as a learner may have lost the entry that promoted it.
#[test]
fn a_learner_waits_for_a_quorum_of_the_voters() {
    for (three, passes) in [(None, false), (Some(no_objection()), true)] {
        simulate(3, async |mut cluster| {
            let peers = ScriptedTransport::new(vec![Some(no_objection())], vec![three]);
            let handshake = handshake(&mut cluster, &[&[2, 3]], &[1], &peers).await;
            let ports = cluster.ports.clone();
            let waited = ports.within(HEARTBEAT * 20, handshake.run()).await;
            assert_eq!(waited.is_ok_and(|response| response.is_ok()), passes);
        });
    }
}

#[test]
fn a_sole_voter_needs_no_response() {
    let cases: [(&[u64], &[u64]); 2] = [(&[1], &[]), (&[1], &[2])];
    for (configs, learners) in cases {
        simulate(3, async |mut cluster| {
            let peers = ScriptedTransport::new(vec![None], vec![None]);
            let handshake = handshake(&mut cluster, &[configs], learners, &peers).await;
            let began = cluster.ports.clock.monotonic();
            handshake.run().await.expect("nobody objects");
            assert!(cluster.ports.clock.monotonic() - began <= HEARTBEAT);
        });
    }
}

#[test]
fn one_peer_can_reveal_a_learners_rollback() {
    simulate(4, async |mut cluster| {
        let peers = ScriptedTransport::new(vec![Some(recorded(9, 0, None))], vec![None]);
        let handshake = handshake(&mut cluster, &[&[2, 3]], &[1], &peers).await;
        assert_eq!(
            handshake.run().await.expect_err("the node is quarantined").why,
            QuarantineReason::RolledBack
        );
    });
}

/// A node that keeps its disk passes the handshake after any shutdown or power failure.
#[test]
fn ordinary_restarts_are_never_refused() {
    for seed in 0..12_u64 {
        simulate(500 + seed, async |mut cluster| {
            (cluster.snapshot_entries, cluster.keep_entries) = (60, 10);
            cluster.form(3).await;
            for round in 0..6 {
                let random = u64::from_le_bytes(cluster.ports.random());
                write_many(&cluster, round * 40..round * 40 + 1 + random % 80).await;
                cluster.sleep(Duration::from_millis(random >> 8 & 0x7ff)).await;
                let ids: Vec<u64> = match random % 4 {
                    0 => vec![1, 2, 3],
                    one => vec![one],
                };
                for id in &ids {
                    if random >> 32 & 1 == 0 {
                        cluster.power_failure(*id).await;
                    } else {
                        cluster.stop(*id).await;
                    }
                }
                let quarantined = cluster.start_with_handshake(ids).await;
                assert!(quarantined.is_empty(), "seed {seed}, round {round}: {quarantined:?}");
                cluster.write("a", "it goes on").await;
            }
        });
    }
}

/// Raft truncates a deposed leader's uncommitted entries. That must not count as a rollback.
#[test]
fn a_truncated_log_tail_is_not_a_rollback() {
    for seed in 550..553 {
        simulate(seed, async |mut cluster| {
            cluster.form(3).await;
            let old = cluster.leader().await;
            cluster.router.isolate(old, (1..=3).filter(|id| *id != old));
            let cut_off = cluster.raft(old);
            let lost = (0..5).map(|n| cut_off.propose(put("lost", &n.to_string())));
            let waiting = cluster.ports.within(ELECTION_MAX, futures::future::join_all(lost));
            assert!(waiting.await.is_err());
            cluster.sleep(Duration::from_secs(5)).await;
            cluster.router.heal();
            cluster.write("a", "1").await;
            cluster.sleep(Duration::from_secs(5)).await;
            cluster.power_failure(old).await;
            let quarantined = cluster.start_with_handshake([old]).await;
            assert!(quarantined.is_empty(), "{quarantined:?}");
        });
    }
}

#[test]
fn a_rolled_back_directory_is_quarantined_with_an_explanation() {
    for seed in 560..566 {
        simulate(seed, async |mut cluster| {
            if seed % 2 == 0 {
                (cluster.snapshot_entries, cluster.keep_entries) = (60, 10);
            }
            cluster.form(3).await;
            write_many(&cluster, 0..20).await;
            let id = 1 + seed % 3;
            cluster.stop(id).await;
            let copy = cluster.copy_disk(id);
            assert!(cluster.start_with_handshake([id]).await.is_empty());
            write_many(&cluster, 20..120).await;
            cluster.sleep(Duration::from_secs(5)).await;
            cluster.stop(id).await;
            cluster.roll_back_disk(id, &copy);
            let quarantined = cluster.start_with_handshake([id]).await;
            let why = quarantined.get(&id).expect("the node is quarantined");
            assert_eq!(why.why, QuarantineReason::RolledBack);
            assert!(why.text.contains("was rolled back"), "{why}");
            assert!(why.text.contains("conclaved rejoin"), "{why}");
            cluster.write("a", "the others go on").await;
        });
    }
}

/// The disk is copied while the node runs, so the boot counter does not reveal the rollback.
#[test]
fn lost_entries_are_detected_even_after_a_full_cluster_restart() {
    for seed in 580..583 {
        simulate(seed, async |mut cluster| {
            cluster.form(3).await;
            write_many(&cluster, 0..20).await;
            cluster.sleep(Duration::from_secs(3)).await;
            let id = 1 + seed % 3;
            let copy = cluster.copy_disk(id);
            write_many(&cluster, 20..40).await;
            cluster.sleep(Duration::from_secs(5)).await;
            cluster.stop_all().await;
            cluster.roll_back_disk(id, &copy);
            let quarantined = cluster.start_with_handshake(1..=3).await;
            assert_eq!(quarantined.keys().collect::<Vec<_>>(), [&id]);
            assert!(quarantined[&id].text.contains("entry"), "{}", quarantined[&id]);
            cluster.write("a", "the others go on").await;
        });
    }
}

#[test]
fn a_node_removed_while_offline_is_fenced_at_start_up() {
    simulate(590, async |mut cluster| {
        cluster.form(3).await;
        let leader = cluster.leader().await;
        let gone = 1 + leader % 3;
        cluster.stop(gone).await;
        cluster.raft(leader).remove_member(gone).await.expect("the others are enough");
        cluster.write("a", "1").await;
        let quarantined = cluster.start_with_handshake([gone]).await;
        assert_eq!(
            quarantined.get(&gone).expect("the node is quarantined").why,
            QuarantineReason::Fenced
        );
    });
}

/// A node that restarts while joining has only memberships without itself, as do lagging peers.
#[test]
fn a_node_that_restarts_while_joining_is_not_fenced() {
    for delay in (0..20_u64).step_by(3) {
        simulate(600 + delay, async |mut cluster| {
            cluster.form(3).await;
            write_many(&cluster, 0..300).await;
            cluster.start(4).await;
            let leader = cluster.raft(cluster.leader().await);
            let add = AddMember { member: member(4), voter: true };
            let clock = cluster.ports.clock.clone();
            let dying = async {
                clock.sleep(Duration::from_millis(delay)).await;
                cluster.stop(4).await;
                let quarantined = cluster.start_with_handshake([4]).await;
                assert!(quarantined.is_empty(), "{quarantined:?}");
            };
            let (added, ()) = futures::join!(leader.add_member(add), dying);
            added.expect("it is added");
        });
    }
}

#[test]
fn a_cancelled_handshake_does_not_affect_the_next_start() {
    simulate(620, async |mut cluster| {
        cluster.form(3).await;
        cluster.stop_all().await;
        let opened = cluster.open(1);
        assert!(cluster.ports.within(ELECTION_MAX * 5, opened.handshake.run()).await.is_err());
        cluster.router.detach(1);
        opened.parts.log.close();
        drop(opened);
        assert!(cluster.start_with_handshake(1..=3).await.is_empty());
        cluster.write("a", "1").await;
    });
}

/// A node that is rolled back to before it knew any peers has no one to contact at start-up. Its
/// peers' status requests must reveal the rollback instead.
#[test]
fn a_running_node_detects_its_rollback_from_status_requests() {
    let more = [
        v1::Seen { boot_counter: 99, ..v1::Seen::default() },
        v1::Seen { vote_term: 99, ..v1::Seen::default() },
        v1::Seen { durable: Some(id(1, 10_000)), ..v1::Seen::default() },
    ];
    for (seed, seen) in (630..).zip(more) {
        simulate(seed, async |mut cluster| {
            cluster.form(3).await;
            cluster.write("a", "1").await;
            let leader = cluster.leader().await;
            let (reporter, rolled_back_id) = (1 + leader % 3, 1 + (leader + 1) % 3);
            cluster.stop(reporter).await;
            let opened = cluster.open(reporter);
            opened.parts.seen.observe(&v1::Seen { node_id: rolled_back_id, ..seen });
            cluster.start_opened(opened).await.expect("it starts").set_readiness(Readiness::Ready);
            let began = cluster.ports.clock.monotonic();
            cluster
                .eventually("rollback detection", |cluster| {
                    cluster.raft(rolled_back_id).status().rolled_back.then_some(())
                })
                .await;
            assert!(cluster.ports.clock.monotonic() - began < Duration::from_secs(5));
            let status = cluster.raft(rolled_back_id).status();
            assert_eq!((status.fatal, status.is_leader), (None, false));
            let refused = cluster.raft(rolled_back_id).propose(put("a", "2")).await;
            assert!(matches!(refused, Err(ProposeError::Stopped(_))), "{refused:?}");
            cluster.write("a", "the others go on").await;
            assert!(!cluster.raft(leader).status().rolled_back);
            assert!(!cluster.raft(reporter).status().rolled_back);
        });
    }
}

/// The node may have voted in the same term before it lost its data.
#[test]
fn a_node_without_a_log_refuses_to_vote() {
    simulate(640, async |mut cluster| {
        let node = cluster.start(1).await;
        for pre_vote in [true, false] {
            let request = v1::VoteRequest {
                from: 2,
                vote: Some(v1::Vote { term: 7, node_id: 2, committed: false }),
                last_log_id: Some(id(6, 100)),
                pre_vote,
                leadership_transfer: false,
                recovery: None,
            };
            let refused = node.on_vote(request).await;
            assert!(matches!(refused, Err(PeerError::Refused { .. })), "{refused:?}");
        }
        assert_eq!(cluster.nodes[&1].log.vote(), None);
    });
}
