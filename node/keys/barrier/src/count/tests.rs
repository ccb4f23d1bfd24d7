use std::collections::BTreeMap;

use bytes::Bytes;

use super::*;
use crate::aead::term_of;
use crate::ledger::Ledger;
use crate::testing::{MemoryLedger, block_on, initialised, opened, path};
use crate::{CommitOutcome, MessageLimits};

const LIMITS: MessageLimits = MessageLimits { messages_per_key_max: 1000, block_messages: 100 };

/// Writes one row; true where it took effect.
fn write(barrier: &Arc<Barrier>, ledger: &MemoryLedger, name: &str) -> bool {
    let mut tx = barrier.transaction(ledger.view());
    tx.put(&path(name), Bytes::from_static(b"value")).unwrap();
    match block_on(tx.commit(None)) {
        Ok(CommitOutcome::Applied { .. }) => true,
        Ok(other) => panic!("{other:?}"),
        Err(_) => false,
    }
}

fn limited(barrier: Barrier) -> Arc<Barrier> {
    Arc::new(barrier.danger_message_limits(LIMITS))
}

/// How many records the log holds under each data key.
fn sealed_by_term(ledger: &MemoryLedger) -> BTreeMap<u32, u64> {
    let mut sealed = BTreeMap::new();
    for write in ledger.log().iter().flat_map(|batch| &batch.writes) {
        if places::is_own(&write.key.segments[2]) {
            continue;
        }
        *sealed.entry(term_of(write.value.as_ref().unwrap()).unwrap()).or_default() += 1;
    }
    sealed
}

fn reserved(barrier: &Barrier, ledger: &MemoryLedger, term: u32) -> u64 {
    barrier.read_count(&*ledger.view(), &barrier.in_force().1, term).unwrap().0
}

/// The limit forced to 1,000 shows that rotation fires before it, however
/// often the node falls and whatever it had reserved.
#[test]
fn rotation_fires_before_the_limit_under_crashes() {
    let ledger = MemoryLedger::new();
    let mut barrier = limited(initialised(&ledger));
    for round in 0..2500 {
        assert!(write(&barrier, &ledger, &format!("row{}", round % 7)));
        if round % 130 == 129 {
            // A crash: what was reserved and not used is lost.
            barrier = limited(opened(&ledger, &barrier, round));
        }
    }
    let sealed = sealed_by_term(&ledger);
    assert_eq!(sealed.values().sum::<u64>(), 2500);
    assert!(sealed.len() > 2, "{sealed:?}");
    for (term, messages) in &sealed {
        let reserved = reserved(&barrier, &ledger, *term);
        assert!(messages <= &reserved && reserved <= 1000, "term {term}: {messages} {reserved}");
    }
    // All of it still opens, under whatever term.
    let mut tx = barrier.transaction(ledger.view());
    for row in 0..7 {
        assert_eq!(tx.get(&path(&format!("row{row}"))).unwrap().unwrap().value, "value");
    }
}

#[test]
fn nodes_share_a_keys_messages() {
    let ledger = MemoryLedger::new();
    let first = initialised(&ledger);
    let second = limited(opened(&ledger, &first, 9));
    let first = limited(first);
    for _ in 0..600 {
        assert!(write(&first, &ledger, "a"));
        assert!(write(&second, &ledger, "b"));
    }
    for (term, messages) in sealed_by_term(&ledger) {
        assert!(messages <= 1000, "term {term} sealed {messages}");
    }
    assert_eq!(first.term(), 2);
}

#[test]
fn maintaining_reserves_before_anybody_waits() {
    let ledger = MemoryLedger::new();
    let barrier = limited(initialised(&ledger));
    block_on(barrier.maintain()).unwrap();
    assert_eq!(reserved(&barrier, &ledger, 1), 100);
    let entries = ledger.log().len();
    block_on(barrier.maintain()).unwrap();
    assert_eq!(ledger.log().len(), entries, "enough is left");
    for _ in 0..51 {
        write(&barrier, &ledger, "a");
    }
    assert_eq!(ledger.log().len(), entries + 51, "no write waited for a reservation");
    block_on(barrier.maintain()).unwrap();
    assert_eq!(reserved(&barrier, &ledger, 1), 200);
    assert_eq!(barrier.reservation().remaining((1, 1)), 149);
}

