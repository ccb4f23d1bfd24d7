//! A retry gets its stored response only while its caller is authorized.

use conclave_core::testing::{
    CONTROL_GROUP, LoginBench, assert_invalid, client_token, code, parsed,
};
use conclave_kernel::request::{Idempotency, IdempotencyKey};
use conclave_kernel::{Error, ErrorCode, Operation, Response, Token};
use serde_json::{Value, json};

/// A user whose policy the test changes.
struct User {
    bench: LoginBench,
    auth: Value,
}

impl User {
    fn new() -> Self {
        let bench = LoginBench::new();
        bench.write("secret/data/a", &json!({"data": {"password": "p"}})).unwrap();
        let auth = bench.log_in("u", &json!({"policies": "p"}));
        Self { bench, auth }
    }

    /// Each rule is a path, its capabilities and its other keys.
    fn grant(&self, rules: &[(&str, &[&str], &str)]) {
        let rule = |(path, capabilities, rest): &(&str, &[&str], &str)| {
            format!("path {path:?} {{ capabilities = {capabilities:?}\n{rest} }}\n")
        };
        self.bench.write_policy("p", &rules.iter().map(rule).collect::<Vec<_>>().concat());
    }

    fn post(&self, path: &str, body: &Value) -> Result<Response, Error> {
        let mut request = self.bench.json_request(Operation::Write, path, body);
        request.token = Some(Token::new(client_token(&self.auth)));
        request.idempotency = Some(Idempotency::Keyed(IdempotencyKey::new("key").unwrap()));
        self.bench.send(&request)
    }
}

#[test]
fn every_operation_of_a_replayed_transaction_is_authorized() {
    // A second run stops at this write: it then needs `update`, or its `cas` is outdated.
    for capabilities in [&["create"][..], &["create", "update"]] {
        let user = User::new();
        let body = json!({"operations": [
            {"op": "write", "path": "secret/new", "data": {}, "cas": 0},
            {"op": "read", "path": "secret/a"},
        ]});
        let grant = |read: &[&str], rest: &str| {
            let write = ("secret/data/new", capabilities, "");
            user.grant(&[("sys/txn", &["update"], ""), write, ("secret/data/a", read, rest)]);
        };
        grant(&["read"], "");
        let first = user.post("sys/txn", &body).unwrap().data.unwrap();
        for (read, rest) in [(["list"], ""), (["deny"], ""), (["read"], CONTROL_GROUP)] {
            grant(&read, rest);
            assert_eq!(code(user.post("sys/txn", &body)), ErrorCode::PermissionDenied, "{read:?}");
        }
        grant(&["read"], "");
        assert_eq!(user.post("sys/txn", &body).unwrap().data.unwrap(), first);
    }
}

#[test]
fn a_replay_does_not_bypass_a_new_approval() {
    let (user, body) = (User::new(), json!({"data": {}}));
    user.grant(&[("secret/data/a", &["update"], "")]);
    user.post("secret/data/a", &body).unwrap();
    user.grant(&[("secret/data/a", &["update"], CONTROL_GROUP)]);
    assert_eq!(code(user.post("secret/data/a", &body)), ErrorCode::PermissionDenied);

    let user = User::new();
    user.grant(&[("secret/data/a", &["update"], CONTROL_GROUP)]);
    let held = user.post("secret/data/a", &body).unwrap().wrap_info.unwrap();
    assert_eq!(user.post("secret/data/a", &body).unwrap().wrap_info.unwrap(), held);
}

#[test]
fn a_replay_repeats_the_checks_of_its_handler() {
    let (user, body) = (User::new(), json!({"policies": "other"}));
    user.grant(&[("auth/token/create", &["update", "sudo"], "")]);
    let first = user.post("auth/token/create", &body).unwrap().auth.unwrap();
    assert_eq!(user.post("auth/token/create", &body).unwrap().auth.unwrap(), first);
    user.grant(&[("auth/token/create", &["update"], "")]);
    assert_invalid(user.post("auth/token/create", &body));

    let (user, body) = (User::new(), json!({"to": "b"}));
    let all = ("secret/*", &["create", "read", "update", "delete"][..], "");
    user.grant(&[all]);
    let first = user.post("secret/copy/a", &body).unwrap().data;
    assert_eq!(user.post("secret/copy/a", &body).unwrap().data, first);
    user.grant(&[all, ("secret/data/a", &["deny"], "")]);
    assert_eq!(code(user.post("secret/copy/a", &body)), ErrorCode::PermissionDenied);
}

#[test]
fn a_replay_returns_and_counts_a_value_only_while_it_is_stored() {
    let user = User::new();
    user.bench.core.history().start();
    user.grant(&[("*", &["read", "update"], "")]);
    // A second run stops at the check, before it reads.
    let body = json!({"operations": [
        {"op": "check", "path": "secret/a", "cas": 1},
        {"op": "read", "path": "secret/a"},
        {"op": "write", "path": "secret/a", "data": {}},
    ]});
    let first = user.post("sys/txn", &body).unwrap().data;
    assert_eq!(user.post("sys/txn", &body).unwrap().data, first);
    let query =
        user.bench.query_request(Operation::Read, "sys/access/history", &[("path", "secret/a")]);
    let history = parsed(user.bench.send(&query).unwrap().data);
    let reads = history["entries"].as_array().unwrap().iter().filter(|it| it["action"] == "read");
    assert_eq!(reads.map(|it| it["count"].as_u64().unwrap()).sum::<u64>(), 2);
    user.bench.write("secret/destroy/a", &json!({"versions": [1]})).unwrap();
    assert_eq!(code(user.post("sys/txn", &body)), ErrorCode::Conflict);
}

#[test]
fn a_transaction_that_only_read_a_destroyed_value_runs_again() {
    let (user, body) = (User::new(), json!({"operations": [{"op": "read", "path": "secret/a"}]}));
    user.grant(&[("*", &["read", "update"], "")]);
    user.post("sys/txn", &body).unwrap();
    user.bench.write("secret/destroy/a", &json!({"versions": [1]})).unwrap();
    assert_eq!(
        parsed(user.post("sys/txn", &body).unwrap().data)["results"],
        json!([{"version": 1}])
    );
}

#[test]
fn an_unversioned_secret_is_replayed_until_it_is_purged() {
    let user = User::new();
    user.grant(&[("*", &["read", "update", "delete"], "")]);
    user.bench.write("sys/config/trash", &json!({"retention": "7d"})).unwrap();
    user.bench.write("sys/mounts/old", &json!({"type": "kv"})).unwrap();
    user.bench.write("old/a", &json!({"v": 1})).unwrap();
    let steps = ["read", "delete"].map(|op| json!({"op": op, "path": "old/a"}));
    let body = json!({"operations": steps});
    let first = user.post("sys/txn", &body).unwrap().data;
    assert_eq!(user.post("sys/txn", &body).unwrap().data, first);
    user.bench.write("sys/trash/purge/old/a", &json!({})).unwrap();
    assert_eq!(code(user.post("sys/txn", &body)), ErrorCode::Conflict);
}
