//! The request pipeline: validation, read barriers, conflicts and storage failures.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use conclave_barrier::ledger::LedgerError;
use conclave_core::testing::{Bench, assert_invalid, code, parsed};
use conclave_kernel::request::ReadLevel;
use conclave_kernel::testing::finish;
use conclave_kernel::transaction::ATTEMPTS_MAX;
use conclave_kernel::{ErrorCode, Operation, Token, ids, rows};
use conclave_mount::Access;
use futures::FutureExt;
use proptest::prelude::*;
use serde_json::{Value, json};

const ALL: [Operation; 5] =
    [Operation::Read, Operation::Write, Operation::List, Operation::Delete, Operation::Patch];

fn value(value: u64) -> Value {
    json!({"data": {"value": value}})
}

#[test]
fn a_secret_is_written_read_and_listed() {
    let bench = Bench::new();
    let written = bench.post("secret/data/app", &value(1)).unwrap();
    assert_eq!(written.revision, bench.ledger.revision());
    let read = bench.get("secret/data/app").unwrap();
    assert_eq!(read.revision, written.revision);
    assert_eq!(bench.read("secret/data/app").unwrap()["data"], json!({"value": 1}));
    let keys = bench.list("secret/metadata").unwrap();
    assert_eq!(keys, json!({"keys": ["app"]}));
}

#[test]
fn every_invalid_token_gets_the_same_error() {
    let bench = Bench::new();
    let almost = bench.root_token[..bench.root_token.len() - 1].to_owned();
    let texts = ["", "hvs.x", almost.as_str(), &"x".repeat(100_000), "hvs.\0"];
    let tokens = texts.iter().map(|text| Some(Token::new((*text).to_owned()))).chain([None]);
    for token in tokens {
        for path in ["secret/data/app", "nowhere", "sys/nothing"] {
            for operation in ALL {
                let mut request = bench.request(operation, path, b"");
                request.token = token.as_ref().map(|token| Token::new(token.expose().to_owned()));
                let error = bench.send(&request).unwrap_err();
                assert_eq!(error.code, ErrorCode::PermissionDenied);
                let cause = if token.is_some() { ": invalid token" } else { "" };
                assert_eq!(error.message, format!("permission denied{cause}"));
            }
        }
    }
}

#[test]
fn tokens_are_uniformly_random_and_in_vault_format() {
    let bench = Bench::new();
    let mut counts = std::collections::BTreeMap::new();
    for _ in 0..1000 {
        let text = ids::make_token(&bench.ports);
        assert!(text.starts_with("hvs.") && text.len() == 28);
        text[4..].chars().for_each(|c| *counts.entry(c).or_insert(0_u32) += 1);
    }
    assert_eq!(counts.len(), 62);
    assert!(counts.keys().all(char::is_ascii_alphanumeric));
    let mean = 24_000.0 / 62.0;
    assert!(counts.values().all(|count| (f64::from(*count) - mean).abs() < mean / 3.0));
}

#[test]
fn tokens_paths_and_values_are_never_stored_in_plaintext() {
    let bench = Bench::new();
    let canary = "canary5d41402abc4b2a76";
    let session = bench.open_session();
    let body = json!({"data": {canary: canary}});
    let path = format!("secret/data/{canary}/{canary}");
    bench.send(&bench.session_request(Operation::Write, &path, &body, &session, 1)).unwrap();
    let stored = bench.ledger.all_bytes();
    for clear in [canary, &bench.root_token, &bench.root_token[4..], "secret/", "root", "ca key"] {
        let found = stored.windows(clear.len()).any(|window| window == clear.as_bytes());
        assert!(!found, "{clear} is stored in plaintext");
    }
}

