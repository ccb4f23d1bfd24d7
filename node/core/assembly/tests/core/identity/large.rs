//! Groups and lists that exceed one log entry or one page.

use std::collections::BTreeSet;

use conclave_barrier::ledger::LedgerError;
use conclave_core::testing::{Bench, LoginBench, assert_invalid, code, entity_id, parsed};
use conclave_kernel::identity::{ENTITIES, EntityRecord};
use conclave_kernel::ids::make_id;
use conclave_kernel::testing::finish;
use conclave_kernel::transaction::update;
use conclave_kernel::{Error, ErrorCode, Operation};
use serde_json::{Value, json};

const GROUP: &str = "identity/group/name/staff";
const ENTRY_BYTES_MAX: usize = (1 << 20) + (256 << 10);

/// Stores entities named `user-00000` and so on, and returns their IDs in that order.
fn seed(bench: &Bench, count: usize) -> Vec<String> {
    let ids: Vec<_> = (0..count).map(|_| make_id(&bench.ports)).collect();
    let numbered: Vec<_> = ids.iter().enumerate().collect();
    for batch in numbered.chunks(2000) {
        let write = update(&bench.barrier, |tx, _| {
            batch.iter().try_for_each(|&(number, id)| {
                let (id, name) = (id.clone(), format!("user-{number:05}"));
                ENTITIES.add(tx, &EntityRecord { id, name, ..EntityRecord::default() })
            })
        });
        finish(write).unwrap();
    }
    bench.ledger.take_entry_bytes();
    ids
}

fn set_members(bench: &Bench, ids: &[String]) -> Result<Value, Error> {
    bench.write(GROUP, &json!({ "member_entity_ids": ids }))
}

#[track_caller]
fn assert_members(bench: &Bench, ids: &[String]) {
    let members = bench.read(GROUP).unwrap()["member_entity_ids"].take();
    assert!(members == json!(ids.iter().collect::<BTreeSet<_>>()), "other members");
}

/// The number of log entries since the last call. Each must fit.
fn count_entries(bench: &Bench) -> usize {
    let entries = bench.ledger.take_entry_bytes();
    assert!(entries.iter().all(|bytes| *bytes < ENTRY_BYTES_MAX), "{entries:?}");
    entries.len()
}

/// Runs maintenance until it deletes nothing more, and returns the number of rows.
fn rows_after_sweep(bench: &Bench) -> usize {
    loop {
        let rows = bench.ledger.row_count();
        bench.maintain(1);
        if bench.ledger.row_count() == rows {
            return rows;
        }
    }
}

/// Sends a request through another node just before the third commit from now.
fn race_third_commit(bench: &Bench, operation: Operation, path: &str, body: &Value) {
    let request = bench.json_request(operation, path, body);
    let (peer, mut commits) = (bench.peer(), 0);
    bench.before_commit(move || {
        commits += 1;
        if commits == 3 {
            finish(peer.execute(&request)).unwrap();
        }
    });
}

fn list_page(bench: &Bench, path: &str, query: &[(&str, &str)]) -> (Vec<String>, bool) {
    let response = bench.send(&bench.query_request(Operation::List, path, query)).unwrap();
    let mut data = parsed(response.data);
    let keys: Vec<String> = serde_json::from_value(data["keys"].take()).unwrap();
    assert_eq!(data["key_info"].as_object().unwrap().len(), keys.len());
    (keys, !response.warnings.is_empty())
}

#[test]
fn a_large_group_is_created_updated_merged_and_deleted() {
    let bench = LoginBench::new();
    let policy = bench.reader_policy("reader", "x");
    let (anna, bob) = (bench.log_in("anna", &json!({})), bench.log_in("bob", &json!({})));
    let mut ids = seed(&bench, 7000);
    ids[0] = entity_id(&anna);
    let created = bench.create(GROUP, &json!({"member_entity_ids": ids, "policies": [policy]}));
    assert!(count_entries(&bench) < 50);
    assert_eq!(bench.read(GROUP).unwrap()["id"], created);
    assert_members(&bench, &ids);
    assert!(bench.can_read(&anna, "x") && !bench.can_read(&bob, "x"));

    bench.ledger.take_reads();
    bench.log_in("anna", &json!({}));
    assert!(bench.ledger.take_reads() < 100, "a login reads no member list");

    count_entries(&bench);
    ids[0] = entity_id(&bob);
    set_members(&bench, &ids).unwrap();
    assert_eq!(count_entries(&bench), 1, "a small change is made in place");
    assert!(!bench.can_read(&anna, "x") && bench.can_read(&bob, "x"));

    let merge = json!({"from_entity_ids": [entity_id(&bob)], "to_entity_id": ids[1]});
    bench.write("identity/entity/merge", &merge).unwrap();
    assert_members(&bench, &ids[1..]);
    assert!(bench.can_read(&bob, "x"));
    bench.delete(GROUP).unwrap();
    assert_eq!(count_entries(&bench), 2);
    assert!(!bench.can_read(&bob, "x"));
}