#[test]
fn a_large_transaction_reserves_what_it_needs() {
    let ledger = MemoryLedger::new();
    let barrier = limited(initialised(&ledger));
    let mut tx = barrier.transaction(ledger.view());
    for row in 0..350 {
        tx.put(&path(&format!("row{row}")), Bytes::new()).unwrap();
    }
    block_on(tx.commit(None)).unwrap();
    assert_eq!(reserved(&barrier, &ledger, 1), 350);
    assert_eq!(barrier.reservation().remaining((1, 1)), 0);
}

#[test]
fn deletes_cost_no_message() {
    let ledger = MemoryLedger::new();
    let barrier = limited(initialised(&ledger));
    let mut tx = barrier.transaction(ledger.view());
    tx.delete(&path("nothing")).unwrap();
    block_on(tx.commit(None)).unwrap();
    assert_eq!(ledger.log().len(), 2, "the init and the delete, no reservation");
}

#[test]
fn a_lost_reservation_is_planned_again() {
    let ledger = MemoryLedger::new();
    let first = initialised(&ledger);
    let second = limited(opened(&ledger, &first, 9));
    let first = limited(first);
    let other = Arc::clone(&second);
    ledger.before_commit(move |_| block_on(other.maintain()).unwrap());
    assert!(write(&first, &ledger, "a"));
    assert_eq!(reserved(&first, &ledger, 1), 200, "each node owns a block of its own");
    assert_eq!(second.reservation().remaining((1, 1)), 100);
    assert_eq!(first.reservation().remaining((1, 1)), 99);
}

#[test]
fn a_reservation_of_unknown_outcome_is_not_used() {
    let ledger = MemoryLedger::new();
    let barrier = limited(initialised(&ledger));
    ledger.fail_next(LedgerError::OutcomeUnknown);
    let mut tx = barrier.transaction(ledger.view());
    tx.put(&path("a"), Bytes::new()).unwrap();
    let failed = block_on(tx.commit(None)).unwrap_err();
    assert!(
        matches!(failed, BarrierError::Ledger(LedgerError::Unavailable)),
        "the write was not proposed: {failed}"
    );
    assert_eq!(barrier.reservation().remaining((1, 1)), 0);
}

#[test]
fn a_rotation_that_lost_a_race_starts_from_what_won() {
    let ledger = MemoryLedger::new();
    let first = initialised(&ledger);
    let second = limited(opened(&ledger, &first, 9));
    let first = limited(first);
    let other = Arc::clone(&second);
    ledger.before_commit(move |_| assert_eq!(block_on(other.rotate()).unwrap(), 2));
    assert_eq!(block_on(first.rotate()).unwrap(), 3);
    assert_eq!((first.term(), second.term()), (3, 2));
    second.follow(&*ledger.view()).unwrap();
    assert_eq!(second.term(), 3);
}

/// Rotating is one entry: keyring and first block together.
#[test]
fn a_rotation_is_one_entry() {
    let ledger = MemoryLedger::new();
    let barrier = limited(initialised(&ledger));
    assert!(write(&barrier, &ledger, "a"));
    let entries = ledger.log().len();
    assert_eq!(block_on(barrier.rotate()).unwrap(), 2);
    assert_eq!(ledger.log().len(), entries + 1);
    assert!(write(&barrier, &ledger, "b"));
    assert_eq!(ledger.log().len(), entries + 2);
    assert_eq!(sealed_by_term(&ledger), BTreeMap::from([(1, 1), (2, 1)]));
}

/// Who could write to the disk could otherwise count down, or put another term's count here.
#[test]
fn an_edited_or_moved_count_is_refused() {
    let ledger = MemoryLedger::new();
    let barrier = limited(initialised(&ledger));
    block_on(barrier.maintain()).unwrap();
    block_on(barrier.rotate()).unwrap();
    let value = ledger.value(&places::count(1));
    let key: Key = places::count(2);
    ledger.tamper(key, value);
    let refused = barrier.read_count(&*ledger.view(), &barrier.in_force().1, 2);
    assert!(matches!(refused, Err(BarrierError::Damaged(_))));
}

#[test]
fn a_late_reservation_for_an_old_key_is_left() {
    let mut reservation = Reservation::default();
    let (old, new, restored) = ((1, 1), (1, 2), (2, 1));
    reservation.add(new, 10);
    reservation.add(old, 10);
    assert_eq!((reservation.remaining(new), reservation.remaining(old)), (10, 0));
    assert!(!reservation.take(old, 1) && !reservation.take(new, 11) && reservation.take(new, 10));
    reservation.add(restored, 10);
    reservation.add(new, 10);
    assert_eq!((reservation.remaining(new), reservation.remaining(restored)), (0, 10));
}

