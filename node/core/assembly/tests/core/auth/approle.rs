//! AppRole in a whole core: single-use secret IDs, token metadata and cleanup.

use std::sync::Arc;

use conclave_auth::AppRole;
use conclave_core::testing::{Bench, assert_invalid, client_token, code, entity_id, parsed};
use conclave_kernel::testing::finish;
use conclave_kernel::{Error, ErrorCode, Operation, Request};
use serde_json::{Value, json};

fn bench() -> Bench {
    let bench = Bench::new().with_engine(Arc::new(AppRole::new()));
    bench.write("sys/auth/approle", &json!({"type": "approle"})).unwrap();
    bench.write("auth/approle/role/web", &json!({"role_id": "web-id"})).unwrap();
    // The first sweep indexes the role names in a permanent row.
    bench.maintain(1);
    bench
}

fn new_secret_id(bench: &Bench, settings: &Value) -> Value {
    bench.write("auth/approle/role/web/secret-id", settings).unwrap()["secret_id"].clone()
}

fn login_request(bench: &Bench, secret_id: &Value) -> Request {
    let body = json!({"role_id": "web-id", "secret_id": secret_id});
    bench.request_as(None, Operation::Write, "auth/approle/login", &body)
}

fn log_in(bench: &Bench, secret_id: &Value) -> Result<Value, Error> {
    Ok(parsed(bench.send(&login_request(bench, secret_id))?.auth))
}

#[test]
fn two_nodes_that_race_for_a_single_use_secret_id_issue_one_token() {
    let bench = bench();
    let once = new_secret_id(&bench, &json!({"num_uses": 1}));
    let (peer, mut first) = (bench.peer(), Some(login_request(&bench, &once)));
    bench.before_commit(move || {
        if let Some(first) = first.take() {
            assert!(finish(peer.execute(&first)).unwrap().auth.is_some());
        }
    });
    let late = log_in(&bench, &once).unwrap_err();
    assert_eq!(late.message, "invalid role or secret ID");
}

/// Concurrent logins to one role that report different metadata all commit at the first attempt.
/// The last one's metadata is kept.
#[test]
fn logins_with_different_metadata_do_not_conflict() {
    let bench = bench();
    let [mine, theirs, others] =
        ["a", "b", "c"].map(|zone| new_secret_id(&bench, &json!({"metadata": {"zone": zone}})));
    let entity = entity_id(&log_in(&bench, &others).unwrap());
    let peer_logins = [&theirs, &others].map(|secret_id| login_request(&bench, secret_id));
    let (peer, mut round) = (bench.peer(), 0);
    bench.before_commit(move || {
        finish(peer.execute(&peer_logins[round % 2])).unwrap();
        round += 1;
    });
    let before = bench.commits();
    log_in(&bench, &mine).unwrap();
    bench.clear_before_commit();
    assert_eq!(bench.commits(), before + 2, "one commit for each login");
    let known = bench.read(&format!("identity/entity/id/{entity}")).unwrap();
    assert_eq!(known["aliases"][0]["metadata"], json!({"role_name": "web", "zone": "a"}));
}

/// The secret ID may have been used after the backup was taken.
#[test]
fn a_restore_invalidates_secret_ids_with_a_use_limit() {
    let bench = bench();
    let plain = new_secret_id(&bench, &json!({}));
    let before = bench.ledger.row_count();
    let twice = new_secret_id(&bench, &json!({"num_uses": 2}));
    bench.ledger.restore();
    let refused = log_in(&bench, &twice).unwrap_err();
    assert_eq!(refused.message, "invalid role or secret ID");
    bench.maintain(4);
    // The new epoch has its own data key, and one row counts that key's encryptions.
    assert_eq!(bench.ledger.row_count(), before + 1, "the secret ID is swept");
    assert!(log_in(&bench, &plain).is_ok());
    assert!(log_in(&bench, &new_secret_id(&bench, &json!({"num_uses": 1}))).is_ok());
}

#[test]
fn a_token_records_its_mount_and_role() {
    let bench = bench();
    let secret_id = new_secret_id(&bench, &json!({"metadata": {"zone": "a"}}));
    let token = client_token(&log_in(&bench, &secret_id).unwrap());
    let shown = bench.lookup_self(&token).unwrap();
    assert_eq!(shown["display_name"], "approle");
    assert_eq!(shown["meta"], json!({"role_name": "web", "zone": "a"}));
    assert_eq!(shown["path"], "auth/approle/login");
    bench.write("auth/approle/role/web/policies", &json!({"policies": "root"})).unwrap();
    assert_eq!(
        code(log_in(&bench, &secret_id)),
        ErrorCode::InvalidRequest,
        "no role may grant root"
    );
}

#[test]
fn the_leader_sweeps_expired_secret_ids() {
    let bench = bench();
    let before = bench.ledger.row_count();
    for _ in 0..300 {
        new_secret_id(&bench, &json!({"ttl": "10m"}));
    }
    bench.advance_clock_s(2 * 3600);
    // The sweep uses the time of the last log entry, so commit one.
    bench.write("auth/approle/role/web", &json!({"token_ttl": 60})).unwrap();
    bench.maintain(4);
    assert_eq!(bench.ledger.row_count(), before);
}

#[test]
fn secret_id_metadata_cannot_change_the_role_of_a_token() {
    let bench = bench();
    bench.write("auth/approle/role/other", &json!({})).unwrap();
    let secret_id = new_secret_id(&bench, &json!({"metadata": r#"{"role_name":"other"}"#}));
    let token = client_token(&log_in(&bench, &secret_id).unwrap());
    let renew = || bench.post_as(&token, "auth/token/renew-self", &json!({}));
    assert!(renew().is_ok());
    bench.delete("auth/approle/role/web").unwrap();
    assert_invalid(renew());
}

#[test]
fn configuring_lockout_warns_that_approle_has_none() {
    let bench = bench();
    let warnings = |path: &str, body: Value| bench.post(path, &body).unwrap().warnings;
    let config = json!({"user_lockout_config": {"lockout_threshold": 3}});
    assert!(warnings("sys/auth/approle/tune", config.clone())[0].contains("has no lockout"));
    assert_eq!(warnings("sys/auth/other", json!({"type": "approle", "config": config})).len(), 1);
    let off = json!({"user_lockout_config": {"lockout_disable": true}});
    assert!(warnings("sys/auth/approle/tune", off).is_empty());
}

#[test]
fn a_new_alias_gets_the_alias_metadata_of_its_role() {
    let bench = bench();
    bench.write("auth/approle/role/web", &json!({"alias_metadata": "team=shop"})).unwrap();
    let auth = log_in(&bench, &new_secret_id(&bench, &json!({}))).unwrap();
    let entity = bench.read(&format!("identity/entity/id/{}", entity_id(&auth))).unwrap();
    assert_eq!(entity["aliases"][0]["custom_metadata"], json!({"team": "shop"}));
}