#[test]
fn a_replaced_roster_keeps_subgroups_and_leaves_no_rows() {
    let bench = LoginBench::new();
    let (policy, anna) = (bench.reader_policy("reader", "x"), bench.log_in("anna", &json!({})));
    let inner = bench.create("identity/group", &json!({"member_entity_ids": [entity_id(&anna)]}));
    let ids = seed(&bench, 1500);
    let rows = rows_after_sweep(&bench);
    bench.create(GROUP, &json!({"member_group_ids": [inner], "policies": [policy]}));
    set_members(&bench, &ids[..1000]).unwrap();
    assert!(count_entries(&bench) < 5, "1,000 changes fit into one entry");
    set_members(&bench, &ids[900..]).unwrap();
    rows_after_sweep(&bench);
    assert_members(&bench, &ids[900..]);
    assert!(bench.can_read(&anna, "x"));
    let groups =
        |id: &str| bench.read(&format!("identity/entity/id/{id}")).unwrap()["group_ids"].take();
    assert_eq!(groups(&ids[0]), json!([]));
    assert_eq!(groups(&ids[900]), json!([bench.read(GROUP).unwrap()["id"]]));
    bench.delete(GROUP).unwrap();
    // The record of the deletion stays for two hours.
    bench.advance_clock_s(7201);
    assert_eq!(rows_after_sweep(&bench), rows);
}

#[test]
fn a_large_change_that_fails_grants_nothing_and_is_swept() {
    let bench = LoginBench::new();
    let mut ids = seed(&bench, 1200);
    set_members(&bench, &ids[..1]).unwrap();
    let (group, rows) = (bench.read(GROUP).unwrap(), rows_after_sweep(&bench));
    let (ledger, mut commits) = (bench.ledger.clone(), 0);
    bench.before_commit(move || {
        commits += 1;
        ledger.faults.lock().unwrap().commit = (commits == 4).then_some(LedgerError::NotLeader);
    });
    assert!(set_members(&bench, &ids[1..]).is_err());
    bench.clear_before_commit();
    assert!(rows_after_sweep(&bench) > rows, "the request might still be running");
    assert_eq!(bench.read(GROUP).unwrap(), group);
    let first_staged = ids[1..].iter().min().unwrap();
    assert_eq!(
        bench.read(&format!("identity/entity/id/{first_staged}")).unwrap()["group_ids"],
        json!([])
    );
    bench.wait_ms(91_000);
    assert_eq!(rows_after_sweep(&bench), rows);

    count_entries(&bench);
    ids.push("ffffffff-ffff-ffff-ffff-ffffffffffff".into());
    assert_invalid(set_members(&bench, &ids));
    let itself = json!({"member_entity_ids": ids[..1200], "member_group_ids": [group["id"]]});
    assert_invalid(bench.write(GROUP, &itself));
    assert_eq!(count_entries(&bench), 0, "invalid members are refused before anything is staged");
}

#[test]
fn changes_during_staging_take_effect_before_the_large_one() {
    let bench = LoginBench::new();
    let ids = seed(&bench, 1200);
    let inner = bench.create("identity/group", &json!({}));
    set_members(&bench, &ids[..1]).unwrap();
    race_third_commit(
        &bench,
        Operation::Write,
        GROUP,
        &json!({"member_group_ids": [inner], "policies": "p"}),
    );
    set_members(&bench, &ids).unwrap();
    assert_members(&bench, &ids);
    let group = bench.read(GROUP).unwrap();
    assert_eq!([&group["member_group_ids"], &group["policies"]], [&json!([inner]), &json!(["p"])]);

    race_third_commit(&bench, Operation::Delete, GROUP, &json!({}));
    let recreated = set_members(&bench, &ids[1100..]).unwrap();
    assert_ne!(recreated["id"], group["id"]);
    rows_after_sweep(&bench);
    assert_members(&bench, &ids[1100..]);

    let staged = ids[..1100].iter().min().unwrap();
    race_third_commit(
        &bench,
        Operation::Delete,
        &format!("identity/entity/id/{staged}"),
        &json!({}),
    );
    assert_invalid(set_members(&bench, &ids));
    assert_members(&bench, &ids[1100..]);
}

#[test]
fn staging_waits_until_every_member_is_upgraded() {
    let bench = LoginBench::new();
    bench.set_feature_level(2);
    let ids = seed(&bench, 1001);
    assert!(set_members(&bench, &ids).unwrap_err().message.contains("upgraded"));
    set_members(&bench, &ids[..1000]).unwrap();
    set_members(&bench, &ids).unwrap();
    assert_members(&bench, &ids);
}

#[test]
fn only_group_routes_accept_a_large_body() {
    let bench = LoginBench::new();
    bench.write("sys/namespaces/team", &json!({})).unwrap();
    let send = |path: &str, bytes: usize| {
        let body = format!("{{\"data\":{{}}{}}}", " ".repeat(bytes));
        bench.send(&bench.request(Operation::Write, path, body.as_bytes()))
    };
    for path in ["identity/group", "team/identity/group/name/staff"] {
        send(path, 4_000_000).unwrap();
        assert_eq!(code(send(path, 5 << 20)), ErrorCode::TooLarge);
    }
    for path in ["identity/entity", "secret/data/identity/group"] {
        assert_eq!(code(send(path, 2 << 20)), ErrorCode::TooLarge);
    }
}

#[test]
fn over_20_000_entities_are_listed_with_and_without_a_limit() {
    let bench = LoginBench::new();
    let mut ids = seed(&bench, 20_001);
    ids.sort();
    let (names, has_more) = list_page(&bench, "identity/entity/name", &[]);
    assert!(!has_more && names.into_iter().eq((0..20_001).map(|index| format!("user-{index:05}"))));
    let page =
        list_page(&bench, "identity/entity/name", &[("after", "user-19997"), ("limit", "2")]);
    assert_eq!(page, (vec!["user-19998".into(), "user-19999".into()], true));

    assert!(list_page(&bench, "identity/entity/id", &[]) == (ids.clone(), false));
    bench.ledger.take_reads();
    let page = list_page(&bench, "identity/entity/id", &[("after", &ids[19_998]), ("limit", "2")]);
    assert_eq!(page, (ids[19_999..].to_vec(), false));
    assert!(bench.ledger.take_reads() < 20);
}
