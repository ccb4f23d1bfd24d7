//! Identity tokens and the OIDC provider, tested through a whole core.

use std::sync::atomic::Ordering;

use aws_lc_rs::digest::{SHA256, digest};
use conclave_kernel::testing::finish;
use conclave_kernel::tokens::{self, NewToken};
use conclave_kernel::transaction::update;
use conclave_kernel::{Error, ErrorCode, Operation, Response, Token, errors, rows};
use conclave_oidc::testing;
use serde_json::{Value, json};

use crate::testing::{Bench, assert_invalid, code as code_of, parsed};

const ISSUER: &str = "https://127.0.0.1:8200/v1/identity/oidc";

struct Caller {
    entity_id: String,
    token: String,
}

/// Creates an entity, and a token for it that may read and update everything.
fn new_caller(bench: &Bench, name: &str) -> Caller {
    let entity = json!({"name": name, "metadata": {"team": "blue"}});
    let created = bench.write("identity/entity", &entity).unwrap();
    let entity_id = created["id"].as_str().unwrap().to_owned();
    bench.write_policy("any", "path \"*\" { capabilities = [\"read\", \"update\"] }");
    let created = finish(update(&bench.barrier, |tx, now_ms| {
        let new = NewToken {
            policies: vec!["any".into()],
            path: "auth/test/login".into(),
            entity_id: entity_id.clone(),
            ..NewToken::default()
        };
        tokens::create(&bench.barrier, &bench.ports, tx, new, now_ms)
    }));
    Caller { entity_id, token: created.unwrap().text.to_string() }
}

fn send_fields(
    bench: &Bench,
    token: Option<&str>,
    operation: Operation,
    path: &str,
    fields: &Value,
) -> Result<Response, Error> {
    let reads = operation == Operation::Read;
    let body = if reads { String::new() } else { fields.to_string() };
    let mut request = bench.request(operation, path, body.as_bytes());
    request.token = token.map(|token| Token::new(token.to_owned()));
    for (name, value) in fields.as_object().filter(|_| reads).into_iter().flatten() {
        request.query.insert(name.clone(), value.as_str().unwrap().to_owned());
    }
    bench.send(&request)
}

/// Reads a path without a token.
fn read_public(bench: &Bench, path: &str) -> Value {
    data(send_fields(bench, None, Operation::Read, path, &json!({})).unwrap())
}

fn key_ids(bench: &Bench, path: &str) -> Vec<String> {
    let set = read_public(bench, path);
    let keys = set["keys"].as_array().unwrap().iter();
    keys.map(|key| key["kid"].as_str().unwrap().to_owned()).collect()
}

fn introspection_error(bench: &Bench, token: &str) -> Value {
    let response = bench.write("identity/oidc/introspect", &json!({"token": token})).unwrap();
    if response["active"] == true { Value::Null } else { response["error"].clone() }
}

fn identity_token(bench: &Bench, caller: &Caller) -> String {
    let path = "identity/oidc/token/r";
    let created =
        send_fields(bench, Some(&caller.token), Operation::Read, path, &json!({})).unwrap();
    data(created)["token"].as_str().unwrap().to_owned()
}

/// Runs maintenance on a new node, which checks the keys at once because it has no schedule
/// yet.
fn maintain_on_new_node(bench: &Bench) {
    finish(bench.peer().maintain()).unwrap();
}

fn data(response: Response) -> Value {
    parsed(response.data)
}

/// Verifies a token with the published key pairs of `key`, and returns its claims.
fn claims(bench: &Bench, key: &str, token: &str) -> Value {
    let claims = testing::verify(&mut bench.transaction(), key, token, bench.now_ms());
    Value::Object(claims.expect("a published key signed it"))
}

/// A bench with a role `r` on a key `k` that rotates each hour.
fn with_role(algorithm: &str) -> Bench {
    let bench = Bench::new();
    let key = json!({
        "algorithm": algorithm, "rotation_period": "1h", "verification_ttl": "2h",
        "allowed_client_ids": "*",
    });
    bench.write("identity/oidc/key/k", &key).unwrap();
    let template = r#"{"team": {{identity.entity.metadata.team}}}"#;
    let role = json!({"key": "k", "ttl": "2h", "client_id": "app", "template": template});
    bench.write("identity/oidc/role/r", &role).unwrap();
    bench
}

