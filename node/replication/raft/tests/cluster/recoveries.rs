//! Tests quorum recovery: one survivor becomes a new cluster while the old nodes still exist.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use conclave_proto::v1;
use conclave_proto::v1::cluster_change::Kind;
use conclave_proto::v1::entry::Payload;
use conclave_proto::v1::snapshot_part::Part;
use conclave_raft::{AddMember, PeerError, Raft, Readiness};
use conclave_store::identity::QuarantineReason;
use futures::{StreamExt, stream};

use crate::support::{
    CLUSTER_ID, Cluster, HEARTBEAT, Tamper, cluster_change, member, open_state, put, simulate,
};
use crate::{durable, wanted};

/// The two other nodes restart with their data from before the recovery.
#[test]
fn an_old_majority_is_fenced_by_the_survivor() {
    simulate(852, async |mut cluster| {
        cluster.form(3).await;
        cluster.write("a", "1").await;
        cluster.sleep(Duration::from_secs(3)).await;
        let survivor = cluster.leader().await;
        let old: Vec<u64> = (1..=3).filter(|id| *id != survivor).collect();
        cluster.stop_all().await;
        recover(&mut cluster, survivor).await;

        assert!(cluster.start_with_handshake([survivor]).await.is_empty());
        cluster.write("b", "a new epoch").await;
        assert_eq!(cluster.raft(survivor).status().epoch, 2);
        let quarantined = cluster.start_with_handshake(old.clone()).await;
        assert!(!quarantined.is_empty(), "at least one old node fails the handshake");
        assert!(
            quarantined.values().all(|why| why.why == QuarantineReason::Fenced),
            "{quarantined:?}"
        );
        // If the old nodes passed the handshake with each other, the status exchange fences them.
        for id in old.iter().filter(|id| !quarantined.contains_key(id)) {
            let fenced = |cluster: &Cluster| cluster.raft(*id).status().fenced.then_some(());
            cluster.eventually("the fence", fenced).await;
        }
        cluster.sleep(HEARTBEAT).await;
        assert_eq!(cluster.read(survivor, "b").await.as_deref(), Some("a new epoch"));
    });
}

/// After a power cut, a new member reports the epoch of its rewound state. Only its log shows that
/// it joined after everything that the peer has applied.
#[test]
fn a_member_whose_join_is_not_applied_yet_is_not_fenced() {
    simulate(856, async |mut cluster| {
        cluster.form(1).await;
        cluster.stop_all().await;
        recover(&mut cluster, 1).await;
        let opened = cluster.open(1);
        let (handshake, state) = (opened.handshake.clone(), opened.parts.state.clone());
        let survivor = cluster.start_opened(opened).await.expect("the survivor starts");
        survivor.set_readiness(Readiness::Ready);
        cluster.write("a", "a new epoch").await;

        let applied = state.applied_id().expect("the write is applied");
        let is_fenced = |term| {
            let last = v1::LogId { term, index: applied.index + 1, ..applied };
            let own = v1::Seen { node_id: last.index, durable: Some(last), ..Default::default() };
            handshake.respond(&v1::GreetRequest { own: Some(own), epoch: 1 }).removed
        };
        assert!(!is_fenced(applied.term));
        assert!(is_fenced(1), "a longer log of the old cluster");
    });
}

/// The old nodes keep running and are never fenced, so the survivor must reject their messages.
#[test]
fn an_old_majority_that_still_runs_does_not_depose_the_survivor() {
    simulate(853, async |mut cluster| {
        let (survivor, [leader, other]) = recover_isolated(&mut cluster).await;
        let raft = cluster.raft(survivor);
        raft.propose(put("b", "a new epoch")).await.expect("the survivor commits alone");

        let unfenced: Tamper = Arc::new(|status| status.not_a_member = false);
        cluster.router.tamper(leader, survivor, unfenced.clone());
        cluster.router.tamper(other, survivor, unfenced);
        let term = raft.status().term;
        cluster.router.heal();
        cluster.sleep(Duration::from_secs(10)).await;
        assert!(!cluster.raft(leader).status().fenced && !cluster.raft(other).status().fenced);
        let status = raft.status();
        assert!(status.is_leader && status.term == term, "{status:?}");
        assert_eq!(cluster.read(survivor, "b").await.as_deref(), Some("a new epoch"));
    });
}

