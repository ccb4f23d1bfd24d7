//! AppRole in a whole core: single-use secret IDs, token metadata and cleanup.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use conclave_auth::AppRole;
use conclave_kernel::testing::finish;
use conclave_kernel::{Error, ErrorCode, Operation, Token};
use serde_json::{Value, json};

use super::tokens::text;
use crate::core::Core;
use crate::testing::{Bench, code};

struct Machines {
    bench: Bench,
    core: Arc<Core>,
}

impl Machines {
    fn new() -> Self {
        let bench = Bench::new();
        let core = bench.core_with(Arc::new(AppRole::new()));
        let machines = Self { bench, core };
        machines.write("sys/auth/approle", &json!({"type": "approle"})).unwrap();
        machines.write("auth/approle/role/web", &json!({"role_id": "web-id"})).unwrap();
        // The first sweep indexes the role names in a permanent row.
        finish(machines.core.maintain()).unwrap();
        machines
    }

    fn call_as(
        &self,
        token: Option<&str>,
        operation: Operation,
        path: &str,
        body: &Value,
    ) -> Result<Value, Error> {
        let mut request = self.bench.request(operation, path, body.to_string().as_bytes());
        request.token = token.map(|token| Token::new(token.to_owned()));
        let answer = finish(self.core.handle(&request))?;
        let json = answer.auth.or(answer.data);
        Ok(json.map_or(Value::Null, |json| serde_json::from_slice(&json).unwrap()))
    }

    fn write(&self, path: &str, body: &Value) -> Result<Value, Error> {
        self.call_as(Some(&self.bench.root_token), Operation::Write, path, body)
    }

    fn make(&self, terms: &Value) -> Value {
        self.write("auth/approle/role/web/secret-id", terms).unwrap()["secret_id"].clone()
    }

    fn log_in(&self, secret_id: &Value) -> Result<Value, Error> {
        let body = json!({"role_id": "web-id", "secret_id": secret_id});
        self.call_as(None, Operation::Write, "auth/approle/login", &body)
    }
}

#[test]
fn two_nodes_that_race_for_a_single_use_secret_id_issue_one_token() {
    let machines = Machines::new();
    let once = machines.make(&json!({"num_uses": 1}));
    let rival = machines.bench.core_with(Arc::new(AppRole::new()));
    let body = json!({"role_id": "web-id", "secret_id": once}).to_string();
    let mut first = machines.bench.request(Operation::Write, "auth/approle/login", body.as_bytes());
    first.token = None;
    let mut first = Some(first);
    *machines.bench.ledger.before_commit.lock().unwrap() = Some(Box::new(move || {
        if let Some(first) = first.take() {
            assert!(finish(rival.handle(&first)).unwrap().auth.is_some());
        }
    }));
    let late = machines.log_in(&once).unwrap_err();
    assert_eq!(late.message, "invalid role or secret ID");
}

/// Concurrent logins to one role that report different metadata all commit at the first attempt.
/// The last one's metadata is kept.
#[test]
fn logins_with_different_metadata_do_not_conflict() {
    let machines = Machines::new();
    let [mine, theirs, others] =
        ["a", "b", "c"].map(|zone| machines.make(&json!({"metadata": {"zone": zone}})));
    let entity = machines.log_in(&others).unwrap()["entity_id"].as_str().unwrap().to_owned();
    let log_in = |secret_id: &Value| {
        let body = json!({"role_id": "web-id", "secret_id": secret_id}).to_string();
        let bench = &machines.bench;
        let mut request = bench.request(Operation::Write, "auth/approle/login", body.as_bytes());
        request.token = None;
        request
    };
    let (rivals, mut turn) = ([&theirs, &others].map(log_in), 0);
    let rival = machines.bench.core_with(Arc::new(AppRole::new()));
    *machines.bench.ledger.before_commit.lock().unwrap() = Some(Box::new(move || {
        finish(rival.handle(&rivals[turn % 2])).unwrap();
        turn += 1;
    }));
    let attempts = || machines.bench.ledger.commits.load(Ordering::Relaxed);
    let before = attempts();
    machines.log_in(&mine).unwrap();
    *machines.bench.ledger.before_commit.lock().unwrap() = None;
    assert_eq!(attempts(), before + 2, "one commit for each login");
    let known = machines.bench.read(&format!("identity/entity/id/{entity}")).unwrap();
    assert_eq!(known["aliases"][0]["metadata"], json!({"role_name": "web", "zone": "a"}));
}