#[test]
fn unknown_paths_and_unsupported_operations_have_different_errors() {
    let bench = Bench::new();
    let error = bench.read("nowhere/x").unwrap_err();
    assert_eq!(error.code, ErrorCode::NotFound);
    assert_eq!(error.message, "no handler for route \"nowhere/x\". route entry not found.");
    assert_eq!(code(bench.read("secret")), ErrorCode::NotFound);
    assert_eq!(code(bench.read("sys/nothing")), ErrorCode::NotFound);
    assert!(bench.read("secret/app").unwrap_err().message.contains("'data/'"));
    let result = bench.call(Operation::Patch, "secret/config", &json!({}));
    assert_eq!(code(result), ErrorCode::UnsupportedOperation);
    let result = bench.delete("sys/seal");
    assert_eq!(code(result), ErrorCode::UnsupportedOperation);
}

#[test]
fn unrecognized_fields_produce_a_warning() {
    let bench = Bench::new();
    let warnings = |path: &str, body: &Value| bench.post(path, body).unwrap().warnings;
    let message = "Endpoint ignored these unrecognized parameters: [a b]";
    assert_eq!(warnings("secret/config", &json!({"a": 1, "b": 2, "max_versions": 3})), [message]);
    // Empty values and repeated path parameters are not reported. A secret can have any field.
    let repeated = json!({"description": "d", "path": "secret", "x": false, "y": null, "z": ""});
    assert_eq!(warnings("sys/mounts/secret/tune", &repeated), [""; 0]);
    assert_eq!(warnings("cubbyhole/x", &json!({"a": 1})), [""; 0]);
    let (without_fields, public) = ("auth/token/lookup-self", "sys/internal/specs/openapi");
    for path in [without_fields, public] {
        assert_eq!(warnings(path, &json!({"a": 1, "b": 2})), [message], "{path}");
    }
}

#[test]
fn unrecognized_query_parameters_and_nested_fields_produce_a_warning() {
    let bench = Bench::new();
    let unknown = |names| [format!("Endpoint ignored these unrecognized parameters: [{names}]")];
    let written = bench.post("secret/data/a", &json!({"data": {"x": 1}, "options": {"css": 1}}));
    assert_eq!(written.unwrap().warnings, unknown("options.css"));
    let config = json!({"default_ttl": "1h", "max_lease_ttl": "2h"});
    let enabled = bench.post("sys/mounts/other", &json!({"type": "kv", "config": config}));
    assert_eq!(enabled.unwrap().warnings, unknown("config.default_ttl"));
    for (operation, path, known) in [
        (Operation::Read, "secret/data/a", ("version", "1")),
        (Operation::Read, "secret/subkeys/a", ("depth", "1")),
        (Operation::List, "secret/metadata/", ("exclude_deleted", "true")),
        (Operation::List, "sys/policies/acl", ("limit", "9")),
        (Operation::Read, "sys/leases/count", ("type", "irrevocable")),
        (Operation::Read, "sys/locked-users", ("mount_accessor", "a")),
        (Operation::Delete, "secret/data/a", ("path", "a")),
    ] {
        let request = bench.query_request(operation, path, &[known, ("typo", "1")]);
        assert_eq!(bench.send(&request).unwrap().warnings, unknown("typo"), "{path}");
    }
}

#[test]
fn a_token_is_checked_without_a_policy_and_without_spending_a_use() {
    let bench = Bench::new();
    let body = json!({"policies": ["none"], "no_default_policy": true, "num_uses": 1, "ttl": 60});
    let token = bench.create_token(&body);
    for _ in 0..2 {
        let status = parsed(bench.get_as(&token, "auth/token/status-self").unwrap().data);
        assert_eq!(status, json!({"expires_in_ms": 60_000, "num_uses": 1}));
    }
    bench.advance_clock_s(61);
    assert_eq!(code(bench.get_as(&token, "auth/token/status-self")), ErrorCode::PermissionDenied);
}

