//! Who may fence a node, and how rivals end, with monitors that call each other in memory.

#![expect(clippy::unwrap_used, reason = "test helpers")]

use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use conclave_promotion::{Lineage, NodeView, SplitError, SplitHost, SplitMonitor};
use conclave_proto::v1::{
    LogId, LostMember, Member, Membership, PromotionHistory, PromotionRecord, ProvenPromotion,
    SplitNotice, SplitRecord,
};
use conclave_store::disk::MemoryDisk;
use conclave_store::identity::IdentityStore;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use prost::Message as _;

#[test]
fn a_removed_node_fences_only_with_the_root_key() {
    for (members, key, is_fenced) in [(&[1, 2][..], 0, true), (&[1], 0, false), (&[1], KEY, true)] {
        let network = Network::default();
        let old = network.start(1, KEY, members, None);
        let new = network.start(2, key, &[2], Some(promotion(WEST, &[2], &[1])));
        network.run();
        assert_eq!(old.is_fenced(), is_fenced);
        assert_eq!(new.monitor.not_fenced().is_empty(), is_fenced);
        assert_eq!(old.monitor.rivals(&*old).is_empty(), is_fenced);
    }
}

#[test]
fn a_promoted_copy_fences_nobody_even_after_its_original_stops() {
    let network = Network::default();
    let [old, original] = [1, 2].map(|id| network.start(id, KEY, &[1, 2], None));
    let _copy = network.start(2, KEY, &[2], Some(promotion(WEST, &[2], &[1])));
    network.run();
    drop(original);
    network.run();
    assert!(!old.is_fenced() && old.monitor.rivals(&*old).len() == 1);
}

#[test]
fn a_copy_fences_nobody_if_any_original_runs_or_any_member_saw_one_pass_the_fork() {
    let later = |term| Some(LogId { term, leader_id: 0, index: 51 });
    for (runs, mark, is_copy) in [
        (true, FORK, true),
        (false, later(2), true),
        (false, FORK, false),
        (false, later(WEST), false),
    ] {
        let network = Network::default();
        let old = [1, 4].map(|id| network.start(id, KEY, &[1, 2, 3, 4], None));
        old[1].peers.lock().unwrap().mark = mark;
        let _original = runs.then(|| network.start(3, KEY, &[1, 2, 3, 4], None));
        let _copy = network.start_moved(2, promotion(WEST, &[2, 3], &[1, 4]));
        network.run();
        for node in &old {
            assert_eq!(node.is_fenced(), !is_copy, "{runs} {mark:?}");
            assert_eq!(node.monitor.rivals(&**node).len(), usize::from(is_copy));
        }
        let yielded = now(old[0].monitor.yield_to(&*old[0], "2"));
        assert_eq!(matches!(yielded, Err(SplitError::RivalIsCopy)), runs, "{yielded:?}");
    }
}

#[test]
fn a_survivor_that_awaits_the_outcome_is_no_original() {
    let network = Network::default();
    let [old, pending] = [1, 3].map(|id| network.start(id, KEY, &[1, 2, 3], None));
    pending.monitor.prepare(WEST, members(&[1])).unwrap();
    let _new = network.start_moved(2, promotion(WEST, &[2, 3], &[1]));
    network.run();
    assert!(old.is_fenced());
}

#[test]
fn a_survivor_that_was_just_in_contact_fences_from_elsewhere_only_after_a_wait() {
    for (has_moved, returns) in [(false, false), (true, false), (true, true)] {
        let (network, record) = (Network::default(), promotion(WEST, &[2], &[1]));
        let old = network.start(1, KEY, &[1, 2], None);
        old.peers.lock().unwrap().contact = Some(Duration::ZERO);
        let _new = match has_moved {
            true => network.start_moved(2, record),
            false => network.start(2, KEY, &[2], Some(record)),
        };
        network.run();
        assert_eq!(old.is_fenced(), !has_moved);
        assert_eq!(old.monitor.rivals(&*old).len(), usize::from(has_moved));
        let _original = returns.then(|| network.start(2, KEY, &[1, 2], None));
        old.peers.lock().unwrap().now = Duration::from_secs(120);
        network.run();
        assert_eq!(old.is_fenced(), !returns);
    }
}

