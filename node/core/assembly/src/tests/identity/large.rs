//! Groups and lists that exceed one log entry or one page.

use std::collections::BTreeSet;

use conclave_barrier::ledger::LedgerError;
use conclave_kernel::identity::{ENTITIES, EntityRecord};
use conclave_kernel::ids::make_id;
use conclave_kernel::testing::finish;
use conclave_kernel::transaction::update;
use conclave_kernel::{Error, ErrorCode, Operation};
use serde_json::{Value, json};

use super::{Town, entity, refused};
use crate::testing::code;

const GROUP: &str = "identity/group/name/staff";
const ENTRY_BYTES_MAX: usize = (1 << 20) + (256 << 10);

impl Town {
    /// Stores entities named `user-00000` and so on, and returns their IDs in that order.
    fn seed(&self, count: usize) -> Vec<String> {
        let ids: Vec<_> = (0..count).map(|_| make_id(&self.bench.ports)).collect();
        let numbered: Vec<_> = ids.iter().enumerate().collect();
        for batch in numbered.chunks(2000) {
            let write = update(&self.bench.barrier, |tx, _| {
                batch.iter().try_for_each(|&(number, id)| {
                    let (id, name) = (id.clone(), format!("user-{number:05}"));
                    ENTITIES.add(tx, &EntityRecord { id, name, ..EntityRecord::default() })
                })
            });
            finish(write).unwrap();
        }
        self.bench.ledger.take_entry_bytes();
        ids
    }

    fn set_members(&self, ids: &[String]) -> Result<Value, Error> {
        self.write(GROUP, &json!({ "member_entity_ids": ids }))
    }

    #[track_caller]
    fn assert_members(&self, ids: &[String]) {
        let members = self.read(GROUP)["member_entity_ids"].take();
        assert!(members == json!(ids.iter().collect::<BTreeSet<_>>()), "other members");
    }

    /// The number of log entries since the last call. Each must fit.
    fn entries(&self) -> usize {
        let entries = self.bench.ledger.take_entry_bytes();
        assert!(entries.iter().all(|bytes| *bytes < ENTRY_BYTES_MAX), "{entries:?}");
        entries.len()
    }

    /// Runs maintenance until it deletes nothing more, and returns the number of rows.
    fn swept(&self) -> usize {
        loop {
            let rows = self.bench.ledger.row_count();
            finish(self.bench.core.maintain()).unwrap();
            if self.bench.ledger.row_count() == rows {
                return rows;
            }
        }
    }

    /// Sends a request through another node just before the third commit from now.
    fn meanwhile(&self, operation: Operation, path: &str, body: &Value) {
        let request = self.bench.request(operation, path, body.to_string().as_bytes());
        let (rival, mut commits) = (self.bench.rival(), 0);
        *self.bench.ledger.before_commit.lock().unwrap() = Some(Box::new(move || {
            commits += 1;
            if commits == 3 {
                finish(rival.handle(&request)).unwrap();
            }
        }));
    }

    fn page(&self, path: &str, query: &[(&str, &str)]) -> (Vec<String>, bool) {
        let mut request = self.bench.request(Operation::List, path, b"");
        request.query = query.iter().map(|&(name, value)| (name.into(), value.into())).collect();
        let response = self.bench.send(&request).unwrap();
        let mut data: Value = serde_json::from_slice(&response.data.unwrap()).unwrap();
        let keys: Vec<String> = serde_json::from_value(data["keys"].take()).unwrap();
        assert_eq!(data["key_info"].as_object().unwrap().len(), keys.len());
        (keys, !response.warnings.is_empty())
    }
}

#[test]
fn a_large_group_is_created_updated_merged_and_deleted() {
    let town = Town::new();
    let policy = town.policy("reader", "x");
    let (anna, bob) = (town.log_in("anna", &json!({})), town.log_in("bob", &json!({})));
    let mut ids = town.seed(7000);
    ids[0] = entity(&anna);
    let created = town.make(GROUP, &json!({"member_entity_ids": ids, "policies": [policy]}));
    assert!(town.entries() < 50);
    assert_eq!(town.read(GROUP)["id"], created);
    town.assert_members(&ids);
    assert!(town.reads(&anna, "x") && !town.reads(&bob, "x"));

    town.bench.ledger.take_reads();
    town.log_in("anna", &json!({}));
    assert!(town.bench.ledger.take_reads() < 100, "a login reads no member list");

    town.entries();
    ids[0] = entity(&bob);
    town.set_members(&ids).unwrap();
    assert_eq!(town.entries(), 1, "a small change is made in place");
    assert!(!town.reads(&anna, "x") && town.reads(&bob, "x"));

    let merge = json!({"from_entity_ids": [entity(&bob)], "to_entity_id": ids[1]});
    town.write("identity/entity/merge", &merge).unwrap();
    town.assert_members(&ids[1..]);
    assert!(town.reads(&bob, "x"));
    town.delete(GROUP);
    assert_eq!(town.entries(), 2);
    assert!(!town.reads(&bob, "x"));
}

