use bytes::Bytes;

use super::*;
use crate::CommitOutcome;
use crate::handover::{LINKS_MAX, RETENTION_MS};
use crate::ledger::Ledger as _;
use crate::seal_record::{SealKey, make_recipient, unwrap_root_key};
use crate::testing::{
    CLUSTER_ID, Cluster, block_on, golden, key32, opened, path, ports, static_recipient,
};

/// The byte that fills the cluster's initial seal key.
const FIRST: u8 = 7;

/// A cluster with the row `old`, and a second unsealed node.
fn two_nodes() -> (Cluster, Arc<Barrier>) {
    let cluster = Cluster::new();
    write(&cluster.barrier, "old");
    let follower = Arc::new(opened(&cluster.ledger, &cluster.barrier, 77));
    (cluster, follower)
}

/// A new root key, wrapped with the static seal key that is filled with `byte`.
fn new_root(cluster: &Cluster, byte: u8) -> NewRoot {
    let rng = ports(1000 + u64::from(byte)).rng;
    let key = RootKey::make(&*rng);
    let recipients = vec![make_recipient(&key, &CLUSTER_ID, &static_recipient(byte), &*rng)];
    NewRoot { key, recipients, revision: record(&*cluster.ledger.view()).unwrap().revision }
}

fn replace(cluster: &Cluster, new: &NewRoot) -> Rekeyed {
    block_on(cluster.barrier.replace_root_key(new)).unwrap()
}

fn rekey(cluster: &Cluster, byte: u8) {
    assert_eq!(replace(cluster, &new_root(cluster, byte)), Rekeyed::InForce);
}

fn write(node: &Arc<Barrier>, name: &str) {
    let mut tx = node.transaction(node.ledger.view());
    tx.put(&path(name), Bytes::from(name.to_owned())).unwrap();
    assert!(matches!(block_on(tx.commit(None)).unwrap(), CommitOutcome::Applied { .. }));
}

fn read(node: &Arc<Barrier>, name: &str) {
    let row = node.transaction(node.ledger.view()).get(&path(name));
    assert_eq!(row.unwrap().unwrap().value, name);
}

fn must_seal(node: &Barrier) -> bool {
    matches!(node.refresh_keys(&*node.ledger.view()), Err(BarrierError::WrongKey))
}

/// The seal keys with which a restarted node can unseal, read and write.
fn working_seal_keys(cluster: &Cluster) -> Vec<u8> {
    let record = record(&*cluster.ledger.view()).unwrap();
    let opens = |byte: &u8| {
        let Ok(key) = unwrap_root_key(&record, 0, &SealKey::new(key32(*byte))) else {
            return false;
        };
        let node = Arc::new(Barrier::open(cluster.ledger.port(), ports(5), key).unwrap());
        read(&node, "old");
        write(&node, "after a start");
        true
    };
    [FIRST, 21, 22].into_iter().filter(opens).collect()
}

#[test]
fn one_entry_replaces_the_root_key_and_the_data_key() {
    let (cluster, follower) = two_nodes();
    let (new, entries) = (new_root(&cluster, 21), cluster.ledger.log().len());
    for _retry in 0..2 {
        assert_eq!(replace(&cluster, &new), Rekeyed::InForce);
        assert_eq!(cluster.ledger.log().len(), entries + 1);
    }
    assert_eq!(working_seal_keys(&cluster), [21]);
    assert_eq!((follower.term(), cluster.barrier.term()), (1, 2));
    let by_old = Barrier::open(cluster.ledger.port(), ports(5), follower.root_key());
    assert!(matches!(by_old, Err(BarrierError::WrongKey)));
}

#[test]
fn a_crash_at_any_step_leaves_exactly_one_working_seal_key() {
    let (cluster, follower) = two_nodes();
    let new = new_root(&cluster, 21);
    for error in [LedgerError::NotLeader, LedgerError::OutcomeUnknown] {
        cluster.ledger.fail_next(error);
        assert!(block_on(cluster.barrier.replace_root_key(&new)).is_err());
        assert_eq!(working_seal_keys(&cluster), [FIRST]);
        write(&cluster.barrier, "it goes on");
    }
    cluster.ledger.lose_next_response();
    assert_eq!(replace(&cluster, &new), Rekeyed::InForce, "the outcome is read back");
    assert_eq!(working_seal_keys(&cluster), [21]);

    // The follower becomes the leader, and deletes the handover record.
    write(&follower, "new");
    cluster.ledger.advance_time(RETENTION_MS);
    cluster.ledger.fail_next(LedgerError::OutcomeUnknown);
    assert!(block_on(follower.maintain()).is_err());
    assert_eq!(working_seal_keys(&cluster), [21]);
    block_on(follower.maintain()).unwrap();
    assert!(!cluster.ledger.keys().contains(&system_rows::handover()));
    assert_eq!(working_seal_keys(&cluster), [21]);
}