#[test]
fn a_fenced_member_vouches_to_one_that_has_no_key_and_joined_later() {
    let network = Network::default();
    let old = [(1, KEY), (90, 0)].map(|(id, key)| network.start(id, key, &[1, 90], None));
    let new = network.start(2, KEY, &[2], Some(promotion(WEST, &[2], &[1])));
    network.run();
    assert!(old.iter().all(|node| node.joins() == ["2"]) && new.monitor.not_fenced().is_empty());
}

#[test]
fn a_node_that_waits_to_join_follows_only_its_successor_to_a_new_address() {
    let network = Network::default();
    let old = network.start(1, KEY, &[1, 2], None);
    let new = network.start(2, KEY, &[2], Some(promotion(WEST, &[2], &[1])));
    network.run();
    let successor = now(old.monitor.choose_successor(&*old, None)).unwrap();
    old.monitor.reset(|| old.view.lock().unwrap().members.clear());
    new.view.lock().unwrap().members[0].cluster_addr = "moved".into();
    let _rival = network.start(3, KEY, &[3], Some(promotion(ASIA, &[3], &[1])));
    network.run();
    assert_eq!(old.monitor.locate(successor).addresses, ["moved"]);
}

#[test]
fn either_rival_can_yield_but_not_both() {
    for [kept, ended] in [[WEST, ASIA], [ASIA, WEST]] {
        let network = Network::default();
        let old = network.start(1, KEY, &[1, 2, 3, 4], None);
        let winner = network.start(2, KEY, &[2], Some(promotion(kept, &[2], &[1, 3, 4])));
        let start = |id| network.start(id, KEY, &[3, 4], Some(promotion(ended, &[3, 4], &[1, 2])));
        let loser = start(3);
        network.run();
        assert!(old.is_fenced() && old.joins().is_empty());
        assert!(!winner.is_fenced() && !loser.is_fenced());
        now(loser.monitor.yield_to(&*loser, "2")).unwrap();
        let both = now(winner.monitor.yield_to(&*winner, "3"));
        assert!(matches!(both, Err(SplitError::RivalUnavailable)));
        network.run();
        assert!(old.joins() == ["2"] && loser.joins() == ["2"]);

        // A member that was down learns of the decision from one that has joined the winner.
        drop(loser);
        let joined = network.start(3, KEY, &[2, 3], None);
        let origin = winner.monitor.receive(&*winner, &[], &SplitNotice::default()).unwrap().origin;
        joined.view.lock().unwrap().lineage =
            Lineage::new(3, [origin; 2], PromotionHistory::default());
        winner.view.lock().unwrap().members = members(&[2, 3]);
        let straggler = start(4);
        network.run();
        assert!(straggler.is_fenced() && straggler.joins() == ["2", "3"]);
        assert!(!winner.is_fenced() && !joined.is_fenced());
        assert!(winner.monitor.rivals(&*winner).is_empty());
    }
}

#[test]
fn the_stored_format_is_stable() {
    let record = SplitRecord {
        promotions: vec![ProvenPromotion {
            record: Some(PromotionRecord::default()),
            proof: "p".into(),
        }],
        lost: vec![LostMember { member: Some(Member::default()), term: 9, stage: 2 }],
        absorbed: vec![3],
        copies: vec![4],
        branch: 5,
        yields_to: 6,
        successors: vec![Member::default()],
    };
    let golden = b"\x0a\x05\x0a\0\x12\x01p\x12\x06\x0a\0\x10\x09\x18\x02\
                   \x1a\x01\x03\x22\x01\x04\x28\x05\x30\x06\x3a\0";
    assert_eq!(record.encode_to_vec(), golden);
}

/// The running nodes. A call reaches the first one with the callee's ID that has not moved.
#[derive(Clone, Default)]
struct Network(Arc<Mutex<Vec<Weak<Node>>>>);

struct Node {
    id: u64,
    root_key: u8,
    view: Mutex<NodeView>,
    monitor: SplitMonitor,
    peers: Mutex<Peers>,
    network: Network,
}

/// What a node knows of each of its peers, and whether they know its address.
#[derive(Default)]
struct Peers {
    mark: Option<LogId>,
    contact: Option<Duration>,
    now: Duration,
    has_moved: bool,
}