#[test]
fn an_identity_token_has_the_claims_of_its_entity() {
    for algorithm in ["RS256", "ES512", "EdDSA"] {
        let bench = with_role(algorithm);
        let caller = new_caller(&bench, "anna");
        let token = identity_token(&bench, &caller);
        let issued = claims(&bench, "k", &token);
        let now_s = issued["iat"].as_u64().unwrap();
        let expected = json!({
            "iss": ISSUER, "namespace": "root", "sub": caller.entity_id, "aud": "app",
            "iat": now_s, "exp": now_s + 7200, "team": "blue",
        });
        assert_eq!(issued, expected);
        assert_eq!(introspection_error(&bench, &token), Value::Null);
        let for_other = json!({"token": token, "client_id": "other"});
        assert_eq!(bench.write("identity/oidc/introspect", &for_other).unwrap()["active"], false);
        let (rest, _) = token.rsplit_once('.').unwrap();
        assert_eq!(
            introspection_error(&bench, &format!("{rest}.AAAA")),
            "unable to validate the token signature"
        );
        bench.advance_clock_s(7200 + 61);
        assert_eq!(
            introspection_error(&bench, &token),
            "error validating claims: token is expired"
        );
    }
}

#[test]
fn identity_tokens_require_an_enabled_entity() {
    let bench = with_role("ES256");
    assert_invalid(bench.read("identity/oidc/token/r"));
    let caller = new_caller(&bench, "anna");
    let token = identity_token(&bench, &caller);
    let entity = format!("identity/entity/id/{}", caller.entity_id);
    bench.write(&entity, &json!({"disabled": true})).unwrap();
    assert_eq!(introspection_error(&bench, &token), "entity is disabled");
    bench.delete(&entity).unwrap();
    assert_eq!(introspection_error(&bench, &token), "entity was not found");
}

#[test]
fn a_key_signs_only_for_its_allowed_clients() {
    let bench = with_role("ES256");
    let caller = new_caller(&bench, "anna");
    bench.write("identity/oidc/key/k", &json!({"allowed_client_ids": ["other"]})).unwrap();
    let path = "identity/oidc/token/r";
    assert_invalid(send_fields(&bench, Some(&caller.token), Operation::Read, path, &json!({})));
}

/// The next key pair is published in advance. The previous one stays until its tokens expire.
#[test]
fn the_leader_rotates_keys_and_their_tokens_stay_valid() {
    let bench = with_role("ES256");
    let caller = new_caller(&bench, "anna");
    let set = "identity/oidc/.well-known/keys";
    let first = identity_token(&bench, &caller);
    let before = key_ids(&bench, set);
    assert_eq!(before.len(), 2);
    bench.advance_clock_s(3599);
    maintain_on_new_node(&bench);
    assert_eq!(key_ids(&bench, set), before);
    bench.advance_clock_s(1);
    maintain_on_new_node(&bench);
    let after = key_ids(&bench, set);
    assert_eq!((after.len(), &after[0], &after[2]), (3, &before[1], &before[0]));
    let second = identity_token(&bench, &caller);
    for token in [&first, &second] {
        assert_eq!(introspection_error(&bench, token), Value::Null);
    }
    // The last token of the first pair expires two hours after the rotation.
    bench.advance_clock_s(7199);
    assert_eq!(key_ids(&bench, set).len(), 3);
    bench.advance_clock_s(1);
    assert_eq!(key_ids(&bench, set).len(), 2);
}

#[test]
fn a_rotation_with_a_zero_verification_ttl_invalidates_tokens() {
    let bench = with_role("ES256");
    let caller = new_caller(&bench, "anna");
    let token = identity_token(&bench, &caller);
    bench.write("identity/oidc/key/k/rotate", &json!({"verification_ttl": 0})).unwrap();
    assert_eq!(introspection_error(&bench, &token), "unable to validate the token signature");
    assert_eq!(introspection_error(&bench, &identity_token(&bench, &caller)), Value::Null);
}

