//! The journal, the upload, the leader's job and the report, with a minimal engine.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use conclave_barrier::Path;
use conclave_core::reserve::Level;
use conclave_core::testing::{Bench, assert_invalid, parsed};
use conclave_kernel::testing::finish;
use conclave_kernel::{Error, Operation, rows, tokens, transaction};
use conclave_lost_writes::Report;
use conclave_mount::repair::{Finding, LostRow, Severity, Status};
use conclave_mount::{Context, Response, Router, delete, get, post};
use proptest::collection::vec;
use proptest::prelude::*;
use serde_json::{Value, json};

use super::finding;

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    #[test]
    fn each_lost_change_is_repaired_once_in_any_order_of_return(
        steps in vec(vec((any::<bool>(), 0..NOTES, any::<bool>()), 0..8), 3),
        order in Just(vec![0, 1, 2, 0, 1, 2]).prop_shuffle(),
        faults in vec((0..6_u8, 0..7_usize), 6),
    ) {
        let mut split = Split::new();
        let nodes = Vec::from_iter(steps.iter().map(|steps| split.diverge(steps)));
        for (node, (fault, at)) in order.into_iter().zip(faults) {
            split.disturb(&nodes[node], fault, at);
            split.west.repair_from(&nodes[node]);
            split.recreate_removed();
        }
        split.check();
    }
}

/// Two halves, and what the repair must make of them.
struct Split {
    east: Bench,
    west: Bench,
    /// A token for each note. East revokes it with the note, and west renews it.
    tokens: Vec<String>,
    /// West's notes.
    expected: BTreeMap<usize, String>,
    /// The notes of the fork that west has never lost.
    originals: BTreeSet<usize>,
    deleted_in_east: BTreeSet<usize>,
}

impl Split {
    fn new() -> Self {
        let east = cluster();
        let tokens = (0..NOTES).map(|_| east.create_token(&json!({"ttl": "9h"}))).collect();
        let originals = BTreeSet::from_iter(0..NOTES - 2);
        let expected =
            originals.iter().map(|&note| (note, put(&east, &path(note), "fork"))).collect();
        Self {
            west: east.fork(),
            east,
            tokens,
            expected,
            originals,
            deleted_in_east: BTreeSet::new(),
        }
    }

    /// Runs operations on both halves, and returns an old node that has those so far.
    fn diverge(&mut self, steps: &[(bool, usize, bool)]) -> Bench {
        for &(in_east, note, is_deletion) in steps {
            let token = json!({"token": self.tokens[note]});
            match (in_east, is_deletion) {
                (true, true) => {
                    self.east.delete(&path(note)).unwrap();
                    self.east.write("auth/token/revoke", &token).unwrap();
                    self.deleted_in_east.insert(note);
                }
                (true, false) => drop(put(&self.east, &path(note), "east")),
                (false, true) => {
                    self.west.delete(&path(note)).unwrap();
                    self.expected.remove(&note);
                    self.originals.remove(&note);
                }
                (false, false) => {
                    self.west.write("auth/token/renew", &token).unwrap();
                    self.expected.insert(note, put(&self.west, &path(note), "west"));
                }
            }
        }
        self.east.freeze()
    }

    fn disturb(&mut self, node: &Bench, fault: u8, at: usize) {
        let west = &mut self.west;
        match fault {
            0 => *west = west.fork(),
            1 => {
                drop(west.write("sys/rotate/names", &json!({})));
                west.maintain(3);
            }
            2 => west.maintain(3),
            3 => {
                west.upload_from(node, usize::MAX).unwrap();
                (0..at % 3).for_each(|_| drop(finish(west.core.repair_lost_writes())));
                west.lose_next_reply();
                drop(finish(west.core.repair_lost_writes()));
                west.ledger.faults.lock().unwrap().lose_reply = false;
                west.fail_over();
            }
            _ => {
                // The node with the longest log fails, and another takes its upload over.
                drop(west.upload_from(if fault == 4 { node } else { &self.east }, at));
                west.lost_writes();
                west.advance_clock_s(61);
            }
        }
    }