#[test]
fn transactions_on_older_views_survive_a_rekey() {
    let (cluster, _) = two_nodes();
    let view = cluster.ledger.view();
    rekey(&cluster, 21);
    rekey(&cluster, 22);
    assert_eq!(cluster.barrier.key_status(&*view).unwrap().term, 1);
    let mut tx = cluster.barrier.transaction(view);
    assert_eq!(tx.get(&path("old")).unwrap().unwrap().value, "old");
    tx.put(&path("new"), "new".into()).unwrap();
    block_on(tx.commit(None)).unwrap();
    read(&cluster.barrier, "new");
}

#[test]
fn a_node_gets_the_new_root_key_only_until_the_handover_expires() {
    let (cluster, early) = two_nodes();
    let late = opened(&cluster.ledger, &early, 78);
    rekey(&cluster, 21);
    write(&cluster.barrier, "new");
    cluster.ledger.advance_time(RETENTION_MS / 2);
    block_on(cluster.barrier.maintain()).unwrap();
    read(&early, "new");
    assert_eq!(early.root_key().danger_expose(), cluster.barrier.root_key().danger_expose());
    cluster.ledger.advance_time(RETENTION_MS / 2);
    block_on(cluster.barrier.maintain()).unwrap();
    assert!(must_seal(&late) && !must_seal(&early));
}

#[test]
fn a_retained_root_key_unseals_only_until_the_handover_expires() {
    let (cluster, halted) = two_nodes();
    let reopen = || Barrier::reopen(cluster.ledger.port(), ports(5), halted.root_key());
    read(&Arc::new(reopen().unwrap()), "old");
    rekey(&cluster, 21);
    write(&cluster.barrier, "new");
    read(&Arc::new(reopen().unwrap()), "new");
    cluster.ledger.advance_time(RETENTION_MS);
    block_on(cluster.barrier.maintain()).unwrap();
    assert!(matches!(reopen(), Err(BarrierError::WrongKey)));
}

#[test]
fn the_handover_covers_a_bounded_number_of_rotations() {
    let (cluster, late) = two_nodes();
    rekey(&cluster, 21);
    let in_time = Arc::new(opened(&cluster.ledger, &cluster.barrier, 78));
    (22..).take(LINKS_MAX).for_each(|byte| rekey(&cluster, byte));
    read(&in_time, "old");
    assert!(must_seal(&late));
}

#[test]
fn only_one_of_two_concurrent_rekeys_succeeds() {
    let (cluster, follower) = two_nodes();
    let (first, second) = (new_root(&cluster, 21), new_root(&cluster, 22));
    cluster.ledger.before_commit(move |_| drop(block_on(follower.replace_root_key(&first))));
    assert_eq!(replace(&cluster, &second), Rekeyed::Overtaken);
    assert_eq!(working_seal_keys(&cluster), [21]);
}

#[test]
fn a_concurrently_added_data_key_is_kept() {
    let (cluster, follower) = two_nodes();
    cluster.ledger.before_commit(move |_| {
        block_on(follower.rotate()).unwrap();
        write(&follower, "meanwhile");
    });
    rekey(&cluster, 21);
    assert_eq!(cluster.barrier.term(), 3);
    read(&cluster.barrier, "meanwhile");
}

#[test]
fn a_rekey_that_omits_a_seal_is_refused() {
    let (cluster, _) = two_nodes();
    let mut new = new_root(&cluster, 21);
    new.recipients[0].kind = "shamir".into();
    assert_eq!(replace(&cluster, &new), Rekeyed::Lacks("static".into()));
    assert_eq!(working_seal_keys(&cluster), [FIRST]);
}

#[test]
fn only_a_restore_reinstates_a_former_root_key() {
    for (rekeys, stays_open) in [(FORMER_KEYS_MAX, true), (FORMER_KEYS_MAX + 1, false)] {
        let (cluster, _) = two_nodes();
        let (backup, keyring) =
            (cluster.ledger.backup(), cluster.ledger.value(&system_rows::keyring()));
        (21..).take(rekeys).for_each(|byte| rekey(&cluster, byte));
        let node = opened(&cluster.ledger, &cluster.barrier, 78);
        cluster.ledger.tamper(system_rows::keyring(), keyring);
        assert!(must_seal(&node));
        cluster.ledger.restore(&backup);
        assert_eq!(block_on(node.maintain()).is_ok(), stays_open);
        assert_eq!(working_seal_keys(&cluster), [FIRST]);
    }
}

#[test]
fn the_handover_matches_its_golden_vectors() {
    let cluster = Cluster::new();
    let node = opened(&cluster.ledger, &cluster.barrier, 1);
    let old = Root::new(RootKey::new(key32(0x11)), &Default::default(), &CLUSTER_ID).unwrap();
    let keys = (&old, &RootKey::new(key32(0x12)));
    let row = node.handover_write(&*cluster.ledger.view(), keys, 1000).unwrap().value.unwrap();
    golden("hand_over.txt", &[("old key", &[0x11; 32]), ("new key", &[0x12; 32]), ("row", &row)]);
}