/// The pipeline parses parameters only for a caller whose policies have rules on them.
#[test]
fn parameter_rules_are_enforced() {
    let bench = Bench::new();
    let rules = "path \"secret/data/*\" {\n  capabilities = [\"create\"]\n}\n\
                 path \"secret/data/strict\" {\n  capabilities = [\"create\"]\n  \
                 denied_parameters = { \"options\" = [] }\n}";
    bench.write_policy("writer", rules);
    let token = bench.create_token(&json!({"policies": ["writer"]}));
    let write = |path: &str, body: Value| {
        bench.post_as(&token, path, &body).map(drop).map_err(|error| error.code)
    };
    let with_options = json!({"data": {}, "options": {"cas": 0}});
    let denied = Err(ErrorCode::PermissionDenied);
    assert_eq!(write("secret/data/strict", with_options.clone()), denied);
    assert_eq!(write("secret/data/strict", json!({"data": {}})), Ok(()));
    assert_eq!(write("secret/data/other", with_options), Ok(()));
}

#[test]
fn an_unknown_namespace_is_not_found() {
    let bench = Bench::new();
    let mut request = bench.request(Operation::Read, "secret/data/app", b"");
    request.namespace = "team/".into();
    assert_eq!(code(bench.send(&request)), ErrorCode::NotFound);
    bench.write("secret/data/app", &value(1)).unwrap();
    for root in ["", "/", "root", "root/"] {
        request.namespace = root.into();
        let response = bench.send(&request).unwrap();
        assert!(!format!("{response:?}").contains("value"), "`Debug` must omit the data");
    }
}

/// CVE-2026-3605.
#[test]
fn non_canonical_paths_cannot_reach_another_secret() {
    let bench = Bench::new();
    bench.write("secret/data/b", &value(1)).unwrap();
    for path in [
        "secret/metadata/a/../b",
        "secret/metadata/a/%2e%2e/b",
        "secret/metadata/a\\..\\b",
        "secret/metadata//b",
        "secret/metadata/b/",
        "secret/./metadata/b",
        "/secret/metadata/b",
    ] {
        let result = bench.delete(path);
        assert_eq!(code(result), ErrorCode::InvalidRequest, "{path}");
    }
    assert_eq!(bench.read("secret/metadata/b").unwrap()["current_version"], 1);
}

/// CVE-2021-45042.
#[test]
fn oversized_paths_and_values_are_not_proposed() {
    let bench = Bench::new();
    let before = bench.ledger.revision();
    let result = bench.write(&format!("secret/data/{}", "k".repeat(64 << 10)), &value(1));
    assert_invalid(result);
    let deep = format!("secret/data/{}", vec!["k"; 10_000].join("/"));
    assert_invalid(bench.write(&deep, &value(1)));
    let large = json!({"data": {"value": "x".repeat((1 << 20) + 1)}});
    assert_eq!(code(bench.write("secret/data/app", &large)), ErrorCode::TooLarge);
    let larger = json!({"data": {"value": "x".repeat(2 << 20)}});
    assert_eq!(code(bench.write("secret/data/app", &larger)), ErrorCode::TooLarge);
    assert_eq!(bench.ledger.revision(), before);
}

/// The refusal is not stored, so the request number can be used again.
#[test]
fn oversized_values_in_a_session_are_not_proposed() {
    let bench = Bench::new();
    let session = bench.open_session();
    let (before, commits) = (bench.ledger.revision(), bench.commits());
    for bytes in [(1 << 20) + 1, 2 << 20] {
        let large = json!({"data": {"value": "x".repeat(bytes)}});
        let large = bench.session_request(Operation::Write, "secret/data/app", &large, &session, 1);
        for _ in 0..2 {
            assert_eq!(code(bench.send(&large)), ErrorCode::TooLarge);
        }
    }
    assert_eq!(bench.ledger.revision(), before);
    assert_eq!(bench.commits(), commits);
    let small = bench.session_request(Operation::Write, "secret/data/app", &value(1), &session, 1);
    assert!(bench.send(&small).unwrap().revision > before);
}

