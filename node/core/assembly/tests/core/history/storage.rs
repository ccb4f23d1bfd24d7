//! Batches, gaps, compaction and the limits.

use conclave_barrier::ledger::LedgerError;
use conclave_barrier::{Owner, Path};

use super::*;

fn node(bench: &Bench) -> Arc<Core> {
    let core = bench.peer();
    core.history().start();
    flush(bench, &core, "peer", Flush::Now).unwrap();
    core
}

fn read_on(bench: &Bench, core: &Core, path: &str) {
    finish(core.execute(&bench.request(Operation::Read, path, b""))).unwrap();
}

fn gaps(bench: &Bench) -> Vec<String> {
    rows(&history(bench, "none")["window"]["gaps"], "reason")
}

fn maintain(bench: &Bench) -> Result<(), Error> {
    finish(bench.core.history().maintain(&["local".to_owned()]))
}

fn compact_after_days(bench: &Bench, days: u64) {
    flush(bench, &bench.core, "local", Flush::Now).unwrap();
    maintain(bench).unwrap();
    bench.wait_ms(days * 86_400_000);
    maintain(bench).unwrap();
}

/// Stores a secret whose entries are large, and returns its path.
fn long_secret(bench: &Bench, name: usize) -> String {
    let path = format!("kv/{name}{}", format!("/{}", "x".repeat(990)).repeat(4));
    bench.write(&path, &json!({"v": "1"})).unwrap();
    path
}

#[test]
fn a_batch_counts_once_after_a_failure_or_a_lost_response() {
    let bench = bench();
    let peer = node(&bench);
    read_on(&bench, &peer, "secret/data/a");
    bench.fail_next_commit(LedgerError::NotLeader);
    flush(&bench, &peer, "peer", Flush::Now).unwrap_err();
    bench.lose_next_reply();
    flush(&bench, &peer, "peer", Flush::Now).unwrap_err();
    read_on(&bench, &peer, "secret/data/a");
    flush(&bench, &peer, "peer", Flush::Last).unwrap();
    assert_eq!(rows(&history(&bench, "secret/a")["entries"], "count"), ["2"]);
    let commits = bench.commits();
    assert_eq!(gaps(&bench), [""; 0]);
    assert_eq!(bench.commits(), commits, "an idle node sends nothing");
}

#[test]
fn a_crash_a_removal_and_a_restore_leave_gaps() {
    let bench = bench();
    drop(node(&bench));
    assert_eq!(gaps(&bench), ["unreachable"]);
    flush(&bench, &node(&bench), "peer", Flush::Last).unwrap();
    assert_eq!(gaps(&bench), ["crash"]);
    drop(node(&bench));
    maintain(&bench).unwrap();
    assert_eq!(gaps(&bench), ["crash", "crash"]);
    bench.ledger.restore();
    assert_eq!(gaps(&bench), ["crash", "crash", "restore"]);
    bench.wait_ms(60_000);
    let recent = query(&bench, "sys/access/history", &[("path", "/"), ("since", "30s")]);
    assert_eq!(recent.unwrap()["window"]["complete"], true);
}

#[test]
fn batches_change_no_core_row_and_conflict_with_no_request() {
    let bench = bench();
    let before = bench.barrier.ledger().core_revision();
    bench.get("secret/data/a").unwrap();
    compact_after_days(&bench, 2);
    assert_eq!(bench.barrier.ledger().core_revision(), before);

    bench.get("secret/data/a").unwrap();
    let (history, commits) = (bench.core.history().clone(), bench.commits());
    bench.before_commit(move || {
        finish(history.flush(Flush::Now, |batch| history.append("local", batch))).unwrap();
    });
    token(&bench);
    assert_eq!(bench.commits(), commits + 2);
}