#[test]
fn a_shorter_verification_ttl_applies_only_to_later_tokens() {
    let bench = with_role("ES256");
    let caller = new_caller(&bench, "anna");
    let token = identity_token(&bench, &caller);
    bench.write("identity/oidc/role/r", &json!({"ttl": 60})).unwrap();
    bench.write("identity/oidc/key/k", &json!({"verification_ttl": 60})).unwrap();
    bench.write("identity/oidc/key/k/rotate", &json!({})).unwrap();
    bench.advance_clock_s(7199);
    assert_eq!(introspection_error(&bench, &token), Value::Null);
}

#[test]
fn private_keys_are_deleted_on_rotation_and_with_their_key() {
    let bench = with_role("ES256");
    let count = || {
        let mut tx = bench.transaction();
        tx.list(&rows::oidc(&["private-keys"]), None, 99).unwrap().names.len()
    };
    assert_eq!(count(), 2);
    for _ in 0..3 {
        bench.write("identity/oidc/key/k/rotate", &json!({})).unwrap();
    }
    bench.write("identity/oidc/key/k", &json!({"algorithm": "EdDSA"})).unwrap();
    assert_eq!(count(), 2);
    let refused = bench.delete("identity/oidc/key/k").unwrap_err();
    assert!(refused.message.ends_with("referenced by these roles: r"), "{refused}");
    bench.delete("identity/oidc/role/r").unwrap();
    bench.delete("identity/oidc/key/k").unwrap();
    assert_eq!(count(), 0);
}

/// Generating a key pair takes up to a second.
#[test]
fn generated_key_pairs_are_reused_after_a_conflict() {
    let (bench, path) = (Bench::new(), "identity/oidc/key/k");
    bench.race(vec![bench.json_request(Operation::Write, path, &json!({"algorithm": "EdDSA"}))]);
    bench.write(path, &json!({"algorithm": "ES256"})).unwrap();
    assert_eq!(bench.read(path).unwrap()["algorithm"], "ES256");
    assert_eq!(bench.workers.0.load(Ordering::Relaxed), 4, "two pairs for each request");
}

#[test]
fn invalid_key_role_and_issuer_settings_are_refused() {
    let bench = with_role("ES256");
    for (path, body) in [
        ("key/k", json!({"verification_ttl": "1h"})),
        ("key/k", json!({"verification_ttl": "11h"})),
        ("key/k", json!({"rotation_period": 59})),
        ("key/k", json!({"algorithm": "none"})),
        ("key/-", json!({})),
        ("role/r", json!({"ttl": "3h"})),
        ("role/r", json!({"key": "none"})),
        ("role/new", json!({})),
        ("role/r", json!({"template": "{"})),
        ("config", json!({"issuer": "https://a/b"})),
    ] {
        let refused = bench.write(&format!("identity/oidc/{path}"), &body);
        assert_eq!(code_of(refused), ErrorCode::InvalidRequest, "{path} {body}");
    }
    let delete = bench.delete("identity/oidc/key/default");
    assert_invalid(delete);
}

#[test]
fn settings_are_read_as_they_were_written() {
    let bench = with_role("ES384");
    let key = json!({
        "algorithm": "ES384", "allowed_client_ids": ["*"], "rotation_period": 3600,
        "verification_ttl": 7200,
    });
    assert_eq!(bench.read("identity/oidc/key/k").unwrap(), key);
    let listed = bench.list("identity/oidc/key").unwrap();
    assert_eq!(listed, json!({"keys": ["default", "k"]}));
    let role = bench.read("identity/oidc/role/r").unwrap();
    assert_eq!((&role["client_id"], &role["ttl"]), (&json!("app"), &json!(7200)));
    bench.write("identity/oidc/config", &json!({"issuer": "https://id.example"})).unwrap();
    assert_eq!(
        bench.read("identity/oidc/config").unwrap(),
        json!({"issuer": "https://id.example"})
    );
    let discovery = read_public(&bench, "identity/oidc/.well-known/openid-configuration");
    assert_eq!(discovery["jwks_uri"], "https://id.example/v1/identity/oidc/.well-known/keys");
}

/// An OIDC client of the provider `p`.
struct Application {
    client_id: String,
    secret: Value,
}

const CALLBACK: &str = "https://app.example/cb";
const VERIFIER: &str = "dBjftJeZ4CVP-mB92K27uhbUJU1p1r_wW1gFWFOEjXk";