/// Both clusters admit the node, but it receives only the new cluster's join response.
#[test]
fn a_new_node_follows_the_cluster_whose_join_response_it_received() {
    simulate(856, async |mut cluster| {
        let (survivor, [old_leader, _]) = recover_isolated(&mut cluster).await;
        let leader = cluster.raft(survivor);
        let mut newcomer = cluster.open(4);
        newcomer.config.recovery = leader.status().recovery;
        let newcomer = cluster.start_opened(newcomer).await.expect("it starts");
        let add = || AddMember { member: member(4), voter: false };
        cluster.raft(old_leader).add_member(add()).await.expect("the old cluster goes on");
        cluster.sleep(HEARTBEAT * 10).await;
        assert_eq!(newcomer.status().last_log_index, 0, "the old cluster's entries are rejected");
        leader.add_member(add()).await.expect("the member is added");
        let applied = |_: &Cluster| (newcomer.status().epoch == 2).then_some(());
        cluster.eventually("the recovery", applied).await;
    });
}

/// After several recoveries, a joining node knows the latest one but applies the earlier ones
/// first.
#[test]
fn the_latest_known_recovery_stays_in_effect() {
    simulate(857, async |mut cluster| {
        cluster.form(1).await;
        cluster.stop(1).await;
        let recovery = recover(&mut cluster, 1).await;
        let later = Some(v1::LogId { index: recovery.index + 100, ..recovery });
        let mut node = cluster.open(1);
        node.config.recovery = later;
        let node = cluster.start_opened(node).await.expect("it starts");
        assert_eq!(node.status().recovery, later);
        node.set_readiness(Readiness::Ready);
        let applied = |_: &Cluster| (node.status().epoch == 2).then_some(());
        cluster.eventually("the recovery", applied).await;
        assert_eq!(node.status().recovery, later);
    });
}

/// The old cluster may have admitted nodes that the survivor does not know, and may have reached
/// the same epoch number.
#[test]
fn a_sender_with_another_recovery_is_accepted_only_if_it_is_a_member() {
    simulate(854, async |mut cluster| {
        cluster.form(1).await;
        cluster.stop(1).await;
        let recovery = recover(&mut cluster, 1).await;
        // Older versions send no recovery ID.
        let others = [None, Some(v1::LogId { term: recovery.term + 1, ..recovery })];
        let node = cluster.start(1).await;
        assert_eq!(node.status().epoch, 1, "the recovery is not applied yet");
        assert_rejects(&node, others).await;
        node.set_readiness(Readiness::Ready);
        cluster.write("a", "1").await;
        let joined = cluster.start(4).await;
        let add = AddMember { member: member(4), voter: false };
        node.add_member(add).await.expect("the member is added");
        restore(&cluster, 3).await;
        assert_rejects(&node, others).await;
        assert_rejects(&joined, others).await;
        for named in others {
            assert_eq!(
                accepted(&node, 4, named).await,
                [true; 4],
                "it may lag behind the recovery"
            );
        }
        let newcomer = accepted(&node, 9, Some(recovery)).await;
        assert_eq!(newcomer, [true; 4], "this node may lag behind its addition");
        assert!(node.status().is_leader);

        node.trigger_snapshot().await;
        cluster.sleep(Duration::from_secs(1)).await;
        cluster.stop(1).await;
        let node = cluster.start(1).await;
        assert_eq!(node.status().epoch, 3, "it begins with its snapshot");
        assert_rejects(&node, others).await;
    });
}

/// A restore also starts an epoch, but the cluster is the same, and a node that has not applied the
/// restore may become its leader.
#[test]
fn a_restore_causes_no_sender_to_be_rejected() {
    simulate(855, async |mut cluster| {
        cluster.form(1).await;
        restore(&cluster, 2).await;
        assert_eq!(accepted(&cluster.raft(1), 9, None).await, [true; 4]);
    });
}

async fn assert_rejects(node: &Raft, recoveries: [Option<v1::LogId>; 2]) {
    for named in recoveries {
        assert_eq!(accepted(node, 9, named).await, [false; 4], "{named:?}");
    }
}

