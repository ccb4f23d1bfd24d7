//! The handlers of `sys/`, tested through a whole core.

mod cors;
mod ha_status;
mod password_policies;
mod pause;
mod plugins;
mod quotas;
mod tools;
mod user_interface;
mod version_history;

use std::sync::atomic::Ordering;

use conclave_barrier::ledger::LedgerError;
use conclave_kernel::testing::finish;
use conclave_kernel::{ErrorCode, Operation, Request, Token};
use conclave_mount::format_time;
use serde_json::{Value, json};

use crate::testing::{Bench, assert_invalid, code, parsed};

#[test]
fn operator_actions_reach_the_node() {
    let bench = Bench::new();
    bench.write("sys/seal", &json!({})).unwrap();
    bench.write("sys/step-down", &json!({})).unwrap();
    bench.write("sys/storage/raft/remove-peer", &json!({"server_id": "node-2"})).unwrap();
    bench.write("sys/storage/raft/promote", &json!({"server_id": "3"})).unwrap();
    bench.write("sys/storage/raft/demote", &json!({"server_id": "node-3"})).unwrap();
    for route in ["remove-peer", "promote", "demote"] {
        assert_invalid(bench.write(&format!("sys/storage/raft/{route}"), &json!({})));
    }
    let expected = ["seal", "step-down", "remove node-2", "promote 3", "demote node-3"];
    assert_eq!(*bench.node.actions.lock().unwrap(), expected);
}