#[test]
fn a_replaced_roster_keeps_subgroups_and_leaves_no_rows() {
    let town = Town::new();
    let (policy, anna) = (town.policy("reader", "x"), town.log_in("anna", &json!({})));
    let inner = town.make("identity/group", &json!({"member_entity_ids": [entity(&anna)]}));
    let ids = town.seed(1500);
    let rows = town.swept();
    town.make(GROUP, &json!({"member_group_ids": [inner], "policies": [policy]}));
    town.set_members(&ids[..1000]).unwrap();
    assert!(town.entries() < 5, "1,000 changes fit into one entry");
    town.set_members(&ids[900..]).unwrap();
    town.swept();
    town.assert_members(&ids[900..]);
    assert!(town.reads(&anna, "x"));
    let groups = |id: &str| town.read(&format!("identity/entity/id/{id}"))["group_ids"].take();
    assert_eq!(groups(&ids[0]), json!([]));
    assert_eq!(groups(&ids[900]), json!([town.read(GROUP)["id"]]));
    town.delete(GROUP);
    assert_eq!(town.swept(), rows);
}

#[test]
fn a_large_change_that_fails_grants_nothing_and_is_swept() {
    let town = Town::new();
    let mut ids = town.seed(1200);
    town.set_members(&ids[..1]).unwrap();
    let (group, rows) = (town.read(GROUP), town.swept());
    let (ledger, mut commits) = (town.bench.ledger.clone(), 0);
    *town.bench.ledger.before_commit.lock().unwrap() = Some(Box::new(move || {
        commits += 1;
        ledger.faults.lock().unwrap().commit = (commits == 4).then_some(LedgerError::NotLeader);
    }));
    assert!(town.set_members(&ids[1..]).is_err());
    *town.bench.ledger.before_commit.lock().unwrap() = None;
    assert!(town.swept() > rows, "the request might still be running");
    assert_eq!(town.read(GROUP), group);
    let first_staged = ids[1..].iter().min().unwrap();
    assert_eq!(town.read(&format!("identity/entity/id/{first_staged}"))["group_ids"], json!([]));
    town.bench.wait(91_000);
    assert_eq!(town.swept(), rows);

    town.entries();
    ids.push("ffffffff-ffff-ffff-ffff-ffffffffffff".into());
    refused(town.set_members(&ids));
    let itself = json!({"member_entity_ids": ids[..1200], "member_group_ids": [group["id"]]});
    refused(town.write(GROUP, &itself));
    assert_eq!(town.entries(), 0, "invalid members are refused before anything is staged");
}

#[test]
fn changes_during_staging_take_effect_before_the_large_one() {
    let town = Town::new();
    let ids = town.seed(1200);
    let inner = town.make("identity/group", &json!({}));
    town.set_members(&ids[..1]).unwrap();
    town.meanwhile(Operation::Write, GROUP, &json!({"member_group_ids": [inner], "policies": "p"}));
    town.set_members(&ids).unwrap();
    town.assert_members(&ids);
    let group = town.read(GROUP);
    assert_eq!([&group["member_group_ids"], &group["policies"]], [&json!([inner]), &json!(["p"])]);

    town.meanwhile(Operation::Delete, GROUP, &json!({}));
    let recreated = town.set_members(&ids[1100..]).unwrap();
    assert_ne!(recreated["id"], group["id"]);
    town.swept();
    town.assert_members(&ids[1100..]);

    let staged = ids[..1100].iter().min().unwrap();
    town.meanwhile(Operation::Delete, &format!("identity/entity/id/{staged}"), &json!({}));
    refused(town.set_members(&ids));
    town.assert_members(&ids[1100..]);
}

#[test]
fn staging_waits_until_every_member_is_upgraded() {
    let town = Town::new();
    *town.bench.node.feature_level.lock().unwrap() = Some(2);
    let ids = town.seed(1001);
    assert!(town.set_members(&ids).unwrap_err().message.contains("upgraded"));
    town.set_members(&ids[..1000]).unwrap();
    town.set_members(&ids).unwrap();
    town.assert_members(&ids);
}

#[test]
fn only_group_routes_accept_a_large_body() {
    let town = Town::new();
    town.write("sys/namespaces/team", &json!({})).unwrap();
    let send = |path: &str, bytes: usize| {
        let body = format!("{{\"data\":{{}}{}}}", " ".repeat(bytes));
        town.bench.send(&town.bench.request(Operation::Write, path, body.as_bytes()))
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
    let town = Town::new();
    let mut ids = town.seed(20_001);
    ids.sort();
    let (names, has_more) = town.page("identity/entity/name", &[]);
    assert!(!has_more && names.into_iter().eq((0..20_001).map(|at| format!("user-{at:05}"))));
    let page = town.page("identity/entity/name", &[("after", "user-19997"), ("limit", "2")]);
    assert_eq!(page, (vec!["user-19998".into(), "user-19999".into()], true));

    assert!(town.page("identity/entity/id", &[]) == (ids.clone(), false));
    town.bench.ledger.take_reads();
    let page = town.page("identity/entity/id", &[("after", &ids[19_998]), ("limit", "2")]);
    assert_eq!(page, (ids[19_999..].to_vec(), false));
    assert!(town.bench.ledger.take_reads() < 20);
}