#[test]
fn a_node_that_is_cut_off_drops_new_entries_and_keeps_counting_known_ones() {
    let bench = bench();
    let paths = Vec::from_iter((0..50).map(|name| long_secret(&bench, name)));
    let peer = node(&bench);
    read_on(&bench, &peer, "secret/data/a");
    for _ in 0..50 {
        let token = token(&bench);
        for path in &paths {
            let request = bench.request_as(Some(&token), Operation::Read, path, &json!({}));
            finish(peer.execute(&request)).unwrap();
        }
    }
    bench.wait_ms(6 * 3_600_000);
    read_on(&bench, &peer, "secret/data/a");
    flush(&bench, &peer, "peer", Flush::Last).unwrap();
    assert_eq!(gaps(&bench), ["overflow"]);
    assert_eq!(rows(&history(&bench, "secret/a")["entries"], "count"), ["2"]);
}

#[test]
fn compaction_changes_no_response_wherever_it_is_interrupted() {
    for failing in 1..5 {
        let bench = bench();
        let token = token(&bench);
        orphan(&bench, &token);
        // These go through the inbox.
        secret_id(&bench, &token);
        secret_id(&bench, &token);
        for name in ["a", "b", "a", "a"] {
            bench.get_as(&token, &format!("secret/data/{name}")).unwrap();
            flush(&bench, &bench.core, "local", Flush::Now).unwrap();
        }
        let responses = || {
            let mut report = bench.write(REPORT, &json!({"token": token})).unwrap();
            (history(&bench, "/")["entries"].take(), report["credentials"].take())
        };
        let (before, row_count) = (responses(), bench.ledger.row_count());
        maintain(&bench).unwrap();
        bench.wait_ms(2 * 86_400_000);
        fail_commit(&bench, failing);
        assert_eq!(maintain(&bench).is_err(), failing < 4, "drain, base, head and sweep");
        stop_failing(&bench);
        assert_eq!(responses(), before);
        compact_after_days(&bench, 1);
        assert_eq!(responses(), before);
        assert_eq!(bench.ledger.row_count(), row_count - 5, "six segments have become one");
    }
}

#[test]
fn a_full_journal_is_compacted_in_the_next_round() {
    let bench = bench();
    bench.write(CONFIG, &json!({"max_bytes": 65_536})).unwrap();
    let compacts_after = |batches| {
        for _ in 0..batches {
            bench.get("secret/data/a").unwrap();
            flush(&bench, &bench.core, "local", Flush::Now).unwrap();
        }
        let row_count = bench.ledger.row_count();
        maintain(&bench).unwrap();
        bench.ledger.row_count() < row_count
    };
    assert_eq!([10, 60].map(compacts_after), [false, true]);
    assert_eq!(rows(&history(&bench, "secret/a")["entries"], "count"), ["70"]);
}

#[test]
fn entries_expire_but_last_uses_stay() {
    let bench = bench();
    bench.get("secret/data/a").unwrap();
    compact_after_days(&bench, 91);
    bench.write(CONFIG, &json!({"retention": "365d"})).unwrap();
    let found =
        query(&bench, "sys/access/history", &[("path", "secret"), ("since", "91d")]).unwrap();
    assert_eq!((&found["entries"], &found["window"]["complete"]), (&json!([]), &json!(false)));
    assert_eq!(last_uses(&bench), ["secret/a"]);
}

#[test]
fn a_flood_of_reads_is_bounded_and_does_not_hide_a_new_token() {
    let bench = bench();
    bench.write(CONFIG, &json!({"max_bytes": 65_536})).unwrap();
    let paths = Vec::from_iter((0..60).map(|name| long_secret(&bench, name)));
    let token = token(&bench);
    let (orphan, bytes) = (orphan(&bench, &token), bench.ledger.all_bytes().len());
    for path in &paths {
        bench.wait_ms(1);
        bench.get_as(&token, path).unwrap();
    }
    compact_after_days(&bench, 2);
    assert!(bench.ledger.all_bytes().len() < bytes + 65_536);
    assert_eq!(gaps(&bench), ["size_limit"]);
    assert_eq!(history(&bench, &paths[0])["entries"], json!([]));
    assert_eq!(history(&bench, &paths[59])["entries"][0]["action"], "read");
    bench.write(REVOKE, &json!({"token": token})).unwrap();
    assert!(!bench.is_valid_token(&orphan));
}