impl Network {
    fn start(&self, id: u64, root_key: u8, ids: &[u64], own: Option<PromotionRecord>) -> Arc<Node> {
        let monitor = SplitMonitor::new(IdentityStore::open(Arc::new(MemoryDisk::new())).unwrap());
        if let Some(own) = &own {
            monitor.prepare(own.term, members(&own.lost)).unwrap();
        }
        let history = PromotionHistory { pending: Vec::new(), decided: Vec::from_iter(own) };
        let mut view = NodeView::default();
        (view.lineage, view.members) = (Lineage::new(id, [FORK, None], history), members(ids));
        let (view, peers, network) = (view.into(), Mutex::default(), self.clone());
        let node = Arc::new(Node { id, root_key, view, monitor, peers, network });
        self.0.lock().unwrap().push(Arc::downgrade(&node));
        node
    }

    /// Starts a promoted node that can call the others, but receives no calls.
    fn start_moved(&self, id: u64, own: PromotionRecord) -> Arc<Node> {
        let node = self.start(id, KEY, &[id], Some(own));
        node.peers.lock().unwrap().has_moved = true;
        node
    }

    fn run(&self) {
        for node in (0..5).flat_map(|_| self.nodes()) {
            now(node.monitor.call_peers(&*node));
            if node.is_fenced() {
                node.joins();
            } else if now(node.monitor.check_not_replaced(&*node)).is_err() {
                node.view.lock().unwrap().fenced = true;
            }
        }
    }

    fn nodes(&self) -> Vec<Arc<Node>> {
        self.0.lock().unwrap().iter().filter_map(Weak::upgrade).collect()
    }
}

impl Node {
    fn is_fenced(&self) -> bool {
        self.view.lock().unwrap().fenced
    }

    fn joins(&self) -> Vec<String> {
        now(self.monitor.choose_successor(self, None)).unwrap_or_default().addresses
    }
}

impl SplitHost for Node {
    fn view(&self) -> Option<NodeView> {
        Some(self.view.lock().unwrap().clone())
    }

    fn now(&self) -> Duration {
        self.peers.lock().unwrap().now
    }

    fn high_water_mark(&self, _: u64) -> Option<LogId> {
        self.peers.lock().unwrap().mark
    }

    fn last_contact(&self, _: u64) -> Option<Duration> {
        self.peers.lock().unwrap().contact
    }

    fn prove(&self, promotion: &PromotionRecord) -> Option<Vec<u8>> {
        (!self.is_fenced()).then(|| [vec![self.root_key], promotion.encode_to_vec()].concat())
    }

    fn verify(&self, promotion: &PromotionRecord, proof: &[u8]) -> bool {
        self.prove(promotion).is_some_and(|expected| expected == proof)
    }

    fn exchange<'a>(
        &'a self,
        peer: &'a Member,
        notice: SplitNotice,
        _: Duration,
    ) -> BoxFuture<'a, Option<SplitNotice>> {
        Box::pin(async move {
            let mut nodes = self.network.nodes().into_iter();
            let callee =
                nodes.find(|it| it.id == peer.node_id && !it.peers.lock().unwrap().has_moved)?;
            callee.monitor.receive(&*callee, self.id.to_string().as_bytes(), &notice)
        })
    }
}

fn promotion(term: u64, survivors: &[u64], lost: &[u64]) -> PromotionRecord {
    let membership = Some(Membership { configs: Vec::new(), members: members(survivors) });
    let (chosen, lost) = (survivors[0], lost.to_vec());
    PromotionRecord { term, chosen, membership, epoch: 2, fork: FORK, committed: FORK, lost }
}

fn members(ids: &[u64]) -> Vec<Member> {
    Vec::from_iter(ids.iter().map(|id| Member {
        node_id: *id,
        name: id.to_string(),
        cluster_addr: id.to_string(),
        spki_pin: id.to_string().into(),
        ..Member::default()
    }))
}

fn now<T>(future: impl Future<Output = T>) -> T {
    future.now_or_never().expect("nothing waits")
}

const KEY: u8 = 7;
const WEST: u64 = 200_100_000;
const ASIA: u64 = 200_200_000;
const FORK: Option<LogId> = Some(LogId { term: 2, leader_id: 0, index: 50 });
