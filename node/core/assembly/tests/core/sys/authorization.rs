//! The tokens and capabilities that system routes require.

use conclave_barrier::ledger::LedgerError;
use conclave_core::testing::{Bench, code};
use conclave_kernel::testing::finish;
use conclave_kernel::{ErrorCode, Operation, Request, Token};
use serde_json::json;

/// Creates a token with `default` and one more rule.
fn token_with_rule(bench: &Bench, path: &str, capabilities: &str) -> Token {
    let policy = format!("path \"{path}\" {{ capabilities = [{capabilities}] }}");
    bench.write_policy("one-rule", &policy);
    Token::new(bench.create_token(&json!({"policies": ["one-rule"]})))
}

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
fn sudo_routes_are_refused_without_sudo() {
    let bench = Bench::new();
    for (path, operation) in [
        ("sys/config/cors", Operation::Read),
        ("sys/config/cors", Operation::Write),
        ("sys/config/cors", Operation::Delete),
        ("sys/rotate", Operation::Write),
        ("sys/rotate/root", Operation::Write),
        ("sys/rotate/tls-ca", Operation::Write),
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