/// A request ID is stored in the request's log entry. These actions have none, so a retry would
/// repeat them.
#[test]
fn node_actions_refuse_request_ids() {
    let bench = Bench::new();
    let session = bench.open_session();
    let before = bench.ledger.revision();
    for path in ["sys/seal", "sys/step-down", "sys/rotate"] {
        let request = bench.session_request(Operation::Write, path, &json!({}), &session, 1);
        let data = bench.send(&request).unwrap_err().data.unwrap();
        assert_eq!(&data[..], br#"{"request_id_kept":false}"#, "{path}");
    }
    assert_eq!(bench.ledger.revision(), before);
}

#[test]
fn the_raft_configuration_has_vault_format() {
    let bench = Bench::new();
    let configuration = bench.read("sys/storage/raft/configuration").unwrap();
    assert_eq!(configuration["config"]["index"], 9);
    let expected = json!({
        "address": "127.0.0.1:8201",
        "api_addr": "https://127.0.0.1:8200",
        "health": null,
        "leader": true,
        "node_id": "node-1",
        "protocol_version": "3",
        "raft_id": 1,
        "voter": true,
    });
    assert_eq!(configuration["config"]["servers"][0], expected);
}

/// The node streams backups outside the pipeline. `handle` must refuse them, or it would report a
/// success without a transfer.
#[test]
fn a_backup_is_admitted_not_served() {
    let bench = Bench::new();
    for (operation, path) in [
        (Operation::Read, "sys/storage/raft/snapshot"),
        (Operation::Write, "sys/storage/raft/snapshot"),
        (Operation::Write, "sys/storage/raft/snapshot-force"),
    ] {
        let mut request = bench.request(operation, path, b"");
        let admitted = finish(bench.core.admit(&request)).unwrap();
        assert_eq!(admitted.revision(), bench.ledger.revision());
        assert_eq!(code(bench.send(&request)), ErrorCode::UnsupportedOperation);
        request.token = Some(Token::new("hvs.another".into()));
        assert_eq!(code(finish(bench.core.admit(&request))), ErrorCode::PermissionDenied);
        request.token = None;
        assert_eq!(code(finish(bench.core.admit(&request))), ErrorCode::PermissionDenied);
    }
    for (operation, path) in [
        (Operation::Delete, "sys/storage/raft/snapshot"),
        (Operation::Read, "sys/storage/raft/snapshot-force"),
        (Operation::Read, "sys/mounts"),
        (Operation::Write, "secret/data/a"),
    ] {
        let request = bench.request(operation, path, b"");
        assert_eq!(code(finish(bench.core.admit(&request))), ErrorCode::UnsupportedOperation);
    }
}

#[test]
fn metrics_are_returned_as_one_string() {
    assert_eq!(Bench::new().read("sys/metrics").unwrap(), "raft_term 1\n");
}

#[test]
fn the_preflight_check_returns_the_kv_version() {
    let bench = Bench::new();
    for path in ["secret", "secret/app", "secret/data/app"] {
        let mount = bench.read(&format!("sys/internal/ui/mounts/{path}")).unwrap();
        assert_eq!(mount["path"], "secret/");
        assert_eq!(mount["type"], "kv");
        assert_eq!(mount["options"], json!({"version": "2"}));
        assert_eq!(mount["uuid"].as_str().unwrap().len(), 36);
    }
    for path in ["other", "secrets/app"] {
        let error = bench.read(&format!("sys/internal/ui/mounts/{path}")).unwrap_err();
        assert_eq!(error.code, ErrorCode::PermissionDenied);
        assert_eq!(
            error.message,
            format!(
                "preflight capability check returned 403, please ensure client's policies grant \
                 access to path \"{path}/\""
            )
        );
    }
}

/// A login page sends this request without a token.
#[test]
fn visible_mounts_are_listed_without_a_policy_for_the_route() {
    let bench = Bench::new();
    let read = |path: &str, token: Option<Token>| {
        let mut request = bench.request(Operation::Read, path, b"");
        request.token = token;
        bench.send(&request).map(|response| parsed(response.data))
    };
    let all = "sys/internal/ui/mounts";
    assert_eq!(read(all, None).unwrap(), json!({"auth": {}, "secret": {}}));
    bench.write("sys/mounts/open", &json!({"type": "kv", "description": "hello"})).unwrap();
    bench.write("sys/mounts/open/tune", &json!({"listing_visibility": "unauth"})).unwrap();
    let open = json!({"open/": {"description": "hello", "options": null, "type": "kv"}});
    assert_eq!(read(all, None).unwrap(), json!({"auth": {}, "secret": open}));
    assert_eq!(code(read("sys/internal/ui/mounts/open", None)), ErrorCode::PermissionDenied);
    assert_eq!(code(read(all, Some(Token::new("hvs.no".into())))), ErrorCode::PermissionDenied);

    bench.write_policy("p", r#"path "secret/data/x" { capabilities = ["read"] }"#);
    let reader = bench.create_token(&json!({"policies": ["p"], "no_default_policy": true}));
    let token = || Some(Token::new(reader.clone()));
    assert_eq!(read("sys/internal/ui/mounts/secret/x", token()).unwrap()["path"], "secret/");
    let seen = read(all, token()).unwrap()["secret"].clone();
    assert_eq!(seen.as_object().unwrap().keys().collect::<Vec<_>>(), ["open/", "secret/"]);
}

#[test]
fn mounts_are_listed_and_read() {
    let bench = Bench::new();
    let all = bench.read("sys/mounts").unwrap();
    assert_eq!(all["secret/"]["type"], "kv");
    assert_eq!(bench.read("sys/mounts/secret").unwrap(), all["secret/"]);
    let mut effective = all["secret/"].clone();
    for ttl in ["default_lease_ttl", "max_lease_ttl"] {
        effective["config"][ttl] = json!(768 * 3600);
    }
    assert_eq!(bench.read("sys/internal/ui/mounts").unwrap()["secret"]["secret/"], effective);
    assert_invalid(bench.read("sys/mounts/other"));
}

/// Creates a token with `default` and one more rule.
fn token_with_rule(bench: &Bench, path: &str, capabilities: &str) -> Token {
    let policy = format!("path \"{path}\" {{ capabilities = [{capabilities}] }}");
    bench.write_policy("one-rule", &policy);
    Token::new(bench.create_token(&json!({"policies": ["one-rule"]})))
}

const READ_X: &str = "path \"secret/data/x\" { capabilities = [\"read\"] }";

#[test]
fn a_denial_has_a_reason_only_for_callers_who_may_use_explain() {
    let bench = Bench::new();
    let refusal = |may: &str| {
        let mut request = bench.request(Operation::Read, "secret/data/x", b"");
        request.token = Some(token_with_rule(&bench, may, "\"update\""));
        bench.send(&request).unwrap_err()
    };
    for (may, message) in [
        ("sys/policies/lint", "permission denied"),
        ("sys/policies/explain", "permission denied: no policy has a rule for this path; add one"),
    ] {
        let refusal = refusal(may);
        assert_eq!((refusal.code, &*refusal.message), (ErrorCode::PermissionDenied, message));
    }
}

#[test]
fn a_policy_may_have_a_name_with_slashes() {
    let bench = Bench::new();
    bench.write("secret/data/x", &json!({"data": {"a": 1}})).unwrap();
    for name in ["team/reader", "team/a/b", "team"] {
        bench.write(&format!("sys/policies/acl/{name}"), &json!({"policy": READ_X})).unwrap();
    }
    let expected = json!(["default", "root", "team", "team/a/b", "team/reader"]);
    assert_eq!(bench.list("sys/policies/acl").unwrap()["keys"], expected);
    assert_eq!(bench.read("sys/policy/team/reader").unwrap()["rules"], READ_X);
    let body = json!({"policies": ["team/reader"], "id": "mine"});
    bench.write("auth/token/create", &body).unwrap();
    let mut request = bench.request(Operation::Read, "secret/data/x", b"");
    request.token = Some(Token::new("mine".into()));
    assert!(bench.send(&request).is_ok());
    bench.delete("sys/policies/acl/team/reader").unwrap();
    assert_eq!(code(bench.send(&request)), ErrorCode::PermissionDenied);
    assert!(bench.read("sys/policies/acl/team").is_ok(), "the others stay");
    let deep = format!("sys/policies/acl/{}", vec!["a"; 17].join("/"));
    assert_invalid(bench.write(&deep, &json!({"policy": READ_X})));
}

/// CVE-2025-5999.
#[test]
fn a_token_cannot_have_an_invalid_policy_name() {
    let bench = Bench::new();
    for name in ["a//b", "/", "../x", "a\u{200b}b", "root\0", &"x".repeat(4000)] {
        let created = bench.write("auth/token/create", &json!({"policies": [name]}));
        assert_eq!(code(created), ErrorCode::InvalidRequest, "{name:?}");
    }
    bench.write("auth/token/create", &json!({"policies": "team/reader, other"})).unwrap();
}

#[test]
fn a_patch_changes_only_the_given_fields_of_an_existing_policy() {
    let bench = Bench::new();
    let path = "sys/policies/acl/p";
    let patch = |body| bench.call(Operation::Patch, path, &body);
    assert_eq!(code(patch(json!({"policy": READ_X}))), ErrorCode::NotFound);
    bench.write(path, &json!({"policy": READ_X})).unwrap();
    patch(json!({"ttl": "1h"})).unwrap();
    let shown = bench.read(path).unwrap();
    assert_eq!((&shown["policy"], &shown["version"]), (&json!(READ_X), &json!(2)));
    assert_eq!(shown["expiration"], "2018-03-22T03:24:26.945Z");
    let other = READ_X.replace("read", "list");
    patch(json!({"policy": other})).unwrap();
    let shown = bench.read(path).unwrap();
    assert_eq!(shown["policy"], other);
    assert!(shown["expiration"].is_string(), "the expiration is kept");
    patch(json!({"expiration": null})).unwrap();
    assert!(bench.read(path).unwrap()["expiration"].is_null(), "null clears the field");
    patch(json!({"expiration": null, "ttl": "1h"})).unwrap();
    assert!(bench.read(path).unwrap()["expiration"].is_string());
    bench.write(path, &json!({"policy": READ_X})).unwrap();
    assert!(bench.read(path).unwrap()["expiration"].is_null(), "a write replaces all fields");
    assert_invalid(patch(json!({"policy": "path {"})));
}

#[test]
fn a_policy_expires_after_its_ttl() {
    let bench = Bench::new();
    bench.write("secret/data/x", &json!({"data": {"a": 1}})).unwrap();
    bench.write("sys/policies/acl/p", &json!({"policy": READ_X, "ttl": "10s"})).unwrap();
    bench.write("auth/token/create", &json!({"policies": ["p"], "id": "mine"})).unwrap();
    let mut request = bench.request(Operation::Read, "secret/data/x", b"");
    request.token = Some(Token::new("mine".into()));
    assert!(bench.send(&request).is_ok());
    bench.advance_clock_ms(10_000);
    assert_eq!(code(bench.send(&request)), ErrorCode::PermissionDenied);
    let read = bench.get("sys/policies/acl/p");
    assert_eq!(code(read), ErrorCode::NotFound);
    for body in [
        json!({"policy": READ_X, "expiration": "2018-01-01T00:00:00Z"}),
        json!({"policy": READ_X, "expiration": "soon"}),
        json!({"policy": READ_X, "ttl": 0}),
        json!({"policy": READ_X, "ttl": 5, "expiration": "2040-01-01T00:00:00Z"}),
    ] {
        assert_invalid(bench.write("sys/policies/acl/p", &body));
    }
}

#[test]
fn policy_writes_support_check_and_set() {
    let bench = Bench::new();
    let write = |mut body: Value| {
        body["policy"] = json!(READ_X);
        bench.write("sys/policies/acl/p", &body)
    };
    assert_eq!(code(write(json!({"cas": 0}))), ErrorCode::CasMismatch);
    assert_eq!(code(write(json!({"cas_required": true}))), ErrorCode::CasMismatch);
    write(json!({"cas": -1, "cas_required": true})).unwrap();
    assert_eq!(code(write(json!({"cas": -1}))), ErrorCode::CasMismatch);
    let error = write(json!({})).unwrap_err();
    assert_eq!(error.message, "check-and-set parameter required for this call");
    let error = write(json!({"cas": 2})).unwrap_err();
    assert_eq!(error.message, "check-and-set parameter did not match the current version");
    write(json!({"cas": "1"})).unwrap();
    write(json!({})).unwrap();
    assert_invalid(write(json!({"cas": "x"})));
}

#[test]
fn every_policy_is_listed_with_its_text() {
    let bench = Bench::new();
    bench.write("sys/policies/acl/a/b", &json!({"policy": READ_X})).unwrap();
    let all = bench.list("sys/policies/detailed/acl").unwrap();
    assert_eq!(all["keys"], json!(["a/b", "default", "root"]));
    let info = &all["key_info"]["a/b"];
    assert_eq!((&info["policy"], &info["version"]), (&json!(READ_X), &json!(1)));
    assert_eq!(all["key_info"]["root"]["policy"], "");
}

#[test]
fn alternative_ceremony_paths_share_one_attempt() {
    let bench = Bench::new();
    bench.write("sys/generate-root-token/attempt", &json!({})).unwrap();
    let nonce = |path: &str| bench.read(path).unwrap()["nonce"].as_str().unwrap().to_owned();
    let first = nonce("sys/generate-root/attempt");
    assert!(!first.is_empty());
    assert_eq!(nonce("sys/generate-root-token/attempt"), first);
    let body = json!({"nonce": first});
    bench.call(Operation::Delete, "sys/generate-root-token/attempt", &body).unwrap();
    assert_eq!(nonce("sys/generate-root/attempt"), "");
    let plan = json!({"secret_shares": 5, "secret_threshold": 3});
    bench.write("sys/rotate/root/init", &plan).unwrap();
    assert_eq!(bench.read("sys/rekey/init").unwrap()["n"], 5);
    let refused = bench.write("sys/rotate/recovery/init", &plan).unwrap_err();
    assert!(refused.message.contains("no recovery shares"), "the other set of shares");
    assert_invalid(bench.get("sys/rotate/root/backup"));
}

#[test]
fn sudo_routes_are_refused_without_sudo() {
    let bench = Bench::new();
    for (path, operation) in [
        ("sys/config/cors", Operation::Read),
        ("sys/config/cors", Operation::Write),
        ("sys/config/cors", Operation::Delete),
        ("sys/rotate", Operation::Write),
        ("sys/rotate/root", Operation::Write),
        ("sys/rotate/names", Operation::Write),
        ("sys/rotate/names", Operation::Read),
        ("sys/plugins/catalog/secret", Operation::List),
        ("sys/plugins/catalog/secret/kv", Operation::Read),
        ("sys/plugins/catalog/secret/kv", Operation::Write),
        ("sys/plugins/catalog/secret/kv", Operation::Delete),
    ] {
        let mut request = bench.request(operation, path, b"");
        let all = r#""create", "read", "update", "delete", "list""#;
        request.token = Some(token_with_rule(&bench, &format!("{path}*"), all));
        assert_eq!(code(bench.send(&request)), ErrorCode::PermissionDenied, "{path}");
        request.token = None;
        assert_eq!(code(bench.send(&request)), ErrorCode::PermissionDenied, "{path}");
    }
}

#[test]
fn authenticated_routes_are_refused_without_a_token() {
    let bench = Bench::new();
    for (path, operation) in [
        ("auth/token/tidy", Operation::Write),
        ("sys/ha-status", Operation::Read),
        ("sys/version-history", Operation::List),
        ("sys/internal/ui/resultant-acl", Operation::Read),
        ("sys/internal/ui/version", Operation::Read),
        ("sys/internal/counters/tokens", Operation::Read),
        ("sys/storage/raft/autopilot/state", Operation::Read),
        ("sys/tools/random", Operation::Write),
        ("sys/tools/hash/sha2-256", Operation::Write),
        ("sys/plugins/catalog", Operation::Read),
        ("sys/policies/detailed/acl", Operation::List),
        ("sys/policies/acl/a/b", Operation::Patch),
    ] {
        let mut request = bench.request(operation, path, b"");
        request.token = None;
        assert_eq!(code(bench.send(&request)), ErrorCode::PermissionDenied, "{path}");
    }
}

#[test]
fn a_token_use_is_committed_before_a_node_action() {
    let bench = Bench::new();
    let once = |operation, path| {
        let token = bench.create_token(&json!({"num_uses": 1}));
        Request { token: Some(Token::new(token)), ..bench.request(operation, path, b"") }
    };
    let backup = once(Operation::Read, "sys/storage/raft/snapshot");
    assert!(finish(bench.core.admit(&backup)).is_ok());
    assert_eq!(code(finish(bench.core.admit(&backup))), ErrorCode::PermissionDenied);

    for (path, at_follower) in
        [("sys/seal", ErrorCode::InvalidRequest), ("sys/step-down", ErrorCode::NoLeader)]
    {
        let request = once(Operation::Write, path);
        let done = || bench.node.actions.lock().unwrap().len();
        let before = done();
        bench.fail_next_commit(LedgerError::NotLeader);
        assert_eq!((code(bench.send(&request)), done()), (at_follower, before), "{path}");
        bench.send(&request).unwrap();
        assert_eq!((code(bench.send(&request)), done()), (ErrorCode::PermissionDenied, before + 1));
    }
}

#[test]
fn a_node_that_has_served_nothing_knows_which_headers_are_audited() {
    let bench = Bench::new();
    let follower = bench.peer();
    assert!(follower.audited_headers().is_empty());
    bench.write("sys/config/auditing/request-headers/x-team", &json!({})).unwrap();
    assert_eq!(follower.audited_headers(), ["x-team"]);
}

#[test]
fn a_policy_expires_at_the_wall_time_that_was_sent() {
    let bench = Bench::new();
    bench.world.wall_behind_ms.store(3_600_000, Ordering::Relaxed);
    let expiration = format_time(bench.kernel().wall_ms() + 60_000);
    let policy = "path \"a\" { capabilities = [\"read\"] }";
    let path = "sys/policies/acl/brief";
    bench.write(path, &json!({"policy": policy, "expiration": expiration})).unwrap();
    assert_eq!(bench.read(path).unwrap()["expiration"], expiration);
    bench.wait_ms(60_000);
    assert_eq!(code(bench.read(path)), ErrorCode::NotFound);
}
