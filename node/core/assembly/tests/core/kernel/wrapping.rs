//! Response wrapping.

use std::sync::atomic::Ordering;

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{ECDSA_P521_SHA512_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use conclave_core::testing::{Bench, assert_invalid, client_token, code, parsed};
use conclave_kernel::request::{Wrap, WrapFormat};
use conclave_kernel::testing::finish;
use conclave_kernel::tokens::{self, NewToken, SECOND_USE};
use conclave_kernel::transaction::update;
use conclave_kernel::{Error, ErrorCode, Operation, Request, Response, Token};
use futures::future::join_all;
use serde_json::{Value, json};

const NOT_VALID: &str = "wrapping token is not valid or does not exist";

fn wrapped_request(
    bench: &Bench,
    operation: Operation,
    path: &str,
    body: &Value,
    ttl_s: u64,
) -> Request {
    let mut request = bench.json_request(operation, path, body);
    if operation.reads() {
        request.body = bytes::Bytes::new();
    }
    request.wrap = Some(Wrap { ttl_ms: ttl_s * 1000, format: WrapFormat::Token });
    request
}

/// Reads `path` with response wrapping, and returns the `wrap_info`.
fn wrap_read(bench: &Bench, path: &str) -> Value {
    info(&bench.send(&wrapped_request(bench, Operation::Read, path, &Value::Null, 60)).unwrap())
}

fn unwrap_token(bench: &Bench, token: &str) -> Result<Response, Error> {
    bench.post("sys/wrapping/unwrap", &json!({ "token": token }))
}

fn bench_with_secret() -> Bench {
    let bench = Bench::new();
    bench.write("secret/data/app", &json!({"data": {"x": "canary"}})).unwrap();
    bench
}

/// The `wrap_info` of a response, which must not contain the wrapped data.
fn info(response: &Response) -> Value {
    assert!(response.data.is_none() && response.auth.is_none());
    serde_json::from_slice(response.wrap_info.as_ref().expect("it is wrapped")).unwrap()
}

fn token(info: &Value) -> &str {
    info["token"].as_str().unwrap()
}

fn data(response: &Response) -> Value {
    serde_json::from_slice(response.data.as_ref().unwrap()).unwrap()
}

/// Checks for the error that Vault clients expect for an invalid wrapping token.
fn refused(result: Result<Response, Error>) {
    let error = result.unwrap_err();
    assert_eq!((error.code, error.message.as_str()), (ErrorCode::InvalidRequest, NOT_VALID));
    assert_eq!(error.alarm, None, "the caller must not see the alarm");
}

#[test]
fn a_wrapped_response_is_unwrapped_once() {
    let bench = bench_with_secret();
    let info = wrap_read(&bench, "secret/data/app");
    assert!(token(&info).starts_with("hvs."), "{info}");
    assert_eq!((&info["ttl"], &info["creation_path"]), (&json!(60), &json!("secret/data/app")));
    assert!(info["creation_time"].as_str().unwrap().starts_with("2018-"));
    assert_eq!(info.get("wrapped_accessor"), None);

    let body = json!({"token": token(&info)});
    let found = bench.write("sys/wrapping/lookup", &body).unwrap();
    assert_eq!(
        (&found["creation_ttl"], &found["creation_path"]),
        (&json!(60), &info["creation_path"])
    );
    assert_eq!(data(&unwrap_token(&bench, token(&info)).unwrap())["data"]["x"], "canary");
    refused(unwrap_token(&bench, token(&info)));
    refused(bench.post("sys/wrapping/lookup", &body));
}

/// No other token is needed. Old clients read `cubbyhole/response` instead.
#[test]
fn a_wrapping_token_unwraps_its_own_response() {
    let bench = bench_with_secret();
    let unwrap = |token: &str| bench.post_as(token, "sys/wrapping/unwrap", &json!({}));
    let info = wrap_read(&bench, "secret/data/app");
    // A denied request does not consume the token.
    let other = bench.get_as(token(&info), "secret/data/app");
    assert_eq!(code(other), ErrorCode::PermissionDenied);
    let both = json!({"token": token(&info)});
    let result = bench.post_as(token(&info), "sys/wrapping/unwrap", &both);
    assert_eq!(data(&result.unwrap())["data"]["x"], "canary");
    refused(unwrap(token(&info)));

    let info = wrap_read(&bench, "secret/data/app");
    let path = "cubbyhole/response";
    let response = bench.get_as(token(&info), path).unwrap();
    let envelope: Value =
        serde_json::from_str(data(&response)["response"].as_str().unwrap()).unwrap();
    assert_eq!(envelope["data"]["data"]["x"], "canary");
    refused(unwrap(token(&info)));
    let second = bench.get_as(token(&info), path);
    assert_eq!(code(second), ErrorCode::PermissionDenied);

    let mut lookup = bench.request(Operation::Read, "sys/wrapping/lookup", b"");
    let info = wrap_read(&bench, "secret/data/app");
    lookup.token = Some(Token::new(token(&info).to_owned()));
    assert_eq!(data(&bench.send(&lookup).unwrap())["creation_ttl"], 60);
    lookup.token = None;
    refused(bench.send(&lookup));
}

#[test]
fn a_wrapped_token_can_be_revoked_before_it_is_unwrapped() {
    let bench = Bench::new();
    let wrapped =
        wrapped_request(&bench, Operation::Write, "auth/token/create", &json!({"ttl": "1h"}), 60);
    let info = info(&bench.send(&wrapped).unwrap());
    let accessor = json!({"accessor": info["wrapped_accessor"]});
    bench.write("auth/token/revoke-accessor", &accessor).unwrap();
    let auth = parsed(unwrap_token(&bench, token(&info)).unwrap().auth);
    assert_eq!(auth["lease_duration"], 3600);
    assert!(!bench.is_valid_token(&client_token(&auth)));
}

#[test]
fn empty_responses_and_errors_are_not_wrapped() {
    let bench = bench_with_secret();
    let result =
        bench.send(&wrapped_request(&bench, Operation::Delete, "secret/data/app", &json!({}), 60));
    assert!(result.unwrap().is_empty());
    assert!(bench.read("secret/data/app").unwrap_err().data.is_some());
    let deleted =
        bench.send(&wrapped_request(&bench, Operation::Read, "secret/data/app", &json!({}), 60));
    assert!(deleted.is_err_and(|error| error.code == ErrorCode::NotFound && error.data.is_none()));
    let hint = bench.send(&wrapped_request(&bench, Operation::Read, "secret/app", &json!({}), 60));
    assert!(hint.is_err_and(|error| error.data.is_some_and(|data| data == "null")));
    let missing = wrapped_request(&bench, Operation::Read, "secret/data/none", &json!({}), 60);
    assert_eq!(code(bench.send(&missing)), ErrorCode::NotFound);
    let outside = wrapped_request(&bench, Operation::Write, "sys/step-down", &json!({}), 60);
    assert_invalid(bench.send(&outside));
    assert!(bench.node.actions.lock().unwrap().is_empty(), "it was not executed");
    let plain = bench.write("sys/wrapping/wrap", &json!({"a": 1})).unwrap_err();
    assert_eq!(plain.message, "endpoint requires response wrapping to be used");
}

#[test]
fn forged_rewrapped_and_expired_wrapping_tokens_are_refused() {
    let bench = bench_with_secret();
    let forged = json!({"policies": ["response-wrapping"], "num_uses": 1});
    assert_invalid(bench.write("auth/token/create", &forged));
    let rules = json!({"policy": "path \"*\" { capabilities = [\"read\"] }"});
    for path in ["sys/policies/acl/response-wrapping", "sys/policy/response-wrapping"] {
        assert_invalid(bench.write(path, &rules));
    }
    let other = bench.create_token(&json!({"num_uses": 1, "no_default_policy": true}));
    for token in [other.as_str(), "hvs.000000000000000000000000", "x", &bench.root_token] {
        refused(unwrap_token(&bench, token));
    }

    let sent =
        wrapped_request(&bench, Operation::Write, "sys/wrapping/wrap", &json!({"a": 1.50}), 90);
    let first = info(&bench.send(&sent).unwrap());
    let rewrap = |info: &Value, ttl: Option<u64>| {
        let body = json!({"token": token(info)});
        let mut request =
            wrapped_request(&bench, Operation::Write, "sys/wrapping/rewrap", &body, 1);
        request.wrap = ttl.map(|ttl| Wrap { ttl_ms: ttl * 1000, format: WrapFormat::Token });
        bench.send(&request)
    };
    let second = info(&rewrap(&first, None).unwrap());
    assert_eq!((&second["ttl"], &second["creation_path"]), (&json!(90), &first["creation_path"]));
    refused(unwrap_token(&bench, token(&first)));
    refused(rewrap(&first, None));
    let third = info(&rewrap(&second, Some(30)).unwrap());
    assert_eq!(third["ttl"], 30);
    let fourth = info(&rewrap(&third, Some(600)).unwrap());
    assert_eq!(fourth["ttl"], 30, "a rewrap cannot extend the TTL");
    let response = unwrap_token(&bench, token(&fourth)).unwrap();
    assert_eq!(response.data.as_deref(), Some(&br#"{"a":1.5}"#[..]));

    let info = wrap_read(&bench, "secret/data/app");
    bench.advance_clock_s(61);
    refused(unwrap_token(&bench, token(&info)));
}

#[test]
fn wrapping_ttl_limits_of_a_policy_apply_on_every_route() {
    let bench = bench_with_secret();
    let rule = |path: &str| {
        format!(
            "path \"{path}\" {{ capabilities = [\"create\", \"read\", \"update\", \"list\"]\n\
             min_wrapping_ttl = \"30s\"\n max_wrapping_ttl = \"90s\" }}\n"
        )
    };
    let paths =
        ["secret/*", "auth/token/create", "sys/wrapping/*", "sys/mounts", "sys/policies/acl/x"];
    let policy = paths.map(rule).concat();
    bench.write_policy("bounded", &policy);
    let caller = bench.create_token(&json!({"policies": ["bounded"], "no_default_policy": true}));
    let send = |operation, path: &str, ttl_s: u64| {
        let body = json!({"data": {"x": 1}});
        let mut request = wrapped_request(&bench, operation, path, &body, ttl_s);
        request.token = Some(Token::new(caller.clone()));
        request.wrap = request.wrap.filter(|_| ttl_s > 0);
        bench.send(&request)
    };
    for (operation, path) in [
        (Operation::Read, "secret/data/app"),
        (Operation::Write, "secret/data/app"),
        (Operation::Write, "secret/data/new"),
        (Operation::List, "secret/metadata/"),
        (Operation::Write, "auth/token/create"),
        (Operation::Read, "sys/mounts"),
        (Operation::Write, "sys/wrapping/wrap"),
    ] {
        for ttl_s in [0, 29, 91] {
            let refused = code(send(operation, path, ttl_s));
            assert_eq!(refused, ErrorCode::PermissionDenied, "{path} {ttl_s}");
        }
        assert!(send(operation, path, 60).unwrap().wrap_info.is_some(), "{path}");
    }
    // A rewrap keeps the shorter TTL, which is below the policy's minimum.
    let short = wrapped_request(&bench, Operation::Read, "secret/data/app", &json!({}), 10);
    let short = info(&bench.send(&short).unwrap());
    let body = json!({"token": token(&short)});
    let mut rewrap = wrapped_request(&bench, Operation::Write, "sys/wrapping/rewrap", &body, 60);
    rewrap.token = Some(Token::new(caller.clone()));
    assert_eq!(code(bench.send(&rewrap)), ErrorCode::PermissionDenied);
    assert!(unwrap_token(&bench, token(&short)).is_ok(), "it is still wrapped");
}

#[test]
fn one_of_many_concurrent_unwraps_on_three_nodes_succeeds() {
    let bench = bench_with_secret();
    let cores = [bench.core.clone(), bench.peer(), bench.peer()];
    let info = wrap_read(&bench, "secret/data/app");
    let body = json!({"token": token(&info)});
    let request = bench.json_request(Operation::Write, "sys/wrapping/unwrap", &body);
    let results = finish(join_all((0..64).map(|index| cores[index % 3].execute(&request))));
    assert_eq!(results.iter().filter(|result| result.is_ok()).count(), 1);
    results.into_iter().filter(Result::is_err).for_each(refused);
}

/// They may have been used after the backup was taken.
#[test]
fn a_restore_invalidates_wrapping_and_limited_use_tokens() {
    let bench = bench_with_secret();
    let info = wrap_read(&bench, "secret/data/app");
    let limited = bench.create_token(&json!({"policies": ["root"], "num_uses": 5}));
    let other = bench.create_token(&json!({"policies": ["root"]}));
    assert!(bench.is_valid_token(&limited));
    bench.ledger.restore();
    assert!(!bench.is_valid_token(&limited) && bench.is_valid_token(&other));
    refused(unwrap_token(&bench, token(&info)));
}

/// The record is kept until then to detect a second use.
#[test]
fn a_used_wrapping_token_is_swept_when_it_expires() {
    let bench = bench_with_secret();
    let info = wrap_read(&bench, "secret/data/app");
    unwrap_token(&bench, token(&info)).unwrap();
    let hash = tokens::hash(&bench.barrier, token(&info)).unwrap();
    let is_kept = || {
        let mut tx = bench.transaction();
        tokens::load(&mut tx, &hash).unwrap().is_some()
    };
    let sweep = || {
        bench.write("auth/token/tidy", &json!({})).unwrap();
        bench.maintain(8);
    };
    sweep();
    assert!(is_kept());
    refused(unwrap_token(&bench, token(&info)));
    bench.advance_clock_s(61);
    sweep();
    assert!(!is_kept());
}

#[test]
fn a_jwt_wrapping_token_has_the_address_and_unwraps_once() {
    let bench = bench_with_secret();
    bench.world.wall_behind_ms.store(3_600_000, Ordering::Relaxed);
    let mut request = wrapped_request(&bench, Operation::Read, "secret/data/app", &json!({}), 60);
    request.wrap = Some(Wrap { ttl_ms: 60_000, format: WrapFormat::Jwt });
    let wrapped = info(&bench.send(&request).unwrap());
    let claims = token(&wrapped).split('.').nth(1).unwrap();
    let claims = base64::Engine::decode(&base64::engine::general_purpose::URL_SAFE_NO_PAD, claims);
    let claims: Value = serde_json::from_slice(&claims.unwrap()).unwrap();
    assert_eq!(
        (&claims["type"], &claims["addr"]),
        (&json!("wrapping"), &json!("https://127.0.0.1:8200"))
    );
    assert_eq!(claims["iat"], bench.kernel().wall_ms() / 1000);
    assert_eq!(claims["exp"].as_u64().unwrap() - claims["iat"].as_u64().unwrap(), 60);
    let path = "sys/wrapping/unwrap";
    let response = bench.post_as(token(&wrapped), path, &json!({})).unwrap();
    assert_eq!(data(&response)["data"]["x"], "canary");
    refused(unwrap_token(&bench, token(&wrapped)));
    refused(unwrap_token(&bench, claims["jti"].as_str().unwrap()));

    // Data from the caller is never wrapped in a signed token.
    request = wrapped_request(&bench, Operation::Write, "sys/wrapping/wrap", &json!({"a": 1}), 60);
    request.wrap = Some(Wrap { ttl_ms: 60_000, format: WrapFormat::Jwt });
    assert!(token(&info(&bench.send(&request).unwrap())).starts_with("hvs."));
}

#[test]
fn an_es512_wrapping_token_unwraps_only_with_the_imported_key() {
    let bench = bench_with_secret();
    let wrapped = wrap_read(&bench, "secret/data/app");
    let claims = json!({
        "accessor": "", "addr": "", "exp": 0, "iat": 0, "jti": token(&wrapped), "type": "wrapping",
    });
    let parts = [r#"{"alg":"ES512","typ":"JWT"}"#.to_owned(), claims.to_string()];
    let signed = parts.map(|part| BASE64_URL_SAFE_NO_PAD.encode(part)).join(".");
    let jwt_of = |key: &EcdsaKeyPair| {
        let signature = key.sign(&SystemRandom::new(), signed.as_bytes()).unwrap();
        format!("{signed}.{}", BASE64_URL_SAFE_NO_PAD.encode(signature))
    };
    let make_key = || EcdsaKeyPair::generate(&ECDSA_P521_SHA512_FIXED_SIGNING).unwrap();
    let (imported, other) = (make_key(), make_key());
    refused(unwrap_token(&bench, &jwt_of(&imported)));
    let point = imported.public_key().as_ref();
    finish(update(&bench.barrier, |tx, _| tokens::import::wrapping_key(tx, point))).unwrap();
    refused(unwrap_token(&bench, &jwt_of(&other)));
    assert_eq!(data(&unwrap_token(&bench, &jwt_of(&imported)).unwrap())["data"]["x"], "canary");
}

/// Operators' alert rules match this name in logs and metrics.
#[test]
fn the_alarm_keeps_its_name() {
    assert_eq!(SECOND_USE, "wrapping_token_used_twice");
}

#[test]
fn an_unauthenticated_caller_cannot_store_a_wrapped_response() {
    let bench = Bench::new();
    let mut request =
        wrapped_request(&bench, Operation::Read, "sys/internal/ui/mounts", &Value::Null, 60);
    let wrapping = token(&info(&bench.send(&request).unwrap())).to_owned();
    let before = bench.ledger.revision();
    for token in [None, Some(Token::new(wrapping))] {
        request.token = token;
        assert_invalid(bench.send(&request));
    }
    assert_eq!(bench.ledger.revision(), before);
}

#[test]
fn a_wrapping_token_does_not_rewrap_itself() {
    let bench = bench_with_secret();
    let info = wrap_read(&bench, "secret/data/app");
    refused(bench.post_as(token(&info), "sys/wrapping/rewrap", &json!({})));
    unwrap_token(&bench, token(&info)).unwrap();
}

/// As in OpenBao, a caller may wrap an unwrapped response for any TTL. A lookup then shows another
/// creation path, which reveals the interception.
#[test]
fn a_wrapped_unwrap_has_its_own_creation_path() {
    let bench = bench_with_secret();
    let first = wrap_read(&bench, "secret/data/app");
    let (path, body) = ("sys/wrapping/unwrap", json!({"token": token(&first)}));
    let second =
        info(&bench.send(&wrapped_request(&bench, Operation::Write, path, &body, 600)).unwrap());
    let found = bench.write("sys/wrapping/lookup", &json!({"token": token(&second)})).unwrap();
    assert_eq!((&found["creation_path"], &found["creation_ttl"]), (&json!(path), &json!(600)));
    refused(unwrap_token(&bench, token(&first)));
}

#[test]
fn opening_a_session_with_wrapping_consumes_a_token_use() {
    let bench = Bench::new();
    let once = bench.create_token(&json!({"policies": ["default"], "num_uses": 1}));
    let mut open = wrapped_request(&bench, Operation::Write, "sys/sessions/open", &json!({}), 60);
    open.token = Some(Token::new(once));
    assert!(bench.send(&open).unwrap().wrap_info.is_some());
    assert_eq!(code(bench.send(&open)), ErrorCode::PermissionDenied);
}

/// Its policy forbids sessions. A token that is built with `default` shows that opening one would
/// also consume its use.
#[test]
fn a_wrapping_token_cannot_open_a_session_without_consuming_its_use() {
    let bench = bench_with_secret();
    let open = |token: &str| bench.post_as(token, "sys/sessions/open", &json!({}));
    let info = wrap_read(&bench, "secret/data/app");
    assert_eq!(code(open(token(&info))), ErrorCode::PermissionDenied);

    let created = finish(update(&bench.barrier, |tx, now_ms| {
        let new = NewToken { num_uses: 1, wraps: true, ..NewToken::default() };
        tokens::create(&bench.barrier, &bench.ports, tx, new, now_ms)
    }));
    let by_hand = created.unwrap().text;
    open(by_hand.as_str()).unwrap();
    assert_eq!(code(open(by_hand.as_str())), ErrorCode::PermissionDenied);
}