#[test]
fn the_history_is_encrypted_and_survives_a_rotation_of_the_name_keys() {
    let bench = bench();
    bench.get_as(&token(&bench), "secret/data/a").unwrap();
    let before = history(&bench, "secret")["entries"].take();
    assert!(!bench.ledger.all_bytes().windows(11).any(|bytes| bytes == b"token-build"));
    bench.write("sys/rotate/names", &json!({})).unwrap();
    bench.wait_ms(3_600_000);
    bench.maintain(3);
    assert_eq!(bench.read("sys/rotate/names").unwrap()["in_progress"], false);
    assert_eq!(history(&bench, "secret")["entries"], before);
}

#[test]
fn a_first_read_is_sent_within_a_second_and_a_repeat_within_ten() {
    let bench = bench();
    let is_sent = |name: &str, after_ms| {
        bench.get(&format!("secret/data/{name}")).unwrap();
        bench.wait_ms(after_ms);
        let commits = bench.commits();
        flush(&bench, &bench.core, "local", Flush::IfDue).unwrap();
        bench.commits() > commits
    };
    let reads = [("a", 1000), ("a", 1000), ("b", 1000), ("b", 9000), ("a", 1000)];
    assert_eq!(reads.map(|(name, ms)| is_sent(name, ms)), [true, false, true, false, true]);
    let entries = history(&bench, "secret")["entries"].take();
    assert_eq!(rows(&entries, "path count"), ["secret/a 3", "secret/b 2"]);
}

#[test]
fn rows_of_credentials_are_written_once_and_removed_by_size_and_age() {
    for (level, is_rewritten) in [(5, true), (6, false)] {
        let bench = bench();
        bench.set_feature_level(level);
        bench.write(CONFIG, &json!({"max_bytes": 65_536})).unwrap();
        let (creator, empty_bytes) = (token(&bench), bench.ledger.all_bytes().len());
        for round in 1..=12 {
            for _ in 0..40 {
                bench.wait_ms(1);
                bench.create_child(&creator, &json!({"type": "batch"}));
            }
            flush(&bench, &bench.core, "local", Flush::Now).unwrap();
            bench.ledger.take_entry_bytes();
            compact_after_days(&bench, 1);
            let written: usize = bench.ledger.take_entry_bytes().iter().sum();
            let report = bench.write(REPORT, &json!({"token": creator, "limit": 1000})).unwrap();
            let listed = report["credentials"].as_array().unwrap().len() - 1;
            if round <= 3 {
                assert_eq!((written > 6000, listed), (is_rewritten, 40 * round), "{written}");
            }
            let has_gap = rows(&report["window"]["gaps"], "reason") == ["size_limit"];
            assert!(has_gap == (listed < 40 * round) && (has_gap || round < 12), "{listed}");
            assert!(listed >= 40 && bench.ledger.all_bytes().len() < empty_bytes + 65_536);
        }
        compact_after_days(&bench, 91);
        assert!(bench.ledger.all_bytes().len() < empty_bytes + 4000);
    }
}

#[test]
fn a_new_token_needs_no_inbox_row_and_is_recorded_unless_it_was_refused() {
    let bench = bench();
    let creator = token(&bench);
    let create = || bench.post_as(&creator, "auth/token/create", &json!({"ttl": "1m"}));
    create().unwrap();
    bench.lose_next_reply();
    create().unwrap_err();
    bench.fail_next_commit(LedgerError::NotLeader);
    create().unwrap_err();
    let (mount, segments) = (conclave_kernel::mounts::HISTORY_ID, vec!["inbox".into()]);
    let inbox = Path { owner: Owner::Namespace, mount, segments, flat: false };
    assert_eq!(bench.transaction().count(&inbox, false).unwrap(), 0);
    assert_eq!(super::origins::sweep(&bench), 1, "only the creator has an origin left");
    let report = bench.write(REPORT, &json!({"token": creator})).unwrap();
    assert_eq!(rows(&report["credentials"], "status"), ["active", "ended", "ended"]);
}
