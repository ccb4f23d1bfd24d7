//! Exactly-once requests: numbered requests in a session, and `Idempotency-Key`.

mod replays;

use std::time::Duration;

use conclave_barrier::ledger::LedgerError;
use conclave_core::testing::{Bench, assert_invalid, code, parsed};
use conclave_kernel::idempotency::{KEY_NOT_KEPT, SESSION_SHARES, time_limit};
use conclave_kernel::request::{Idempotency, IdempotencyKey};
use conclave_kernel::testing::{SESSIONS_MAX, finish};
use conclave_kernel::{ErrorCode, Operation, Request, Token};
use serde_json::{Value, json};

fn cas(cas: u64, value: u64) -> Value {
    json!({"data": {"value": value}, "options": {"cas": cas}})
}

/// The first run commits but its response is lost. A second run would fail the check-and-set.
#[test]
fn a_retried_write_gets_its_first_response() {
    let bench = Bench::new();
    let session = bench.open_session();
    let request =
        bench.session_request(Operation::Write, "secret/data/app", &cas(0, 1), &session, 1);
    bench.lose_next_reply();
    assert_eq!(code(bench.send(&request)), ErrorCode::OutcomeUnknown);
    let revision = bench.ledger.revision();
    let replayed = bench.send(&request).unwrap();
    assert_eq!(replayed.revision, revision);
    let data = parsed(replayed.data);
    assert_eq!(data["version"], 1);
    assert_eq!(current_version(&bench), 1);
}

#[test]
fn a_write_that_never_committed_runs_when_retried() {
    let bench = Bench::new();
    let session = bench.open_session();
    let request =
        bench.session_request(Operation::Write, "secret/data/app", &cas(0, 1), &session, 1);
    bench.fail_next_commit(LedgerError::OutcomeUnknown);
    assert_eq!(code(bench.send(&request)), ErrorCode::OutcomeUnknown);
    assert!(bench.send(&request).unwrap().data.is_some());
    assert_eq!(current_version(&bench), 1);
}

#[test]
fn a_refusal_is_replayed() {
    let bench = Bench::new();
    let session = bench.open_session();
    let request =
        bench.session_request(Operation::Write, "secret/data/app", &cas(1, 1), &session, 1);
    let first = bench.send(&request).unwrap_err();
    assert_eq!(first.code, ErrorCode::CasMismatch);
    bench.write("secret/data/app", &cas(0, 1)).unwrap();
    let second = bench.send(&request).unwrap_err();
    assert_eq!((second.code, second.message), (first.code, first.message));
    assert_eq!(current_version(&bench), 1);
}

#[test]
fn a_transient_failure_is_not_stored() {
    let bench = Bench::new();
    let session = bench.open_session();
    let request =
        bench.session_request(Operation::Write, "secret/data/app", &cas(0, 1), &session, 1);
    bench.fail_next_commit(LedgerError::Unavailable);
    assert_eq!(code(bench.send(&request)), ErrorCode::Unavailable);
    bench.send(&request).unwrap();
}

#[test]
fn a_request_number_cannot_be_reused_for_another_request() {
    let bench = Bench::new();
    let session = bench.open_session();
    let send = |path: &str, body: &Value, sequence| {
        bench.send(&bench.session_request(Operation::Write, path, body, &session, sequence))
    };
    send("secret/data/app", &cas(0, 1), 1).unwrap();
    assert_eq!(code(send("secret/data/app", &cas(0, 2), 1)), ErrorCode::Conflict);
    assert_eq!(code(send("secret/data/other", &cas(0, 1), 1)), ErrorCode::Conflict);
    send("secret/data/app", &cas(1, 2), 2).unwrap();
    let delete =
        bench.session_request(Operation::Delete, "secret/data/app", &cas(0, 1), &session, 1);
    assert_eq!(code(bench.send(&delete)), ErrorCode::Conflict);
}

#[test]
fn a_delete_that_changed_nothing_is_not_run_again() {
    let bench = Bench::new();
    let session = bench.open_session();
    let delete =
        bench.session_request(Operation::Delete, "secret/data/app", &json!({}), &session, 1);
    bench.send(&delete).unwrap();
    bench.write("secret/data/app", &cas(0, 1)).unwrap();
    bench.send(&delete).unwrap();
    bench.read("secret/data/app").unwrap();
}