#[test]
fn the_largest_value_is_stored_and_one_byte_more_is_refused() {
    let bench = Bench::new();
    let data = |bytes: usize| json!({"value": "x".repeat(bytes)});
    bench.write("secret/data/app", &json!({"data": data(1 << 20)})).unwrap();
    let read = bench.read("secret/data/app").unwrap();
    assert!(read["data"] == data(1 << 20), "another value came back");
    let before = bench.ledger.revision();
    let longer = json!({"data": data((1 << 20) + 1)});
    assert_eq!(code(bench.write("secret/data/app", &longer)), ErrorCode::TooLarge);
    assert_eq!(bench.ledger.revision(), before);
}

#[test]
fn only_node_independent_reads_can_be_forwarded() {
    let bench = Bench::new();
    let anywhere =
        |operation, path| bench.core.reads_anywhere(&bench.request(operation, path, b"{}"));
    assert!(anywhere(Operation::Read, "secret/data/app"));
    assert!(anywhere(Operation::List, "secret/metadata/"));
    assert!(anywhere(Operation::Read, "sys/mounts"));
    assert!(anywhere(Operation::Read, "not-here-yet/data/app"));
    for (operation, path) in [
        (Operation::Write, "secret/data/app"),
        (Operation::Write, "sys/seal"),
        (Operation::Write, "sys/step-down"),
        (Operation::Read, "sys/metrics"),
        (Operation::Read, "sys/storage/raft/snapshot"),
        (Operation::Read, "secret//data"),
    ] {
        assert!(!anywhere(operation, path), "{operation:?} {path}");
    }
}

#[test]
fn a_write_without_a_log_entry_takes_a_read_barrier() {
    let bench = Bench::new();
    bench.write("secret/data/app", &value(1)).unwrap();
    let commits = bench.commits();
    let barriers = bench.read_barriers();
    let body = json!({"data": {}, "options": {"cas": 7}});
    assert_eq!(code(bench.write("secret/data/app", &body)), ErrorCode::CasMismatch);
    bench.delete("secret/data/none").unwrap();
    assert_eq!(bench.commits(), commits);
    assert_eq!(bench.read_barriers(), barriers + 2);
}

#[test]
fn one_read_barrier_serves_a_request_at_every_level() {
    let bench = Bench::new();
    bench.write("secret/data/app", &value(1)).unwrap();
    let revision = bench.ledger.revision();
    for level in [ReadLevel::Linearizable, ReadLevel::Stale, ReadLevel::AtRevision(revision)] {
        let before = bench.read_barriers();
        let mut request = bench.request(Operation::Read, "secret/data/app", b"");
        request.read_level = level;
        assert_eq!(bench.send(&request).unwrap().revision, revision);
        assert_eq!(bench.read_barriers(), before + 1);
    }
    let mut request = bench.request(Operation::Read, "secret/data/app", b"");
    request.read_level = ReadLevel::AtRevision(revision + 1);
    assert_invalid(bench.send(&request));
}

/// A bench whose node believes that it is the leader.
fn leader() -> Bench {
    let bench = Bench::new();
    bench.write("secret/data/app", &value(1)).unwrap();
    bench.ledger.leads.store(true, Ordering::Relaxed);
    bench
}

#[test]
fn a_leaders_write_takes_no_barrier_and_its_refusal_takes_one() {
    let bench = leader();
    let before = bench.read_barriers();
    bench.write("secret/data/app", &value(2)).unwrap();
    bench.delete("secret/data/app").unwrap();
    assert_eq!(bench.read_barriers(), before);
    let body = json!({"data": {}, "options": {"cas": 7}});
    assert_eq!(code(bench.write("secret/data/app", &body)), ErrorCode::CasMismatch);
    bench.delete("secret/data/none").unwrap();
    bench.read("secret/data/none").unwrap_err();
    assert_eq!(bench.read_barriers(), before + 3);
}

