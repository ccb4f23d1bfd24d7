use std::collections::BTreeMap;

use bytes::Bytes;

use super::*;
use crate::aead::term_of;
use crate::ledger::Ledger;
use crate::testing::{MemoryLedger, block_on, initialised, opened, path};
use crate::{CommitOutcome, MessageLimits};

const LIMITS: MessageLimits = MessageLimits { messages_per_key_max: 1000, block_messages: 100 };

/// Writes one row, and returns whether the commit succeeded.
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

/// How many records in the log are encrypted with each data key.
fn messages_by_term(ledger: &MemoryLedger) -> BTreeMap<u32, u64> {
    let mut counts = BTreeMap::new();
    for write in ledger.log().iter().flat_map(|batch| &batch.writes) {
        if system_rows::is_system(&write.key.segments[2]) {
            continue;
        }
        *counts.entry(term_of(write.value.as_ref().unwrap()).unwrap()).or_default() += 1;
    }
    counts
}

fn reserved(barrier: &Barrier, ledger: &MemoryLedger, term: u32) -> u64 {
    barrier.read_count(&*ledger.view(), &barrier.current_keys().1, term).unwrap().0
}

/// With a limit of 1,000 messages, each key is rotated in time although crashes waste reservations.
#[test]
fn rotation_fires_before_the_limit_under_crashes() {
    let ledger = MemoryLedger::new();
    let mut barrier = limited(initialised(&ledger));
    for round in 0..2500 {
        assert!(write(&barrier, &ledger, &format!("row{}", round % 7)));
        if round % 130 == 129 {
            // Simulate a crash, which loses the unused reservation.
            barrier = limited(opened(&ledger, &barrier, round));
        }
    }
    let counts = messages_by_term(&ledger);
    assert_eq!(counts.values().sum::<u64>(), 2500);
    assert!(counts.len() > 2, "{counts:?}");
    for (term, messages) in &counts {
        let reserved = reserved(&barrier, &ledger, *term);
        assert!(messages <= &reserved && reserved <= 1000, "term {term}: {messages} {reserved}");
    }
    // Every row still decrypts, whichever term encrypted it.
    let mut tx = barrier.transaction(ledger.view());
    for row in 0..7 {
        assert_eq!(tx.get(&path(&format!("row{row}"))).unwrap().unwrap().value, "value");
    }
}

#[test]
fn nodes_share_a_keys_message_limit() {
    let ledger = MemoryLedger::new();
    let first = initialised(&ledger);
    let second = limited(opened(&ledger, &first, 9));
    let first = limited(first);
    for _ in 0..600 {
        assert!(write(&first, &ledger, "a"));
        assert!(write(&second, &ledger, "b"));
    }
    for (term, messages) in messages_by_term(&ledger) {
        assert!(messages <= 1000, "term {term} encrypted {messages}");
    }
    assert_eq!(first.term(), 2);
}

#[test]
fn maintenance_reserves_messages_ahead_of_writes() {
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
fn a_conflicting_reservation_is_retried() {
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
fn a_conflicting_rotation_retries_on_the_new_keyring() {
    let ledger = MemoryLedger::new();
    let first = initialised(&ledger);
    let second = limited(opened(&ledger, &first, 9));
    let first = limited(first);
    let other = Arc::clone(&second);
    ledger.before_commit(move |_| assert_eq!(block_on(other.rotate()).unwrap(), 2));
    assert_eq!(block_on(first.rotate()).unwrap(), 3);
    assert_eq!((first.term(), second.term()), (3, 2));
    second.refresh_keys(&*ledger.view()).unwrap();
    assert_eq!(second.term(), 3);
}

/// One log entry writes the new keyring and reserves the first block.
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
    assert_eq!(messages_by_term(&ledger), BTreeMap::from([(1, 1), (2, 1)]));
}

/// Otherwise an attacker with write access to the disk could lower a count, or substitute another
/// term's.
#[test]
fn an_edited_or_moved_count_is_refused() {
    let ledger = MemoryLedger::new();
    let barrier = limited(initialised(&ledger));
    block_on(barrier.maintain()).unwrap();
    block_on(barrier.rotate()).unwrap();
    let value = ledger.value(&system_rows::count(1));
    let key: Key = system_rows::count(2);
    ledger.tamper(key, value);
    let refused = barrier.read_count(&*ledger.view(), &barrier.current_keys().1, 2);
    assert!(matches!(refused, Err(BarrierError::Damaged(_))));
}

#[test]
fn a_late_reservation_for_an_old_key_is_discarded() {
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

/// A restore brings back an older keyring and older counts. The restored key must encrypt nothing
/// more, and the next term gets a fresh key even though its number was used before.
#[test]
fn a_restore_forces_a_new_data_key() {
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
        // A node that was down during the restore can read the rows too.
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

/// The restore is applied after the write was encrypted, but before its entry.
#[test]
fn a_key_from_a_cluster_with_a_higher_epoch_is_replaced() {
    let (old, new) = (MemoryLedger::new(), MemoryLedger::new());
    let original = limited(initialised(&old));
    (0..5).for_each(|_| old.restore(&old.backup()));
    assert!(write(&original, &old, "a"));
    new.restore(&old.backup());
    let barrier = limited(opened(&new, &original, 5));
    assert!(write(&barrier, &new, "b"));
    assert_eq!(barrier.term(), original.term() + 1);
    block_on(barrier.rotate()).unwrap();
    assert!(write(&barrier, &new, "c"));
}

#[test]
fn a_write_under_a_key_removed_by_a_restore_conflicts() {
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

/// Within one epoch, an older keyring means that the disk was tampered with.
#[test]
fn an_older_keyring_is_accepted_only_in_a_new_epoch() {
    let ledger = MemoryLedger::new();
    let barrier = limited(initialised(&ledger));
    let old = ledger.value(&system_rows::keyring());
    let backup = ledger.backup();
    block_on(barrier.rotate()).unwrap();
    ledger.tamper(system_rows::keyring(), old);
    assert!(matches!(barrier.refresh_keys(&*ledger.view()), Err(BarrierError::Damaged(_))));
    ledger.restore(&backup);
    barrier.refresh_keys(&*ledger.view()).unwrap();
    assert_eq!(barrier.term(), 1);
}

#[test]
fn the_default_limits_leave_a_safety_margin() {
    let limits = MessageLimits::default();
    assert!(limits.messages_per_key_max <= 1 << 31);
    assert!(limits.block_messages < limits.messages_per_key_max / 1000);
}

#[test]
fn the_format_matches_its_golden_vectors() {
    let record = CountRow { format: 1, reserved: 1 << 20 };
    crate::testing::golden("count.txt", &[("row", &record.encode_to_vec())]);
}

/// The status excludes the unused part of this node's own reservation.
#[test]
fn the_key_status_counts_encrypted_messages() {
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