#[test]
fn a_session_must_be_open_and_used_with_its_token() {
    let bench = Bench::new();
    let session = bench.open_session();
    let never = bytes::Bytes::from_static(&[9; 16]);
    let request = bench.session_request(Operation::Write, "secret/data/app", &cas(0, 1), &never, 1);
    let error = bench.send(&request).unwrap_err();
    assert_eq!(error.code, ErrorCode::SessionUnknown);
    assert!(error.message.contains("open a new session"));
    assert_eq!(code(bench.read("secret/data/app")), ErrorCode::NotFound);

    let mut request =
        bench.session_request(Operation::Write, "secret/data/app", &cas(0, 1), &session, 1);
    request.token = Some(Token::new("hvs.another".into()));
    assert_eq!(code(bench.send(&request)), ErrorCode::PermissionDenied);

    bench.write("sys/sessions/close", &json!({"session": hex::encode(&session)})).unwrap();
    assert_eq!(bench.ledger.session_count(), 0);
    let request =
        bench.session_request(Operation::Write, "secret/data/app", &cas(0, 1), &session, 1);
    assert_eq!(code(bench.send(&request)), ErrorCode::SessionUnknown);
}

#[test]
fn sessions_are_limited_per_token() {
    let bench = Bench::new();
    let open = |_| bench.write("sys/sessions/open", &json!({})).err();
    let limit = usize::from(SESSION_SHARES) * SESSIONS_MAX;
    let full = (0..=limit).find_map(open).unwrap();
    assert_eq!(full.code, ErrorCode::Busy);
    assert_eq!(full.data.as_deref(), Some(&br#"{"session_limit":true}"#[..]));
    assert!(
        bench.ledger.session_count() > SESSIONS_MAX,
        "a token's sessions are spread over several owners"
    );
}

#[test]
fn session_ttls_and_ids_are_validated() {
    let bench = Bench::new();
    let opened = bench.write("sys/sessions/open", &json!({"ttl_ms": "60000"})).unwrap();
    assert_eq!(opened["ttl_ms"], 60_000);
    for ttl_ms in [1, 999, 3_600_001] {
        assert_invalid(bench.write("sys/sessions/open", &json!({"ttl_ms": ttl_ms})));
    }
    for session in ["", "zz", "00"] {
        assert_invalid(bench.write("sys/sessions/close", &json!({"session": session})));
    }
}

#[test]
fn a_request_number_below_the_low_water_mark_is_refused() {
    let bench = Bench::new();
    let session = bench.open_session();
    let mut request =
        bench.session_request(Operation::Write, "secret/data/app", &cas(0, 1), &session, 1);
    let Some(Idempotency::Numbered(number)) = &mut request.idempotency else { unreachable!() };
    number.low_water = 2;
    assert_invalid(bench.send(&request));
}

#[test]
fn reads_ignore_request_numbers() {
    let bench = Bench::new();
    bench.write("secret/data/app", &cas(0, 1)).unwrap();
    let never = bytes::Bytes::from_static(&[9; 16]);
    let request = bench.session_request(Operation::Read, "secret/data/app", &json!({}), &never, 1);
    bench.send(&request).unwrap();
}

fn key(text: &str) -> Option<Idempotency> {
    Some(Idempotency::Keyed(IdempotencyKey::new(text).unwrap()))
}

fn keyed(bench: &Bench, operation: Operation, path: &str, body: &Value, text: &str) -> Request {
    Request { idempotency: key(text), ..bench.json_request(operation, path, body) }
}

fn put(bench: &Bench, body: &Value, text: &str) -> Request {
    keyed(bench, Operation::Write, "secret/data/app", body, text)
}

fn current_version(bench: &Bench) -> Value {
    bench.read("secret/metadata/app").unwrap()["current_version"].clone()
}

#[test]
fn a_keyed_request_runs_once_across_nodes() {
    let bench = Bench::new();
    let request = put(&bench, &json!({"data": {"value": 1}}), "k-1");
    let first = bench.send(&request).unwrap();
    for again in [bench.send(&request).unwrap(), finish(bench.peer().execute(&request)).unwrap()] {
        assert_eq!((again.revision, &again.data), (first.revision, &first.data));
    }
    assert_eq!(current_version(&bench), 1);
    bench.send(&put(&bench, &json!({"data": {"value": 1}}), "k-2")).unwrap();
    assert_eq!(current_version(&bench), 2, "another key is another request");
}

#[test]
fn a_create_only_caller_gets_its_first_response_and_cannot_update() {
    let bench = Bench::new();
    let allow = |capability: &str| {
        let policy = format!("path \"secret/data/app\" {{ capabilities = [\"{capability}\"] }}");
        bench.write_policy("once", &policy);
    };
    allow("create");
    let token = bench.create_token(&json!({"policies": ["once"], "num_uses": 2}));
    let send = |key| {
        let token = Some(Token::new(token.clone()));
        bench.send(&Request { token, ..put(&bench, &json!({"data": {"value": 1}}), key) })
    };
    let first = send("k-1").unwrap();
    assert_eq!(send("k-1").unwrap().data, first.data);
    assert_eq!(code(send("k-2")), ErrorCode::PermissionDenied);
    assert_eq!(current_version(&bench), 1);
    assert_eq!(send("k-1").unwrap().data, first.data, "the denial consumed no use");
    allow("read");
    assert_eq!(code(send("k-1")), ErrorCode::PermissionDenied, "a replay is authorized again");
}

/// Loses the reply to the `nth` commit from now.
fn lose_reply(bench: &Bench, nth: i32) {
    let ledger = bench.ledger.clone();
    let mut before = nth;
    let mut count = move || {
        before -= 1;
        ledger.faults.lock().unwrap().lose_reply = before == 0;
    };
    count();
    // The hook runs during each commit, so it sets the fault for the next one.
    bench.before_commit(count);
}

/// The first log entry registers the key, and the second runs the request.
#[test]
fn a_keyed_request_runs_once_whichever_reply_is_lost() {
    for (nth, expected) in [(1, ErrorCode::Unavailable), (2, ErrorCode::OutcomeUnknown)] {
        let bench = Bench::new();
        let request = put(&bench, &cas(0, 1), "k");
        lose_reply(&bench, nth);
        assert_eq!(code(bench.send(&request)), expected, "{nth}");
        let data = parsed(bench.send(&request).unwrap().data);
        assert_eq!(data["version"], 1);
        assert_eq!(current_version(&bench), 1);
        bench.send(&request).unwrap();
        assert_eq!(current_version(&bench), 1);
    }
}

#[test]
fn a_key_cannot_be_reused_for_another_request() {
    let bench = Bench::new();
    let body = json!({"data": {"value": 1}});
    bench.send(&put(&bench, &body, "k")).unwrap();
    let others = [
        put(&bench, &json!({"data": {"value": 2}}), "k"),
        keyed(&bench, Operation::Write, "secret/data/other", &body, "k"),
        keyed(&bench, Operation::Delete, "secret/data/app", &body, "k"),
        keyed(&bench, Operation::Patch, "secret/data/app", &body, "k"),
    ];
    for other in others {
        let refusal = bench.send(&other).unwrap_err();
        assert_eq!(refusal.code, ErrorCode::Conflict);
        assert!(refusal.message.contains("use a new key"), "{}", refusal.message);
    }
    assert_eq!(current_version(&bench), 1);
    assert_eq!(code(bench.read("secret/data/other")), ErrorCode::NotFound);
}

#[test]
fn keys_are_scoped_to_their_token() {
    let bench = Bench::new();
    let create = keyed(&bench, Operation::Write, "auth/token/create", &json!({}), "k");
    let auth = bench.send(&create).unwrap().auth.unwrap();
    assert_eq!(bench.send(&create).unwrap().auth.as_ref(), Some(&auth), "the same token");
    let auth: Value = serde_json::from_slice(&auth).unwrap();
    let text = auth["client_token"].as_str().unwrap();
    let disk = bench.ledger.all_bytes();
    assert!(!disk.windows(text.len()).any(|part| part == text.as_bytes()), "it is encrypted");

    // Another token learns neither the response nor that the key was used.
    for body in [json!({}), json!({"policies": ["default"]})] {
        let theirs = keyed(&bench, Operation::Write, "auth/token/create", &body, "k");
        let theirs = Request { token: Some(Token::new(text.to_owned())), ..theirs };
        if body == json!({}) {
            let created = parsed(bench.send(&theirs).unwrap().auth);
            assert_ne!(created["client_token"], text);
        } else {
            assert_eq!(
                code(bench.send(&theirs)),
                ErrorCode::Conflict,
                "this token has used the key"
            );
        }
    }
}

#[test]
fn a_keyed_request_replays_a_refusal_but_not_a_transient_failure() {
    let bench = Bench::new();
    let request = put(&bench, &cas(1, 1), "k");
    bench.fail_next_commit(LedgerError::Unavailable);
    assert_eq!(code(bench.send(&request)), ErrorCode::Unavailable);
    assert_eq!(code(bench.send(&request)), ErrorCode::CasMismatch);
    bench.write("secret/data/app", &cas(0, 1)).unwrap();
    assert_eq!(code(bench.send(&request)), ErrorCode::CasMismatch);
    assert_eq!(current_version(&bench), 1);
}

#[test]
fn a_key_expires_two_minutes_after_its_last_use() {
    let bench = Bench::new();
    let request = put(&bench, &json!({"data": {"value": 1}}), "k");
    for _ in 0..3 {
        bench.send(&request).unwrap();
        bench.advance_clock_ms(119_000);
    }
    assert_eq!(current_version(&bench), 1);
    bench.advance_clock_ms(2_000);
    bench.send(&request).unwrap();
    assert_eq!(current_version(&bench), 2);
    bench.advance_clock_ms(121_000);
    bench.write("secret/data/app", &json!({"data": {}})).unwrap();
    assert_eq!(bench.ledger.session_count(), 0, "the key is deleted");
}

/// One token that reaches its limit does not affect another.
#[test]
fn keys_are_limited_per_token() {
    let bench = Bench::new();
    let send = |number: usize| {
        bench.send(&put(&bench, &json!({"data": {"value": number}}), &format!("k-{number}")))
    };
    let full = (0..10_000).find_map(|number| send(number).err()).unwrap();
    assert_eq!(full.code, ErrorCode::Busy);
    assert!(full.message.contains("nothing was executed"), "{}", full.message);
    let kept = bench.ledger.session_count();
    assert!(kept <= 32 * SESSIONS_MAX, "{kept}");
    assert_eq!(current_version(&bench), kept, "one version for each accepted key");

    bench.send(&put(&bench, &json!({"data": {"value": 0}}), "k-0")).unwrap();
    assert_eq!(current_version(&bench), kept, "no key is evicted early");
    bench.open_session();
    let token = Some(Token::new(bench.create_token(&json!({}))));
    let theirs = put(&bench, &json!({"data": {"value": 0}}), "k-0");
    bench.send(&Request { token, ..theirs }).unwrap();
    assert_eq!(current_version(&bench), kept + 1);
}

#[test]
fn unsupported_routes_refuse_keys_and_reads_ignore_them() {
    let bench = Bench::new();
    let step_down = keyed(&bench, Operation::Write, "sys/step-down", &json!({}), "k");
    let refusal = bench.send(&step_down).unwrap_err();
    assert_eq!(refusal.code, ErrorCode::InvalidRequest);
    assert!(refusal.message.contains("does not support Idempotency-Key"), "{}", refusal.message);

    let stranger = Some(Token::new("hvs.nobody".to_owned()));
    let request = put(&bench, &json!({"data": {}}), "k");
    let result = bench.send(&Request { token: stranger, ..request });
    assert_eq!(code(result), ErrorCode::PermissionDenied);
    bench.write("secret/data/app", &json!({"data": {}})).unwrap();
    bench.send(&keyed(&bench, Operation::Read, "secret/data/app", &json!({}), "k")).unwrap();
    let body = json!({"paths": ["secret/data/app"]});
    bench.send(&keyed(&bench, Operation::Write, "sys/capabilities-self", &body, "k")).unwrap();
    assert_eq!(bench.ledger.session_count(), 0, "no key was stored");
}

#[test]
fn a_key_is_1_to_255_visible_ascii_characters() {
    let longest = "k".repeat(255);
    for text in ["k", "\"8e03978e-40d5-43e8-bc93-6894a57f9324\"", &longest] {
        assert_eq!(IdempotencyKey::new(text).unwrap().as_str(), text);
    }
    let too_long = "k".repeat(256);
    for text in ["", " ", "a b", "a\tb", "é", "a\u{7f}", &too_long] {
        let refusal = IdempotencyKey::new(text).unwrap_err();
        assert_eq!(refusal.code, ErrorCode::InvalidRequest);
        assert!(refusal.message.contains("1 to 255 visible"), "{}", refusal.message);
    }
}

/// Otherwise an unauthenticated caller could fill the state, because any string could own keys.
#[test]
fn a_route_that_does_not_check_the_token_refuses_keys() {
    let bench = Bench::new();
    let before = bench.ledger.revision();
    for token in [None, Some(Token::new("made-up".into()))] {
        let open = keyed(&bench, Operation::Write, "sys/mfa/validate", &json!({}), "k");
        let refusal = bench.send(&Request { token, ..open }).unwrap_err();
        assert_eq!(refusal.message, KEY_NOT_KEPT);
    }
    assert_eq!(bench.ledger.revision(), before);
}

#[test]
fn opening_and_closing_a_session_consumes_no_token_use() {
    let bench = Bench::new();
    let once = json!({"policies": ["default"], "num_uses": 1});
    let token = bench.create_token(&once);
    let write = |path: &str, body: &Value| bench.post_as(&token, path, body);
    let opened = write("sys/sessions/open", &json!({})).unwrap();
    let opened = parsed(opened.data);
    write("sys/sessions/close", &json!({"session": opened["session"]})).unwrap();
    write("cubbyhole/a", &json!({"n": 1})).unwrap();
    assert_eq!(code(write("sys/sessions/open", &json!({}))), ErrorCode::PermissionDenied);
}

#[test]
fn a_key_caps_the_time_limit() {
    let bench = Bench::new();
    let mut request = bench.request(Operation::Write, "secret/data/app", b"{}");
    request.time_limit = Duration::from_secs(90);
    assert_eq!(time_limit(&request), Duration::from_secs(90));
    request.idempotency = Some(Idempotency::Keyed(IdempotencyKey::new("k").unwrap()));
    assert_eq!(time_limit(&request), Duration::from_secs(60));
    request.time_limit = Duration::from_secs(1);
    assert_eq!(time_limit(&request), Duration::from_secs(1));
}