#[test]
fn a_deposed_leader_cannot_write_with_a_revoked_token() {
    let bench = leader();
    let token = bench.create_token(&json!({}));
    let revoke =
        bench.json_request(Operation::Write, "auth/token/revoke", &json!({"token": token}));
    bench.ledger.unseen(|| finish(bench.peer().execute(&revoke)).unwrap());
    let rows = bench.ledger.row_count();
    let written = bench.post_as(&token, "secret/data/app", &value(2));
    assert_eq!(code(written), ErrorCode::PermissionDenied);
    assert_eq!(bench.ledger.row_count(), rows);
    assert_eq!(bench.read("secret/data/app").unwrap()["metadata"]["version"], 1);
}

#[test]
fn a_refusal_from_a_stale_view_is_evaluated_again() {
    let bench = leader();
    let elsewhere = bench.json_request(Operation::Write, "secret/data/app", &value(2));
    bench.ledger.unseen(|| finish(bench.peer().execute(&elsewhere)).unwrap());
    let body = json!({"data": {}, "options": {"cas": 2}});
    assert_eq!(bench.write("secret/data/app", &body).unwrap()["version"], 3);
}

/// Makes another node write to `path` just before each of the next `times` commits.
fn race(bench: &Bench, path: &'static str, mut times: usize) {
    let core = bench.peer();
    let request = bench.json_request(Operation::Write, path, &value(99));
    bench.before_commit(move || {
        if let Some(left) = times.checked_sub(1) {
            times = left;
            finish(core.execute(&request)).unwrap();
        }
    });
}

#[test]
fn a_write_is_rerun_on_the_new_state_after_a_conflict() {
    let bench = Bench::new();
    race(&bench, "secret/data/app", 3);
    assert_eq!(bench.write("secret/data/app", &value(1)).unwrap()["version"], 4);
}

#[test]
fn writes_to_different_secrets_do_not_conflict() {
    let bench = Bench::new();
    bench.write("secret/data/app", &value(1)).unwrap();
    race(&bench, "secret/data/other", 1);
    let commits = bench.commits();
    bench.write("secret/data/app", &value(2)).unwrap();
    assert_eq!(bench.commits(), commits + 2);
}

#[test]
fn writes_to_one_path_wait_for_its_lock() {
    let bench = Bench::new();
    let request = bench.json_request(Operation::Write, "secret/data/app", &value(1));
    bench.ledger.faults.lock().unwrap().hang_commit = true;
    let mut first = Box::pin(bench.core.execute(&request));
    assert!(first.as_mut().now_or_never().is_none());
    let mut second = Box::pin(bench.core.execute(&request));
    assert!(second.as_mut().now_or_never().is_none());
    bench.read("secret/metadata/app").unwrap_err();
    bench.write("secret/data/other", &value(1)).unwrap();
    let mut stranger = bench.request(Operation::Write, "secret/data/app", b"{}");
    stranger.token = Some(Token::new("hvs.stranger".into()));
    assert_eq!(code(bench.send(&stranger)), ErrorCode::PermissionDenied);
    drop(first);
    finish(second).unwrap();
}

#[test]
fn a_conflicting_check_and_set_fails_with_a_version_mismatch() {
    let bench = Bench::new();
    race(&bench, "secret/data/app", 1);
    let body = json!({"data": {}, "options": {"cas": 0}});
    assert_eq!(code(bench.write("secret/data/app", &body)), ErrorCode::CasMismatch);
}

#[test]
fn eight_conflicts_in_a_row_return_busy() {
    let bench = Bench::new();
    race(&bench, "secret/data/app", usize::MAX);
    assert_eq!(code(bench.write("secret/data/app", &value(1))), ErrorCode::Busy);
    bench.clear_before_commit();
    let written = bench.write("secret/data/app", &value(1)).unwrap();
    assert_eq!(written["version"], ATTEMPTS_MAX as u64 + 1);
}