    fn recreate_removed(&mut self) {
        for (note, expected) in &mut self.expected {
            if text(&self.west, &path(*note)).is_none() {
                assert!(self.deleted_in_east.contains(note) && self.originals.remove(note));
                *expected = put(&self.west, &path(*note), "operator");
            }
        }
    }

    fn check(&self) {
        let report = self.west.repair_from(&self.east);
        assert_eq!(report["incomplete"], json!([]), "{report:#}");
        for (note, token) in self.tokens.iter().enumerate() {
            let path = &path(note);
            assert_eq!(self.west.is_valid_token(token), self.east.is_valid_token(token));
            assert_eq!(text(&self.west, path).as_ref(), self.expected.get(&note));
            match text(&self.east, path) {
                None => assert!(!self.originals.contains(&note), "{path} was not removed"),
                Some(text) if text.starts_with("fork") => {}
                Some(text) => assert_eq!(finding(&report, path)["consequence"], text),
            }
        }
    }
}

#[test]
fn the_report_is_paged_worst_first_and_alerts_until_acknowledged() {
    let east = cluster();
    put(&east, "m/notes/gone", "fork");
    let west = east.fork();
    east.delete("m/notes/gone").unwrap();
    // Together they exceed a log entry.
    (0..5).for_each(|note| drop(put(&east, &path(note), &"x".repeat(400_000))));
    put(&east, "m/notes/broken", "east");
    put(&east, "m/hidden/row", "east");
    let report = west.repair_from(&east);
    assert_eq!(report["findings"][0]["kind"], "failure");
    assert_eq!(finding(&report, "m/hidden/row")["kind"], "record");
    assert_invalid(west.write(ACKNOWLEDGE, &json!({})));

    put(&west, "m/notes/broken", "mended");
    west.advance_clock_s(30);
    assert_eq!(west.lost_writes()["complete"], true);
    let (mut statuses, mut next) = (Vec::new(), json!(""));
    while let Some(after) = next.as_str() {
        let request =
            west.query_request(Operation::Read, REPORT, &[("after", after), ("limit", "3")]);
        let page = parsed(west.send(&request).unwrap().data);
        statuses.extend(page["findings"].as_array().unwrap().iter().map(|it| it["status"].clone()));
        next = page["next"].clone();
    }
    assert_eq!(statuses, [vec!["needs_operator"; 7], vec!["repaired"]].concat());
    assert_invalid(west.send(&west.query_request(Operation::Read, REPORT, &[("after", "x")])));

    let flags = |it: Value| json!([it["acknowledged"], it["reports"][0]["may_delete_set_aside"]]);
    assert_eq!(flags(west.lost_writes()), json!([false, false]));
    west.write(ACKNOWLEDGE, &json!({})).unwrap();
    assert_eq!(flags(west.repair_from(&east)), json!([true, true]));
    west.delete(REPORT).unwrap();
    put(&east, "m/notes/later", "east");
    let report = west.repair_from(&east);
    assert_eq!(json!([report["total"], report["acknowledged"]]), json!([1, false]));
}