impl Application {
    fn new(bench: &Bench, kind: &str) -> Self {
        let scope = json!({"template": r#"{"team": {{identity.entity.metadata.team}}}"#});
        bench.write("identity/oidc/scope/team", &scope).unwrap();
        let key = json!({"algorithm": "ES256", "allowed_client_ids": "*"});
        bench.write("identity/oidc/key/k", &key).unwrap();
        let client = json!({
            "key": "k", "redirect_uris": CALLBACK, "assignments": "allow_all", "client_type": kind,
        });
        bench.write("identity/oidc/client/app", &client).unwrap();
        let client = bench.read("identity/oidc/client/app").unwrap();
        let client_id = client["client_id"].as_str().unwrap().to_owned();
        let provider = json!({"allowed_client_ids": client_id, "scopes_supported": "team"});
        bench.write("identity/oidc/provider/p", &provider).unwrap();
        Self { client_id, secret: client["client_secret"].clone() }
    }

    fn authorize_params(&self) -> Value {
        json!({
            "client_id": self.client_id, "redirect_uri": CALLBACK, "response_type": "code",
            "scope": "openid team other", "state": "s-1", "nonce": "n-1",
            "code_challenge_method": "S256",
            "code_challenge": rows::encode(digest(&SHA256, VERIFIER.as_bytes()).as_ref()),
        })
    }

    fn code(&self, bench: &Bench, caller: &Caller) -> String {
        let path = "identity/oidc/provider/p/authorize";
        let params = self.authorize_params();
        let response =
            send_fields(bench, Some(&caller.token), Operation::Read, path, &params).unwrap();
        let response = data(response);
        assert_eq!(response["state"], "s-1");
        response["code"].as_str().unwrap().to_owned()
    }

    fn exchange(&self, code: &str) -> Value {
        json!({
            "grant_type": "authorization_code", "code": code, "redirect_uri": CALLBACK,
            "code_verifier": VERIFIER, "client_id": self.client_id, "client_secret": self.secret,
        })
    }
}

const TOKEN: &str = "identity/oidc/provider/p/token";

fn redeem(bench: &Bench, exchange: &Value) -> Result<Value, String> {
    let result = send_fields(bench, None, Operation::Write, TOKEN, exchange);
    result.map(data).map_err(|error| {
        let body: Value = serde_json::from_slice(&error.data.expect("an OAuth error")).unwrap();
        body["error"].as_str().unwrap().to_owned()
    })
}

#[test]
fn a_scope_that_would_render_megabytes_is_refused() {
    let bench = Bench::new();
    let (app, caller) = (Application::new(&bench, "confidential"), new_caller(&bench, "anna"));
    let metadata = Value::from_iter((0..30).map(|key| (key.to_string(), "a".repeat(500))));
    bench.write("identity/entity/name/anna", &json!({"metadata": metadata})).unwrap();
    let claims = vec!["{{identity.entity.metadata}}"; 2200].join(",");
    let scope = json!({"template": format!(r#"{{"all": [{claims}]}}"#)});
    bench.write("identity/oidc/scope/team", &scope).unwrap();
    let exchange = app.exchange(&app.code(&bench, &caller));
    let error = send_fields(&bench, None, Operation::Write, TOKEN, &exchange).unwrap_err();
    assert_eq!(error.code, ErrorCode::InvalidRequest);
    assert!(error.message.contains("insert more than 524288 bytes"), "{error}");
}

#[test]
fn a_user_logs_in_with_the_authorization_code_flow() {
    let bench = Bench::new();
    let (app, caller) = (Application::new(&bench, "confidential"), new_caller(&bench, "anna"));
    let code = app.code(&bench, &caller);
    let tokens = redeem(&bench, &app.exchange(&code)).unwrap();
    assert_eq!((&tokens["token_type"], &tokens["expires_in"]), (&json!("Bearer"), &json!(86400)));
    let issued = claims(&bench, "k", tokens["id_token"].as_str().unwrap());
    assert_eq!(issued["iss"], format!("{ISSUER}/provider/p"));
    assert_eq!((&issued["sub"], &issued["aud"]), (&json!(caller.entity_id), &json!(app.client_id)));
    assert_eq!((&issued["nonce"], &issued["team"]), (&json!("n-1"), &json!("blue")));
    assert_eq!(issued["c_hash"].as_str().unwrap().len(), 22);
    let access = tokens["access_token"].as_str().unwrap();
    let userinfo = "identity/oidc/provider/p/userinfo";
    for operation in [Operation::Read, Operation::Write] {
        let about =
            data(send_fields(&bench, Some(access), operation, userinfo, &json!({})).unwrap());
        assert_eq!(about, json!({"sub": caller.entity_id, "team": "blue"}));
    }
    assert_eq!(key_ids(&bench, "identity/oidc/provider/p/.well-known/keys").len(), 2);
    assert!(key_ids(&bench, "identity/oidc/.well-known/keys").is_empty(), "no role uses the key");
    // The access token is valid only at this provider's userinfo, which accepts no other token.
    let own = "auth/token/lookup-self";
    let refused = send_fields(&bench, Some(access), Operation::Read, own, &json!({}));
    assert_eq!(code_of(refused), ErrorCode::PermissionDenied);
    let elsewhere = "identity/oidc/provider/default/userinfo";
    for (token, path) in
        [(Some(bench.root_token.as_str()), userinfo), (Some(access), elsewhere), (None, userinfo)]
    {
        let refused = send_fields(&bench, token, Operation::Read, path, &json!({})).unwrap_err();
        let message = String::from_utf8(refused.data.unwrap().to_vec()).unwrap();
        assert!(message.contains("\"invalid_token\""), "{message}");
    }
    bench.advance_clock_s(86400);
    let over = send_fields(&bench, Some(access), Operation::Read, userinfo, &json!({}));
    assert_eq!(code_of(over), ErrorCode::PermissionDenied);
}

/// This holds across nodes. A failed exchange by the client also spends the code.
#[test]
fn an_authorization_code_is_valid_once() {
    let bench = Bench::new();
    let (app, caller) = (Application::new(&bench, "confidential"), new_caller(&bench, "anna"));
    let code = app.code(&bench, &caller);
    redeem(&bench, &app.exchange(&code)).unwrap();
    assert_eq!(redeem(&bench, &app.exchange(&code)), Err("invalid_grant".into()));

    // Another node redeems the code between this node's check and its commit.
    let code = app.code(&bench, &caller);
    bench.race(vec![bench.request_as(None, Operation::Write, TOKEN, &app.exchange(&code))]);
    assert_eq!(redeem(&bench, &app.exchange(&code)), Err("invalid_grant".into()));

    for (field, wrong) in [
        ("code_verifier", json!("x".repeat(43))),
        ("code_verifier", json!("")),
        ("redirect_uri", json!("https://evil.example")),
    ] {
        let code = app.code(&bench, &caller);
        let mut exchange = app.exchange(&code);
        exchange[field] = wrong;
        redeem(&bench, &exchange).unwrap_err();
        assert_eq!(redeem(&bench, &app.exchange(&code)), Err("invalid_grant".into()), "{field}");
    }

    let code = app.code(&bench, &caller);
    bench.advance_clock_s(300);
    assert_eq!(redeem(&bench, &app.exchange(&code)), Err("invalid_grant".into()));

    // A restore may have lost the record that the code was redeemed.
    let code = app.code(&bench, &caller);
    bench.ledger.restore();
    assert_eq!(redeem(&bench, &app.exchange(&code)), Err("invalid_grant".into()));
}

#[test]
fn spent_codes_are_swept_when_they_expire() {
    let bench = Bench::new();
    let (app, caller) = (Application::new(&bench, "confidential"), new_caller(&bench, "anna"));
    let rows = || {
        let tx = bench.transaction();
        tx.survey(&rows::spent_codes(), 9).unwrap().names.len()
    };
    redeem(&bench, &app.exchange(&app.code(&bench, &caller))).unwrap();
    maintain_on_new_node(&bench);
    assert_eq!(rows(), 1);
    bench.advance_clock_s(300);
    bench.write("secret/data/a", &json!({"data": {}})).unwrap();
    maintain_on_new_node(&bench);
    assert_eq!(rows(), 0);
}

#[test]
fn the_token_endpoint_authenticates_the_client() {
    let bench = Bench::new();
    let (app, caller) = (Application::new(&bench, "confidential"), new_caller(&bench, "anna"));
    let code = app.code(&bench, &caller);
    for (field, wrong, error) in [
        ("client_secret", json!(""), "invalid_client"),
        ("client_secret", json!("hvo_secret_x"), "invalid_client"),
        ("client_id", json!("x/../y"), "invalid_client"),
        ("client_id", json!(""), "invalid_request"),
        ("grant_type", json!("password"), "unsupported_grant_type"),
    ] {
        let mut exchange = app.exchange(&code);
        exchange[field] = wrong;
        assert_eq!(redeem(&bench, &exchange), Err(error.into()), "{field}");
    }
    // Those failures did not spend the code.
    redeem(&bench, &app.exchange(&code)).unwrap();
}

#[test]
fn a_public_client_needs_its_verifier() {
    let bench = Bench::new();
    let (app, caller) = (Application::new(&bench, "public"), new_caller(&bench, "anna"));
    assert_eq!(app.secret, Value::Null);
    let path = "identity/oidc/provider/p/authorize";
    let mut params = app.authorize_params();
    params["code_challenge"] = "".into();
    let refused =
        send_fields(&bench, Some(&caller.token), Operation::Write, path, &params).unwrap_err();
    assert_eq!(refused.message, "PKCE is required for public clients");
    let code = app.code(&bench, &caller);
    let mut exchange = app.exchange(&code);
    exchange.as_object_mut().unwrap().remove("client_secret");
    redeem(&bench, &exchange).unwrap();
}

#[test]
fn an_invalid_or_unassigned_authorization_request_gets_no_code() {
    let bench = Bench::new();
    let (app, caller) = (Application::new(&bench, "confidential"), new_caller(&bench, "anna"));
    let refuse = |field: &str, value: Value| {
        let mut params = app.authorize_params();
        params[field] = value;
        let path = "identity/oidc/provider/p/authorize";
        let refused = send_fields(&bench, Some(&caller.token), Operation::Write, path, &params);
        let body = parsed(refused.unwrap_err().data);
        body["error"].as_str().unwrap().to_owned()
    };
    for (field, value, error) in [
        ("client_id", json!("none"), "invalid_client_id"),
        ("client_id", json!(""), "invalid_client_id"),
        ("redirect_uri", json!("https://evil.example/cb"), "invalid_redirect_uri"),
        ("response_type", json!("token"), "unsupported_response_type"),
        ("scope", json!("team"), "invalid_request"),
        ("request", json!("x"), "request_not_supported"),
        ("code_challenge_method", json!("S512"), "invalid_request"),
        ("code_challenge", json!("short"), "invalid_request"),
        ("max_age", json!(0), "invalid_request"),
    ] {
        assert_eq!(refuse(field, value), error, "{field}");
    }
    bench.advance_clock_s(10);
    assert_eq!(refuse("max_age", json!("5")), "max_age_violation");
    let few = json!({"entity_ids": "somebody"});
    bench.write("identity/oidc/assignment/few", &few).unwrap();
    bench.write("identity/oidc/client/app", &json!({"assignments": "few"})).unwrap();
    assert_eq!(refuse("state", json!("s")), "access_denied");
    let own = json!({"entity_ids": caller.entity_id});
    bench.write("identity/oidc/assignment/few", &own).unwrap();
    app.code(&bench, &caller);
}

#[test]
fn objects_in_use_cannot_be_deleted() {
    let bench = Bench::new();
    Application::new(&bench, "confidential");
    bench.write("identity/oidc/assignment/few", &json!({})).unwrap();
    bench.write("identity/oidc/client/app", &json!({"assignments": ["few"]})).unwrap();
    for path in
        ["scope/team", "key/k", "assignment/few", "assignment/allow_all", "provider/default"]
    {
        let path = format!("identity/oidc/{path}");
        let refused = bench.delete(&path);
        assert_eq!(code_of(refused), ErrorCode::InvalidRequest, "{path}");
    }
    for path in ["provider/p", "client/app", "scope/team", "key/k", "assignment/few"] {
        let path = format!("identity/oidc/{path}");
        bench.delete(&path).unwrap();
        assert_eq!(code_of(bench.read(&path)), ErrorCode::NotFound, "{path}");
    }
}

#[test]
fn a_null_verifier_counts_as_absent() {
    let bench = Bench::new();
    let (app, caller) = (Application::new(&bench, "confidential"), new_caller(&bench, "anna"));
    let mut params = app.authorize_params();
    params.as_object_mut().unwrap().retain(|name, _| !name.starts_with("code_challenge"));
    let path = "identity/oidc/provider/p/authorize";
    let given =
        data(send_fields(&bench, Some(&caller.token), Operation::Read, path, &params).unwrap());
    let mut exchange = app.exchange(given["code"].as_str().unwrap());
    exchange["code_verifier"] = Value::Null;
    redeem(&bench, &exchange).unwrap();
}

#[test]
fn a_client_of_another_namespace_cannot_spend_a_code() {
    let bench = Bench::new();
    let (app, caller) = (Application::new(&bench, "confidential"), new_caller(&bench, "anna"));
    bench.write("sys/namespaces/team", &json!({})).unwrap();
    let all = json!({"allowed_client_ids": "*"});
    let key = json!({"algorithm": "ES256", "allowed_client_ids": "*"});
    for (path, body) in [("key/k", key), ("client/app", json!({"key": "k"})), ("provider/p", all)] {
        bench.write(&format!("team/identity/oidc/{path}"), &body).unwrap();
    }
    let client = bench.read("team/identity/oidc/client/app").unwrap();
    let client_id = client["client_id"].as_str().unwrap().to_owned();
    let stranger = Application { client_id, secret: client["client_secret"].clone() };
    let code = app.code(&bench, &caller);
    let path = format!("team/{TOKEN}");
    let refused = send_fields(&bench, None, Operation::Write, &path, &stranger.exchange(&code));
    assert_eq!(refused.unwrap_err().message, "authorization grant is invalid or expired");
    redeem(&bench, &app.exchange(&code)).unwrap();
}

#[test]
fn tokens_carry_wall_time_when_the_cluster_time_is_ahead() {
    let bench = with_role("ES256");
    let caller = new_caller(&bench, "anna");
    let lookup = || {
        let path = "auth/token/lookup-self";
        data(send_fields(&bench, Some(&caller.token), Operation::Read, path, &json!({})).unwrap())
    };
    let before = lookup();
    bench.world.wall_behind_ms.store(3 * 3_600_000, Ordering::Relaxed);
    let wall_s = bench.kernel().wall_ms() / 1000;
    let token = identity_token(&bench, &caller);
    let issued = claims(&bench, "k", &token);
    assert_eq!([&issued["iat"], &issued["exp"]], [wall_s, wall_s + 7200]);
    assert_eq!(introspection_error(&bench, &token), Value::Null);
    let after = lookup();
    assert_eq!((&after["creation_time"], &after["ttl"]), (&json!(wall_s), &before["ttl"]));
}

#[test]
fn the_default_issuer_is_stored_once() {
    let bench = with_role("ES256");
    let move_to = |address: &str| *bench.node.api_addr.lock().unwrap() = Some(address.to_owned());
    let issuers = || {
        ["", "/provider/default"].map(|below| {
            let path = format!("identity/oidc{below}/.well-known/openid-configuration");
            read_public(&bench, &path)["issuer"]
                .as_str()
                .unwrap()
                .trim_end_matches(below)
                .to_owned()
        })
    };
    move_to("https://second");
    assert_eq!(issuers(), [ISSUER; 2]);

    // The first release stored no issuer.
    let row = rows::oidc(&["config"]);
    let forget = update(&bench.barrier, |tx, _| tx.delete(&row).map_err(errors::from_barrier));
    finish(forget).unwrap();
    maintain_on_new_node(&bench);
    move_to("https://third");
    assert_eq!(issuers(), ["https://second/v1/identity/oidc"; 2]);

    for issuer in ["https://explicit", ""] {
        bench.write("identity/oidc/config", &json!({"issuer": issuer})).unwrap();
    }
    assert_eq!(issuers(), ["https://third/v1/identity/oidc"; 2]);
}

#[test]
fn a_client_cannot_have_a_script_as_its_redirect_uri() {
    let bench = Bench::new();
    Application::new(&bench, "public");
    let write = |uri| bench.write("identity/oidc/client/app", &json!({"redirect_uris": [uri]}));
    let refusal = write("javascript:alert(1)").unwrap_err();
    assert!(refusal.message.contains("'redirect_uris' cannot contain"), "{refusal}");
    write("com.example.app:/callback").unwrap();
}