#[test]
fn a_token_deleted_before_the_commit_cannot_write() {
    let bench = Bench::new();
    let barrier = bench.barrier.clone();
    let text = bench.root_token.clone();
    bench.before_commit(move || {
        let hash = barrier.keyed_hash(conclave_barrier::HashPurpose::Token, text.as_bytes());
        let mut tx = barrier.transaction(barrier.ledger().view());
        tx.delete(&rows::token(&hash)).unwrap();
        // This commit does not recurse: the ledger removes the hook while it runs.
        finish(tx.commit(None)).unwrap();
    });
    assert_eq!(code(bench.write("secret/data/app", &value(1))), ErrorCode::PermissionDenied);
}

#[test]
fn ledger_errors_map_to_error_codes() {
    let bench = Bench::new();
    let cases = [
        (LedgerError::NotLeader, ErrorCode::NoLeader),
        (LedgerError::Busy, ErrorCode::Busy),
        (LedgerError::Unavailable, ErrorCode::Unavailable),
        (LedgerError::OutcomeUnknown, ErrorCode::OutcomeUnknown),
        (LedgerError::ViewExpired, ErrorCode::Busy),
        (LedgerError::TooLarge { bytes: 2, bytes_max: 1 }, ErrorCode::TooLarge),
        (LedgerError::Invalid("write a row once".into()), ErrorCode::InvalidRequest),
        (LedgerError::Damaged("chunk 7".into()), ErrorCode::Internal),
    ];
    for (fault, expected) in cases {
        bench.fail_next_commit(fault.clone());
        let error = bench.write("secret/data/app", &value(1)).unwrap_err();
        assert_eq!(error.code, expected);
        assert!(!error.message.contains("chunk 7"));
        bench.ledger.faults.lock().unwrap().barrier = Some(fault);
        assert_eq!(code(bench.read("secret/data/app")), expected);
    }
}

#[test]
fn a_timeout_reports_whether_the_request_may_have_taken_effect() {
    let bench = Bench::new();
    bench.world.out_of_time.store(true, Ordering::Relaxed);
    bench.ledger.faults.lock().unwrap().hang_barrier = true;
    assert_eq!(code(bench.write("secret/data/app", &value(1))), ErrorCode::DeadlineExceeded);
    bench.ledger.faults.lock().unwrap().hang_commit = true;
    assert_eq!(code(bench.write("secret/data/app", &value(1))), ErrorCode::OutcomeUnknown);
    bench.node.hang.store(true, Ordering::Relaxed);
    assert_eq!(code(bench.write("sys/step-down", &json!({}))), ErrorCode::OutcomeUnknown);
}

#[test]
fn writes_and_only_writes_run_on_the_leader() {
    let bench = Bench::new();
    let access = |operation, path| bench.core.access(&bench.request(operation, path, b""));
    for path in ["secret/data/app", "secret/metadata/app", "other/x"] {
        assert_eq!(access(Operation::Read, path), Access::Read);
        assert_eq!(access(Operation::List, path), Access::Read);
        assert_eq!(access(Operation::Write, path), Access::Write);
        assert_eq!(access(Operation::Delete, path), Access::Write);
    }
    for path in ["", "..", "secret//x", "sys/nothing", "sys/seal"] {
        assert_eq!(access(Operation::Write, path), Access::Read, "{path}");
    }
    assert_eq!(access(Operation::Write, "sys/step-down"), Access::Write);
}

#[test]
fn metrics_labels_carry_no_names() {
    let bench = Bench::new();
    bench.read("secret/data/app").unwrap_err();
    let template = |operation, path| bench.core.route_template(operation, path);
    assert_eq!(template(Operation::Read, "secret/data/canary"), "kv:data/*path");
    assert_eq!(template(Operation::List, "secret/metadata"), "kv:metadata/*path");
    assert_eq!(template(Operation::Read, "secret/canary"), "kv:unknown");
    assert_eq!(template(Operation::Write, "sys/seal"), "sys/seal");
    assert_eq!(template(Operation::Read, "canary/x"), "unknown");
    assert_eq!(template(Operation::Read, "canary//x"), "invalid");
}