#[test]
fn a_sealed_namespace_is_repaired_when_it_opens() {
    let east = cluster();
    let seal = json!({"seal": r#"seal "shamir" { shares = 1 threshold = 1 }"#});
    let created = east.write("sys/namespaces/t", &seal).unwrap();
    east.write("t/sys/mounts/m", &json!({"type": "notes"})).unwrap();
    put(&east, "t/m/notes/a", "fork");
    let west = east.fork();
    east.delete("t/m/notes/a").unwrap();
    west.write("sys/namespaces/t/seal", &json!({})).unwrap();
    let wait = west.upload_from(&east, usize::MAX).unwrap().unwrap();
    assert!(west.lost_writes()["incomplete"].to_string().contains("is sealed"));
    assert!(!finish(wait.is_over(west.kernel())).unwrap());
    west.write("sys/namespaces/t/unseal", &json!({"key": created["key_shares"][0]})).unwrap();
    assert!(finish(wait.is_over(west.kernel())).unwrap());
    assert_eq!(west.repair_from(&east)["incomplete"], json!([]));
    assert_eq!(text(&west, "t/m/notes/a"), None);
}

#[test]
fn a_full_disk_does_not_delay_a_revocation() {
    let east = cluster();
    let token = east.create_token(&json!({}));
    let west = east.fork();
    put(&east, "m/notes/a", "east");
    east.write("auth/token/revoke", &json!({"token": token})).unwrap();
    *west.ledger.level.lock().unwrap() = Level::SecondHalf { reserve_bytes: 1 << 20 };
    assert!(west.upload_from(&east, usize::MAX).is_err());
    assert_eq!(west.lost_writes()["complete"], false);
    assert!(!west.is_valid_token(&token));
    *west.ledger.level.lock().unwrap() = Level::Free;
    assert_eq!(west.repair_from(&east)["complete"], true);
}

#[test]
fn replaced_secrets_are_not_kept_and_the_rest_is_erased() {
    let east = cluster();
    put(&east, "m/notes/a", "canary");
    east.write_policy("p", "# canary");
    let west = east.fork();
    put(&west, "m/notes/a", "west");
    let has_canary = || stored(&west, "fork-journal").concat().contains("canary");
    assert!(!has_canary());
    west.write_policy("p", "# west");
    assert!(has_canary(), "the base of a merge");
    west.delete("sys/policies/acl/p").unwrap();
    assert!(!has_canary());

    put(&east, "m/notes/b", "east");
    west.repair_from(&east);
    assert!(!stored(&west, "repair-values").is_empty());
    west.maintain(1);
    assert!(stored(&west, "repair-values").is_empty());
    west.advance_clock_s(90 * 86_400);
    put(&west, "m/notes/a", "west");
    west.maintain(3);
    assert!(stored(&west, "fork-journal").is_empty() && stored(&west, "repair-rows").is_empty());
    assert!(west.repair_from(&east)["incomplete"].to_string().contains("90 days"));
}

#[test]
fn the_journal_keeps_the_settings_of_a_secret_or_key_without_its_value() {
    let east = Bench::new().with_engine(Arc::new(conclave_transit::engine()));
    let send = |bench: &Bench, path, body: Value| bench.write(path, &body).unwrap();
    send(&east, "sys/mounts/transit", json!({"type": "transit"}));
    send(&east, "transit/keys/k", json!({"type": "hmac", "key_size": 512}));
    send(&east, "secret/data/a", json!({"data": {"v": "canary"}}));
    send(&east, "secret/metadata/a", json!({"custom_metadata": {"owner": "ada"}}));
    let west = east.fork();
    send(&west, "transit/keys/k/rotate", json!({}));
    send(&west, "secret/data/a", json!({"data": {"v": "west"}}));
    let journal = stored(&west, "fork-journal").concat();
    assert!(journal.contains("hmac") && journal.contains("ada") && !journal.contains("canary"));
    assert!(journal.len() < 512, "it has room for the key");
    west.delete("secret/metadata/a").unwrap();
    assert!(!stored(&west, "fork-journal").concat().contains("ada"));
}

#[test]
fn a_late_node_does_not_bring_back_a_deleted_key() {
    for days in [0, 90] {
        let east = Bench::new().with_engine(Arc::new(conclave_transit::engine()));
        east.write("sys/mounts/t", &json!({"type": "transit"})).unwrap();
        east.write("t/keys/shared", &json!({})).unwrap();
        let west = east.fork();
        east.write("t/keys/adopted", &json!({})).unwrap();
        west.repair_from(&east);
        west.advance_clock_s(days * 86_400);
        for key in ["t/keys/shared", "t/keys/adopted"] {
            west.write(&format!("{key}/config"), &json!({"deletion_allowed": true})).unwrap();
            west.delete(key).unwrap();
            west.maintain(4);
            east.write(&format!("{key}/rotate"), &json!({})).unwrap();
            assert_eq!(west.repair_from(&east)["complete"], days == 0);
            assert!(west.read(key).is_err(), "{key} after {days} days");
        }
    }
}

#[test]
fn a_report_of_an_earlier_version_is_incomplete() {
    let west = cluster().fork();
    west.set_feature_level(5);
    west.delete("sys/mounts/m").unwrap();
    finish(Report::new("old", 2, 3).store(west.kernel(), 1)).unwrap();
    assert!(stored(&west, "fork-journal").is_empty());
    west.set_feature_level(6);
    let flags =
        |it: Value| json!([it["reports"][0]["entries"], it["complete"], it["acknowledged"]]);
    assert_eq!(flags(west.lost_writes()), json!([3, false, false]));
    west.write(ACKNOWLEDGE, &json!({"force": true})).unwrap();
    assert_eq!(flags(west.lost_writes()), json!([3, false, true]));
}

#[test]
fn a_write_that_fills_its_log_entry_does_not_hide_a_removal() {
    let east = cluster();
    east.write("sys/namespaces/t", &json!({})).unwrap();
    east.write("t/sys/mounts/m", &json!({"type": "notes"})).unwrap();
    let (token, notes) = (east.create_token(&json!({})), ["t/m/notes/a", "t/m/notes/recreated"]);
    _ = notes.map(|note| put(&east, note, "fork"));
    let west = east.fork();

    let (kernel, mut tx) = (west.kernel(), west.transaction());
    let (hash, record) = tokens::find(&kernel.barrier, &mut tx, &token).unwrap().unwrap();
    tokens::put(&mut tx, &hash, &record).unwrap();
    let namespace = kernel.namespaces.at(&mut tx).unwrap().get("t/").unwrap().id().unwrap();
    kernel.enter(&mut tx, namespace).unwrap();
    let mut row = rows::of_mount(kernel.mounts.at(&mut tx).unwrap().get("m/").unwrap().id());
    for name in ["a", "recreated", "large", "larger"] {
        row.segments = vec!["notes".to_owned(), name.to_owned()];
        let bytes = if name.starts_with("large") { tx.spare_bytes().min(1 << 20) } else { 1 };
        rows::write(&mut tx, &row, &"x".repeat(bytes)).unwrap();
    }
    assert_eq!(tx.spare_bytes(), 0);
    finish(tx.commit(None)).unwrap();
    west.delete(notes[1]).unwrap();
    let recreated = put(&west, notes[1], "west");

    east.write("auth/token/revoke", &json!({"token": token})).unwrap();
    _ = notes.map(|note| east.delete(note).unwrap());
    assert_eq!(west.repair_from(&east)["incomplete"], json!([]));
    assert!(!west.is_valid_token(&token));
    assert_eq!(notes.map(|note| text(&west, note)), [None, Some(recreated)]);
}

#[test]
fn a_damaged_journal_makes_the_report_incomplete_and_spares_other_revocations() {
    let east = cluster();
    let tokens = [(); 9].map(|()| json!({"token": east.create_token(&json!({"ttl": "9h"}))}));
    let west = east.fork();
    for token in &tokens[..5] {
        west.write("auth/token/renew", token).unwrap();
    }
    let (mut tx, records) = (west.transaction(), rows_below(&west, "fork-journal"));
    records.iter().for_each(|row| tx.put(row, vec![0xff].into()).unwrap());
    finish(tx.commit(None)).unwrap();
    // The first write after another promotion reads the token's record.
    let west = west.fork();
    west.write("auth/token/renew", &tokens[0]).unwrap();

    for token in &tokens {
        east.write("auth/token/revoke", token).unwrap();
    }
    let reasons = west.repair_from(&east)["incomplete"].to_string();
    assert!(reasons.contains("is assumed") && reasons.contains("was not compared"), "{reasons}");
    for token in [&tokens[0]].into_iter().chain(&tokens[5..]) {
        assert!(!west.is_valid_token(token["token"].as_str().unwrap()));
    }
}

fn cluster() -> Bench {
    let routes = [
        post("*row", "Write.", write),
        get("notes/:name", "Read.", read),
        delete("*row", "Delete.", remove),
    ];
    let engine = Router::secrets("notes").serving(routes).repairs("notes/:name", repair);
    let bench = Bench::new().with_engine(Arc::new(engine));
    bench.write("sys/mounts/m", &json!({"type": "notes"})).unwrap();
    bench
}

#[derive(serde::Deserialize, schemars::JsonSchema)]
struct Note {
    text: String,
}

async fn write(mut cx: Context<'_>, note: Note) -> Result<(), Error> {
    cx.store(&cx.request.path, &note.text)
}

async fn read(mut cx: Context<'_>) -> Result<Response, Error> {
    Response::json(&json!({"text": cx.load::<String>(&cx.request.path)?}))
}

async fn remove(mut cx: Context<'_>) -> Result<(), Error> {
    cx.delete(&cx.request.path)
}

/// Applies a removal, and quotes a lost write.
fn repair(cx: &mut Context<'_>, lost: &mut LostRow<'_>) -> Result<(), Error> {
    let name = cx.param("name");
    if name == "broken" && !cx.storage().contains(lost.path)? {
        return Err(Error::invalid("the note is broken"));
    }
    let is_listed = lost.old.list("notes", None, 100)?.names.iter().any(|listed| listed == name);
    assert_eq!(is_listed, lost.value.is_some());
    lost.ignore();
    if lost.is_removal() {
        cx.delete(lost.path)?;
        lost.report(Finding::new(Severity::Critical, Status::Repaired, "note", lost.path, ""));
    } else if let Some(mut text) = lost.decode::<String>()? {
        let seen = format!("seen/{}", lost.revision);
        assert!(!cx.storage().contains(&seen)?, "a write is delivered twice");
        cx.store(&seen, &())?;
        text.truncate(20);
        lost.report(Finding::new(
            Severity::Warning,
            Status::NeedsOperator,
            "note",
            lost.path,
            text,
        ));
    }
    Ok(())
}

fn path(note: usize) -> String {
    format!("m/notes/{note}")
}

/// Writes a text that is unique, and returns it.
fn put(bench: &Bench, path: &str, prefix: &str) -> String {
    let text = format!("{prefix} {}", bench.ledger.revision());
    bench.write(path, &json!({"text": text})).unwrap();
    text
}

fn text(bench: &Bench, path: &str) -> Option<String> {
    bench.read(path).unwrap()["text"].as_str().map(str::to_owned)
}

/// The decrypted rows below a directory of the core.
fn stored(bench: &Bench, name: &str) -> Vec<String> {
    let mut tx = bench.transaction();
    let read = |row| String::from_utf8_lossy(&tx.get(&row).unwrap().unwrap().value).into();
    rows_below(bench, name).into_iter().map(read).collect()
}

fn rows_below(bench: &Bench, name: &str) -> Vec<Path> {
    let (mut directory, mut found) = (rows::mounts(), Vec::new());
    directory.segments = vec![name.to_owned()];
    transaction::collect_rows(&mut bench.transaction(), &directory, &mut found).unwrap();
    found
}

const NOTES: usize = 6;
const REPORT: &str = "sys/storage/raft/region/lost-writes";
const ACKNOWLEDGE: &str = "sys/storage/raft/region/lost-writes/acknowledge";