/// A restore puts an older keyring and older counts back. The old term's key seals nothing more, and
/// the term that comes next again is another key.
#[test]
fn after_a_restore_a_fresh_key_seals() {
    for leader_restarts in [false, true] {
        let ledger = MemoryLedger::new();
        let mut barrier = limited(initialised(&ledger));
        assert!(write(&barrier, &ledger, "kept"));
        let backup = ledger.backup();
        block_on(barrier.rotate()).unwrap();
        assert!(write(&barrier, &ledger, "lost"));
        assert_eq!(barrier.term(), 2);
        let lost = ledger.log().last().unwrap().writes[0].clone();
        ledger.restore(&backup);
        if leader_restarts {
            barrier = limited(opened(&ledger, &barrier, 5));
            block_on(barrier.maintain()).unwrap();
        }
        assert!(write(&barrier, &ledger, "new"));
        let written = ledger.log().last().unwrap().writes[0].value.clone().unwrap();
        assert_eq!(term_of(&written).unwrap(), 2, "the key of term 1 is of the old epoch");
        // Another node, which slept meanwhile, reads it too.
        let other = limited(opened(&ledger, &barrier, 6));
        let mut tx = other.transaction(ledger.view());
        for (name, there) in [("kept", true), ("lost", false), ("new", true)] {
            assert_eq!(tx.get(&path(name)).unwrap().is_some(), there, "{name}");
        }
        ledger.tamper(lost.key.clone(), lost.value.clone().unwrap());
        let mut tx = other.transaction(ledger.view());
        assert!(matches!(tx.get(&path("lost")), Err(BarrierError::Damaged(_))), "another key");
    }
}

/// The write was planned and its key taken; then the restore came first.
#[test]
fn nothing_is_sealed_under_a_key_that_a_restore_took_away() {
    let ledger = MemoryLedger::new();
    let barrier = limited(initialised(&ledger));
    assert!(write(&barrier, &ledger, "a"));
    let backup = ledger.backup();
    block_on(barrier.rotate()).unwrap();
    let mut tx = barrier.transaction(ledger.view());
    tx.put(&path("b"), Bytes::from_static(b"value")).unwrap();
    ledger.before_commit(move |ledger| ledger.restore(&backup));
    assert!(matches!(block_on(tx.commit(None)).unwrap(), CommitOutcome::ConditionFailed));
    assert!(write(&barrier, &ledger, "b"));
    let other = limited(opened(&ledger, &barrier, 6));
    assert!(other.transaction(ledger.view()).get(&path("b")).unwrap().is_some());
}

/// Within one epoch an older keyring is an attack on the disk.
#[test]
fn an_older_keyring_is_taken_in_a_new_epoch_only() {
    let ledger = MemoryLedger::new();
    let barrier = limited(initialised(&ledger));
    let old = ledger.value(&places::keyring());
    let backup = ledger.backup();
    block_on(barrier.rotate()).unwrap();
    ledger.tamper(places::keyring(), old);
    assert!(matches!(barrier.follow(&*ledger.view()), Err(BarrierError::Damaged(_))));
    ledger.restore(&backup);
    barrier.follow(&*ledger.view()).unwrap();
    assert_eq!(barrier.term(), 1);
}

#[test]
fn the_default_limits_keep_their_distance() {
    let limits = MessageLimits::default();
    assert!(limits.messages_per_key_max <= 1 << 31);
    assert!(limits.block_messages < limits.messages_per_key_max / 1000);
}

#[test]
fn the_layout_is_as_drawn() {
    let record = CountRow { format: 1, reserved: 1 << 20 };
    crate::testing::golden("count.txt", &[("row", &record.encode_to_vec())]);
}

/// What a node still has left of its block is not sealed.
#[test]
fn the_status_tells_what_the_key_has_sealed() {
    let ledger = MemoryLedger::new();
    let barrier = limited(initialised(&ledger));
    let status = || barrier.key_status(&*ledger.view()).unwrap();
    for written in 1..=3 {
        assert!(write(&barrier, &ledger, "row"));
        assert_eq!((status().term, status().messages), (1, written));
    }
    let first = status().installed_ms;
    assert_eq!(block_on(barrier.rotate()).unwrap(), 2);
    assert_eq!((status().term, status().messages), (2, 0));
    assert!(status().installed_ms >= first);
    let other = limited(opened(&ledger, &barrier, 3));
    let seen = other.key_status(&*ledger.view()).unwrap().messages;
    assert_eq!(seen, LIMITS.block_messages, "another node knows only what was reserved");
}