#[test]
fn a_follower_routes_by_the_table_of_its_view() {
    let bench = Bench::new();
    let peer = bench.peer();
    let kv = bench.request(Operation::Delete, "sys/mounts/secret", b"");
    finish(peer.execute(&kv)).unwrap();
    let stale = bench.kernel().mounts.current();
    assert_eq!(code(bench.read("secret/metadata/app")), ErrorCode::NotFound);
    assert!(!Arc::ptr_eq(&stale, &bench.kernel().mounts.current()));
}

/// CVE-2025-4166.
#[test]
fn wrong_types_are_refused_without_echoing_the_value() {
    let bench = Bench::new();
    let canary = "canary-5d41402abc4b2a76";
    let fields = [
        ("sys/storage/raft/remove-peer", "server_id"),
        ("sys/storage/raft/join-token", "ttl"),
        ("sys/storage/raft/join-token", "ttl_ms"),
        ("sys/sessions/open", "ttl_ms"),
        ("sys/sessions/close", "session"),
        ("secret/data/app", "data"),
        ("secret/data/app", "options"),
    ];
    let values = [
        json!(null),
        json!(-1),
        json!(1.5),
        json!(true),
        json!([canary]),
        json!({canary: canary}),
        json!(u64::MAX),
        json!(canary),
        json!([]),
    ];
    for (path, field) in fields {
        let bodies = values.iter().map(|value| json!({field: value}).to_string());
        let raw = [
            format!("{{\"{field}\":\"{canary}"),
            format!("{{\"{field}\":1{}}}", "0".repeat(400)),
            format!("[\"{canary}\"]"),
            canary.to_owned(),
        ];
        for body in bodies.chain(raw) {
            let result = bench.send(&bench.request(Operation::Write, path, body.as_bytes()));
            let Err(error) = result else { continue };
            assert_eq!(error.code, ErrorCode::InvalidRequest, "{path} {body}");
            assert!(!format!("{error:?}").contains("canary"), "{path} {body}: {error:?}");
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]
    #[test]
    fn no_request_causes_an_internal_error(
        path in "(secret|sys|x)?/?(data|metadata|mounts|config|sessions)?/?[a./%]{0,8}",
        body: Vec<u8>,
        number in 1_u32..=5,
    ) {
        let bench = Bench::new();
        let operation = Operation::from_wire(number).unwrap();
        let result = bench.send(&bench.request(operation, &path, &body));
        prop_assert!(result.err().is_none_or(|error| error.code != ErrorCode::Internal));
    }

    #[test]
    fn two_paths_reach_one_secret_only_if_they_are_equal(left in "[a./%é]{1,6}", right in "[a./%é]{1,6}") {
        let bench = Bench::new();
        prop_assume!(left != right);
        if bench.write(&format!("secret/data/{left}"), &value(1)).is_ok() {
            let other = bench.read(&format!("secret/data/{right}"));
            prop_assert!(other.is_err());
        }
    }
}

#[test]
fn a_request_for_kv_2_is_refused_by_other_mounts() {
    let bench = Bench::new();
    bench.write("sys/mounts/old", &json!({"type": "kv"})).unwrap();
    let send = |operation, mount: &str| {
        let mut request = bench.request(operation, &format!("{mount}data/a"), br#"{"data":{}}"#);
        request.kv_mount = mount.into();
        bench.send(&request)
    };
    let before = bench.ledger.revision();
    for mount in ["old/", "cubbyhole/", "secret/metadata/"] {
        for operation in [Operation::Write, Operation::Read, Operation::Delete] {
            assert_eq!(code(send(operation, mount)), ErrorCode::InvalidRequest, "{mount}");
        }
    }
    assert_eq!(bench.ledger.revision(), before);
    send(Operation::Write, "secret/").unwrap();
    send(Operation::Read, "secret/").unwrap();
}