/// The secret ID may have been used after the backup was taken.
#[test]
fn a_restore_invalidates_secret_ids_with_a_use_limit() {
    let machines = Machines::new();
    let plain = machines.make(&json!({}));
    let before = machines.bench.ledger.row_count();
    let twice = machines.make(&json!({"num_uses": 2}));
    machines.bench.ledger.restore();
    let refused = machines.log_in(&twice).unwrap_err();
    assert_eq!(refused.message, "invalid role or secret ID");
    for _ in 0..4 {
        finish(machines.core.maintain()).unwrap();
    }
    // The new epoch has its own data key, and one row counts that key's encryptions.
    assert_eq!(machines.bench.ledger.row_count(), before + 1, "the secret ID is swept");
    assert!(machines.log_in(&plain).is_ok());
    assert!(machines.log_in(&machines.make(&json!({"num_uses": 1}))).is_ok());
}

#[test]
fn a_token_records_its_mount_and_role() {
    let machines = Machines::new();
    let secret_id = machines.make(&json!({"metadata": {"zone": "a"}}));
    let token = text(&machines.log_in(&secret_id).unwrap());
    let own = "auth/token/lookup-self";
    let shown = machines.call_as(Some(&token), Operation::Read, own, &Value::Null).unwrap();
    assert_eq!(shown["display_name"], "approle");
    assert_eq!(shown["meta"], json!({"role_name": "web", "zone": "a"}));
    assert_eq!(shown["path"], "auth/approle/login");
    machines.write("auth/approle/role/web/policies", &json!({"policies": "root"})).unwrap();
    assert_eq!(
        code(machines.log_in(&secret_id)),
        ErrorCode::InvalidRequest,
        "no role may grant root"
    );
}

#[test]
fn the_leader_sweeps_expired_secret_ids() {
    let machines = Machines::new();
    let before = machines.bench.ledger.row_count();
    for _ in 0..300 {
        machines.make(&json!({"ttl": "10m"}));
    }
    machines.bench.pass(2 * 3600);
    // The sweep uses the time of the last log entry, so commit one.
    machines.write("auth/approle/role/web", &json!({"token_ttl": 60})).unwrap();
    for _ in 0..4 {
        finish(machines.core.maintain()).unwrap();
    }
    assert_eq!(machines.bench.ledger.row_count(), before);
}

#[test]
fn secret_id_metadata_cannot_change_the_role_of_a_token() {
    let machines = Machines::new();
    machines.write("auth/approle/role/other", &json!({})).unwrap();
    let secret_id = machines.make(&json!({"metadata": r#"{"role_name":"other"}"#}));
    let token = text(&machines.log_in(&secret_id).unwrap());
    let renew =
        || machines.call_as(Some(&token), Operation::Write, "auth/token/renew-self", &json!({}));
    assert!(renew().is_ok());
    let root = Some(machines.bench.root_token.as_str());
    machines.call_as(root, Operation::Delete, "auth/approle/role/web", &json!({})).unwrap();
    assert_eq!(code(renew()), ErrorCode::InvalidRequest);
}

#[test]
fn configuring_lockout_warns_that_approle_has_none() {
    let machines = Machines::new();
    let warnings = |path: &str, body: Value| {
        let request = machines.bench.request(Operation::Write, path, body.to_string().as_bytes());
        finish(machines.core.handle(&request)).unwrap().warnings
    };
    let config = json!({"user_lockout_config": {"lockout_threshold": 3}});
    assert!(warnings("sys/auth/approle/tune", config.clone())[0].contains("has no lockout"));
    assert_eq!(warnings("sys/auth/other", json!({"type": "approle", "config": config})).len(), 1);
    let off = json!({"user_lockout_config": {"lockout_disable": true}});
    assert!(warnings("sys/auth/approle/tune", off).is_empty());
}