/// Restores an empty backup, and waits until all nodes are in `epoch`.
async fn restore(cluster: &Cluster, epoch: u64) {
    let header = open_state().export().expect("an export").header().clone();
    let restore_id = Bytes::from(vec![7; 16]);
    let begin = v1::RestoreBegin { restore_id: restore_id.clone(), header: Some(header) };
    let commit = v1::RestoreCommit { restore_id };
    let leader = cluster.raft(cluster.leader().await);
    for kind in [Kind::RestoreBegin(begin), Kind::RestoreCommit(commit)] {
        leader.propose(cluster_change(kind)).await.expect("it commits");
    }
    let arrived = |cluster: &Cluster| {
        let mut nodes = cluster.nodes.values();
        nodes.all(|node| node.raft.status().epoch == epoch).then_some(())
    };
    cluster.eventually("the epoch", arrived).await;
}

/// Whether the node accepts an append, a vote request, a leadership transfer and a snapshot from
/// `from`. The messages have an old term, so they have no effect.
async fn accepted(node: &Raft, from: u64, recovery: Option<v1::LogId>) -> [bool; 4] {
    let vote = |committed| Some(v1::Vote { term: 0, node_id: from, committed });
    let append = v1::AppendRequest { from, vote: vote(true), recovery, ..Default::default() };
    let appended = node.on_append(stream::iter([append]).boxed()).next().await;
    let request = v1::VoteRequest { from, vote: vote(false), recovery, ..Default::default() };
    let voted = node.on_vote(request).await;
    let from_leader = vote(true);
    let transfer = v1::TransferRequest { from, from_leader, recovery, ..Default::default() };
    let transferred = node.on_transfer(transfer).await;
    let header = v1::SnapshotHeader { cluster_id: CLUSTER_ID.into(), ..Default::default() };
    let start = v1::SnapshotStart { from, vote: vote(true), header: Some(header), recovery };
    let start = v1::SnapshotPart { part: Some(Part::Start(Box::new(start))) };
    let sent = node.on_snapshot(stream::iter([start]).boxed()).await;
    let appended = appended.expect("a reply");
    [is_accepted(appended), is_accepted(voted), is_accepted(transferred), is_accepted(sent)]
}

fn is_accepted<T>(response: Result<T, PeerError>) -> bool {
    let Err(error) = response else { return true };
    assert!(error.to_string().contains("conclaved rejoin"), "{error}");
    false
}

/// Isolates and recovers one of three nodes while the others keep running. Returns the survivor and
/// the other two, their leader first.
async fn recover_isolated(cluster: &mut Cluster) -> (u64, [u64; 2]) {
    cluster.form(3).await;
    cluster.write("a", "1").await;
    let leader = cluster.leader().await;
    let (survivor, other) = (1 + leader % 3, 1 + (leader + 1) % 3);
    cluster.router.isolate(survivor, [leader, other]);
    cluster.stop(survivor).await;
    recover(cluster, survivor).await;
    assert!(cluster.start_with_handshake([survivor]).await.is_empty());
    let raft = cluster.raft(survivor);
    cluster.eventually("the survivor's election", |_| raft.status().is_leader.then_some(())).await;
    cluster.sleep(HEARTBEAT * 5).await;
    (survivor, [leader, other])
}

/// Writes the entries and vote of `conclaved recover` to a stopped node's disk.
async fn recover(cluster: &mut Cluster, survivor: u64) -> v1::LogId {
    let log = cluster.open_log(survivor);
    let last = log.state().last.expect("entries");
    // Skip many terms, because the old cluster may have held elections meanwhile.
    let term = last.term + 1_000;
    let id = |index| v1::LogId { term, leader_id: 0, index };
    let recovery = id(last.index + 2);
    let alone = v1::Membership {
        configs: vec![v1::VoterSet { node_ids: vec![survivor] }],
        members: vec![wanted(survivor)],
    };
    let change = cluster_change(Kind::Recovered(v1::Recovered { epoch: 2, survivor }));
    let command = prost::Message::encode_to_vec(&change).into();
    let entries = vec![
        v1::Entry { id: Some(id(last.index + 1)), payload: Some(Payload::Membership(alone)) },
        v1::Entry { id: Some(recovery), payload: Some(Payload::Command(command)) },
    ];
    log.append(entries, Box::new(drop));
    let (done, stored) = durable();
    log.save_vote(v1::Vote { term, node_id: survivor, committed: false }, done);
    stored.await.expect("the writer ran").expect("it is on disk");
    log.close();
    recovery
}
