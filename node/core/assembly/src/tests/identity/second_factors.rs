//! Login MFA (`identity/mfa/…` and `sys/mfa/validate`), tested through a whole core.

use std::collections::BTreeMap;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use conclave_auth::Userpass;
use conclave_kernel::request::PassCodes;
use conclave_kernel::testing::finish;
use conclave_kernel::{Error, ErrorCode, Operation, Request, Response, rows};
use conclave_otp::{Algorithm, Totp, decode_key};
use futures::future::join_all;
use serde_json::{Value, json};

use super::{Gate, Town, entity, token};
use crate::core::Core;
use crate::testing::{Bench, code};

const MINUTE_MS: u64 = 60_000;

/// A cluster with the TOTP method `phone`, for which `anna` has a key.
struct Guarded {
    town: Town,
    method_id: String,
    anna: String,
    /// The `otpauth://` URL of her key.
    url: String,
}

impl Guarded {
    fn new() -> Self {
        Self::in_town(Town::new())
    }

    fn in_town(town: Town) -> Self {
        let anna = entity(&town.log_in("anna", &json!({})));
        let method = json!({"method_name": "phone", "issuer": "Conclave & Co"});
        let method = town.write("identity/mfa/method/totp", &method).unwrap();
        let method_id = method["method_id"].as_str().unwrap().to_owned();
        let url = make_key(&town, &method_id, &anna);
        Self { town, method_id, anna, url }
    }

    /// Like [`Self::new`], but every login at `gate` requires a code.
    fn at_gate() -> Self {
        let guarded = Self::new();
        guarded.rule("all", &json!({"auth_method_accessors": guarded.town.accessor("gate")}));
        guarded
    }

    fn rule(&self, name: &str, whom: &Value) {
        let mut rule = whom.clone();
        rule["mfa_method_ids"] = json!([self.method_id]);
        self.town.write(&format!("identity/mfa/login-enforcement/{name}"), &rule).unwrap();
    }

    /// The code that anna's authenticator shows `steps` periods from now.
    fn code(&self, steps: i64) -> String {
        let now_ms = self.town.bench.ledger.now_ms.load(std::sync::atomic::Ordering::Relaxed);
        code_at(&self.url, now_ms.saturating_add_signed(steps * 30_000))
    }

    fn login(&self, path: &str, codes: &[&str]) -> Request {
        let mut request = self.town.bench.request(Operation::Write, path, b"{}");
        request.token = None;
        request.codes = PassCodes::new(codes.iter().copied()).unwrap();
        request
    }

    /// Logs in as anna with the code in the MFA header.
    fn at_once(&self, code: &str) -> Result<Value, Error> {
        let request = self.login("auth/gate/login/anna", &[&format!("phone:{code}")]);
        finish(self.town.gate.handle(&request)).map(auth)
    }

    /// Starts a login without a code, and returns its MFA request ID.
    fn begin(&self, path: &str) -> Result<String, Error> {
        let auth = finish(self.town.gate.handle(&self.login(path, &[]))).map(auth)?;
        Ok(waiting(&auth))
    }

    fn validation(&self, id: &str, codes: &Value) -> Request {
        let body = json!({"mfa_request_id": id, "mfa_payload": codes}).to_string();
        let mut request =
            self.town.bench.request(Operation::Write, "sys/mfa/validate", body.as_bytes());
        request.token = None;
        request
    }

    fn go_on(&self, core: &Core, id: &str, code: &str) -> Result<Value, Error> {
        finish(core.handle(&self.validation(id, &json!({&self.method_id: [code]})))).map(auth)
    }

    fn pass(&self, ms: u64) {
        self.town.bench.wait(ms);
    }
}

fn make_key(town: &Town, method_id: &str, entity_id: &str) -> String {
    let body = json!({"method_id": method_id, "entity_id": entity_id});
    let made = town.write("identity/mfa/method/totp/admin-generate", &body).unwrap();
    made["url"].as_str().unwrap().to_owned()
}

fn auth(answer: Response) -> Value {
    serde_json::from_slice(&answer.auth.unwrap()).unwrap()
}

/// The MFA request ID of a pending login, which must not have a token.
fn waiting(auth: &Value) -> String {
    assert_eq!((&auth["client_token"], &auth["accessor"]), (&json!(""), &json!("")));
    auth["mfa_requirement"]["mfa_request_id"].as_str().unwrap().to_owned()
}

fn refused<T>(answer: Result<T, Error>) -> String {
    let Err(error) = answer else { panic!("this code must be refused") };
    assert_eq!(error.code, ErrorCode::PermissionDenied);
    error.message
}

#[test]
fn a_login_gets_its_token_after_its_code_is_validated() {
    let guarded = Guarded::at_gate();
    let (town, commits) = (&guarded.town, &guarded.town.bench.ledger.commits);
    let before = commits.load(std::sync::atomic::Ordering::Relaxed);
    let path = "auth/gate/login/anna";
    let answer = finish(town.gate.handle(&guarded.login(path, &[]))).unwrap();
    assert_eq!(commits.load(std::sync::atomic::Ordering::Relaxed), before, "nothing is written");
    assert_eq!(answer.warnings.len(), 1);
    let asked = auth(answer);
    let method =
        json!({"type": "totp", "id": guarded.method_id, "uses_passcode": true, "name": "phone"});
    assert_eq!(asked["mfa_requirement"]["mfa_constraints"], json!({"all": {"any": [method]}}));

    let id = waiting(&asked);
    let granted = guarded.go_on(&town.bench.rival(), &id, &guarded.code(0)).unwrap();
    assert_eq!(
        (entity(&granted), &granted["mfa_requirement"]),
        (guarded.anna.clone(), &Value::Null)
    );
    let own = town.bench.as_token(
        &token(&granted),
        Operation::Read,
        "auth/token/lookup-self",
        &json!({}),
    );
    let own: Value = serde_json::from_slice(&own.unwrap().data.unwrap()).unwrap();
    assert_eq!(
        (&own["display_name"], &own["path"]),
        (&json!("gate"), &json!("auth/gate/login/anna"))
    );
    assert_eq!(own["policies"], json!(["default"]));

    // An MFA request can be completed only once, and it expires.
    guarded.pass(30_000);
    assert_eq!(code(guarded.go_on(&town.gate, &id, &guarded.code(0))), ErrorCode::InvalidRequest);
    let late = guarded.begin(path).unwrap();
    guarded.pass(5 * MINUTE_MS);
    assert_eq!(code(guarded.go_on(&town.gate, &late, &guarded.code(0))), ErrorCode::InvalidRequest);
    assert!(guarded.at_once(&guarded.code(0)).is_ok(), "a single-phase login works");
}

#[test]
fn every_enforcement_must_be_satisfied_by_one_of_its_methods() {
    let guarded = Guarded::new();
    let town = &guarded.town;
    let other = json!({"issuer": "x", "digits": 8, "algorithm": "SHA256", "qr_size": 0});
    let other = town.write("identity/mfa/method/totp", &other).unwrap();
    let other = other["method_id"].as_str().unwrap().to_owned();
    let url = make_key(town, &other, &guarded.anna);
    let group = town.make("identity/group", &json!({"member_entity_ids": [guarded.anna]}));
    guarded.rule("phone", &json!({"identity_group_ids": [group]}));
    let either = json!({"auth_method_types": "door", "mfa_method_ids": [other, guarded.method_id]});
    let rule = "identity/mfa/login-enforcement/either";
    assert_eq!(code(town.write(rule, &either)), ErrorCode::InvalidRequest, "unknown auth type");
    let either = json!({
        "auth_method_accessors": town.accessor("gate"), "mfa_method_ids": [other, guarded.method_id],
    });
    town.write(rule, &either).unwrap();

    let now_ms = town.bench.ledger.now_ms.load(std::sync::atomic::Ordering::Relaxed);
    let (phone, other_code) = (guarded.code(0), code_at(&url, now_ms));
    let send = |codes: Value| {
        let id = guarded.begin("auth/gate/login/anna").unwrap();
        finish(town.gate.handle(&guarded.validation(&id, &codes))).map(auth)
    };
    refused(send(json!({&other: [other_code]})));
    refused(send(json!({})));
    refused(send(json!({&other: [other_code], "phone": ["000000"]})));
    // The failed attempts did not consume the valid code.
    assert!(send(json!({&other: other_code, "phone": format!("passcode={phone}")})).is_ok());
    guarded.pass(30_000);
    assert!(send(json!({"phone": guarded.code(0)})).is_ok(), "one code satisfies both");

    town.bench.call(Operation::Delete, rule, &json!({})).unwrap();
    town.delete("identity/mfa/login-enforcement/phone");
    assert!(!token(&town.log_in("anna", &json!({}))).is_empty());
}

/// CVE-2025-6013.
#[test]
fn no_variant_of_a_name_bypasses_mfa() {
    let guarded = Guarded::new();
    guarded.rule("anna", &json!({"identity_entity_ids": [guarded.anna]}));
    let count = || guarded.town.list("identity/entity/id/").len();
    let before = count();
    for name in ["anna", "ANNA", "Anna", "anna ", " anna", "anna\u{a0}", "anna/"] {
        match guarded.begin(&format!("auth/gate/login/{name}")) {
            Ok(id) => assert!(!id.is_empty(), "{name:?}"),
            Err(error) => assert_eq!(error.code, ErrorCode::InvalidRequest, "{name:?}"),
        }
    }
    assert_eq!(count(), before);
    assert!(!token(&guarded.town.log_in("bob", &json!({}))).is_empty(), "bob needs no code");
    // The requirement and the key pass to the entity that anna is merged into.
    let bob = entity(&guarded.town.log_in("bob", &json!({})));
    let merge = json!({"from_entity_ids": [guarded.anna], "to_entity_id": bob});
    let kept = json!({"conflicting_alias_ids_to_keep": alias_of(&guarded.town, &bob)});
    let merge = merge.as_object().unwrap().iter().chain(kept.as_object().unwrap());
    let merge: serde_json::Map<_, _> =
        merge.map(|(key, value)| (key.clone(), value.clone())).collect();
    guarded.town.write("identity/entity/merge", &Value::Object(merge)).unwrap();
    let id = guarded.begin("auth/gate/login/bob").unwrap();
    assert!(guarded.go_on(&guarded.town.gate, &id, &guarded.code(0)).is_ok(), "bob has anna's key");
}

#[test]
fn a_pending_login_fails_if_its_user_has_lost_a_policy() {
    let bench = Bench::new();
    let userpass = Arc::new(Userpass::new(bench.workers.clone()));
    let Guarded { town, method_id, .. } = &Guarded::in_town(Town::on(bench.with_method(userpass)));
    let (core, user) = (&town.bench.core, "auth/userpass/users/bob");
    town.write("sys/auth/userpass", &json!({"type": "userpass"})).unwrap();
    town.write(user, &json!({"password": "p", "policies": "admin"})).unwrap();
    let log_in = || {
        let login = br#"{"password": "p"}"#;
        let login = town.bench.request(Operation::Write, "auth/userpass/login/bob", login);
        auth(finish(core.handle(&login)).unwrap())
    };
    let url = make_key(town, method_id, &entity(&log_in()));
    let rule = json!({"auth_method_types": "userpass", "mfa_method_ids": [method_id]});
    town.write("identity/mfa/login-enforcement/all", &rule).unwrap();
    let code = code_at(&url, town.bench.ledger.now_ms.load(std::sync::atomic::Ordering::Relaxed));
    let body = json!({"mfa_request_id": waiting(&log_in()), "mfa_payload": {method_id: [code]}});

    town.write(user, &json!({"policies": "reader"})).unwrap();
    refused(town.write("sys/mfa/validate", &body));
    town.write(user, &json!({"policies": "admin"})).unwrap();
    town.write("sys/mfa/validate", &body).unwrap();
}

#[test]
fn a_pending_login_fails_if_its_entity_has_lost_the_alias() {
    let guarded = Guarded::at_gate();
    let id = guarded.begin("auth/gate/login/anna").unwrap();
    let alias = alias_of(&guarded.town, &guarded.anna);
    guarded.town.delete(&format!("identity/entity-alias/id/{}", alias.as_str().unwrap()));
    refused(guarded.go_on(&guarded.town.gate, &id, &guarded.code(0)));
    let accessor = guarded.town.accessor("gate");
    let other = json!({"name": "bob", "mount_accessor": accessor, "canonical_id": guarded.anna});
    guarded.town.make("identity/entity-alias", &other);
    refused(guarded.go_on(&guarded.town.gate, &id, &guarded.code(0)));
}

fn alias_of(town: &Town, entity_id: &str) -> Value {
    town.read(&format!("identity/entity/id/{entity_id}"))["aliases"][0]["id"].clone()
}

/// CVE-2025-6014.
#[test]
fn no_variant_of_a_used_code_is_accepted() {
    let guarded = Guarded::at_gate();
    let used = guarded.code(0);
    assert!(guarded.at_once(&used).is_ok());
    let spellings = [
        used.clone(),
        format!(" {used}"),
        format!("{used} "),
        format!("{used}\n"),
        format!("0{used}"),
        format!("passcode={used}"),
        format!("passcode= {used}"),
    ];
    for (at, spelling) in spellings.into_iter().enumerate() {
        let id = guarded.begin("auth/gate/login/anna").unwrap();
        refused(guarded.go_on(&guarded.town.gate, &id, &spelling));
        if at % 3 == 2 {
            // Resets the attempt counter, so that the limit is not what refuses the next variant.
            guarded.pass(30_000);
            assert!(guarded.at_once(&guarded.code(0)).is_ok());
        }
    }
    // A code that is older than the last used one is refused too.
    guarded.pass(60_000);
    assert!(guarded.at_once(&guarded.code(1)).is_ok());
    refused(guarded.at_once(&guarded.code(0)));
}

/// CVE-2025-6015 and CVE-2025-6016. All name variants, mounts and nodes share one failure counter,
/// which outlives every code. A used code, a wrong code and a correct code after the limit get the
/// same error.
#[test]
fn wrong_codes_share_one_counter_that_outlives_the_codes() {
    let guarded = Guarded::new();
    let town = &guarded.town;
    guarded.rule("all", &json!({"identity_entity_ids": [guarded.anna]}));
    let alias = json!({
        "name": "anna2", "canonical_id": guarded.anna, "mount_accessor": town.accessor("side"),
    });
    town.write("identity/entity-alias", &alias).unwrap();
    let used = guarded.code(0);
    assert!(guarded.at_once(&used).is_ok());
    let ways = [
        "gate/login/anna",
        "gate/login/ANNA",
        "side/login/anna2",
        "side/login/Anna2",
        "gate/login/anna",
    ];
    let mut answers = Vec::new();
    for (at, way) in ways.into_iter().enumerate() {
        let id = guarded.begin(&format!("auth/{way}")).unwrap();
        let tried = if at == 0 { used.as_str() } else { "000000" };
        // Each attempt goes to another node.
        answers.push(refused(guarded.go_on(&town.bench.core_with(Arc::new(Gate)), &id, tried)));
    }
    guarded.pass(30_000);
    answers.push(refused(guarded.at_once(&guarded.code(0))));
    answers.dedup();
    assert_eq!(answers.len(), 1, "{answers:?}");
    // A code is valid for at most three periods of five minutes.
    guarded.pass(15 * MINUTE_MS);
    refused(guarded.at_once(&guarded.code(0)));
    guarded.pass(5 * MINUTE_MS);
    assert!(guarded.at_once(&guarded.code(0)).is_ok());
}

/// CVE-2022-30689.
#[test]
fn running_and_new_nodes_enforce_mfa_immediately() {
    let guarded = Guarded::new();
    let other = guarded.town.bench.core_with(Arc::new(Gate));
    let log_in = |core: &Core| {
        auth(finish(core.handle(&guarded.login("auth/gate/login/anna", &[]))).unwrap())
    };
    assert!(!token(&log_in(&other)).is_empty());
    guarded.rule("all", &json!({"auth_method_accessors": guarded.town.accessor("gate")}));
    let begun = guarded.town.bench.core_with(Arc::new(Gate));
    for core in [&other, &begun, &guarded.town.gate] {
        waiting(&log_in(core));
    }
}

#[test]
fn concurrent_uses_of_one_code_on_three_nodes_issue_one_token() {
    let guarded = Guarded::at_gate();
    let cores: Vec<_> = (0..3).map(|_| guarded.town.bench.core_with(Arc::new(Gate))).collect();
    let code = guarded.code(0);
    let header = format!("phone:{code}");
    let ids: Vec<_> = (0..32).map(|_| guarded.begin("auth/gate/login/anna").unwrap()).collect();
    let logins = ids.iter().map(|_| guarded.login("auth/gate/login/anna", &[&header]));
    let payload = json!({&guarded.method_id: [code]});
    let validations = ids.iter().map(|id| guarded.validation(id, &payload));
    let requests: Vec<_> = logins.chain(validations).collect();
    let tries = requests.iter().enumerate().map(|(at, request)| cores[at % 3].handle(request));
    let answers = finish(join_all(tries));
    assert_eq!(answers.iter().filter(|answer| answer.is_ok()).count(), 1);
}

/// The other node commits after this one has checked the code.
#[test]
fn two_nodes_that_race_for_a_code_issue_one_token() {
    let guarded = Guarded::at_gate();
    let rival = guarded.town.bench.core_with(Arc::new(Gate));
    let code = guarded.code(0);
    let mut first = Some(guarded.login("auth/gate/login/anna", &[&format!("phone:{code}")]));
    *guarded.town.bench.ledger.before_commit.lock().unwrap() = Some(Box::new(move || {
        if let Some(first) = first.take() {
            assert!(!token(&auth(finish(rival.handle(&first)).unwrap())).is_empty());
        }
    }));
    refused(guarded.at_once(&code));
}

#[test]
fn a_key_is_shown_once_stored_encrypted_and_deleted_with_its_entity() {
    let guarded = Guarded::at_gate();
    let town = &guarded.town;
    let body = json!({"method_id": guarded.method_id, "entity_id": guarded.anna});
    let again = town.write("identity/mfa/method/totp/admin-generate", &body).unwrap();
    assert_eq!(again, Value::Null);
    let secret = guarded.url.rsplit('=').next().unwrap();
    let disk = town.bench.ledger.all_bytes();
    assert!(!disk.windows(secret.len()).any(|window| window == secret.as_bytes()));
    assert!(guarded.url.starts_with("otpauth://totp/Conclave%20%26%20Co:"), "{}", guarded.url);

    town.write("identity/mfa/method/totp/admin-destroy", &body).unwrap();
    refused(guarded.at_once(&guarded.code(0)));
    let made = town.write("identity/mfa/method/totp/admin-generate", &body).unwrap();
    let barcode = STANDARD.decode(made["barcode"].as_str().unwrap()).unwrap();
    assert!(barcode.starts_with(b"\x89PNG"));
    let has_key = || {
        let barrier = &town.bench.barrier;
        let mut tx = barrier.transaction(barrier.ledger().view());
        tx.get(&rows::identity(&["mfa-keys", &guarded.anna])).unwrap().is_some()
    };
    assert!(has_key());
    town.delete(&format!("identity/entity/id/{}", guarded.anna));
    assert!(!has_key());
}

#[test]
fn a_user_can_generate_their_own_key() {
    let guarded = Guarded::new();
    let town = &guarded.town;
    town.rules("own", "path \"identity/mfa/method/totp/generate\" { capabilities = [\"update\"] }");
    let bob = town.log_in("bob", &json!({"policies": "own"}));
    let generate = |token: &str| {
        let body = json!({"method_id": guarded.method_id});
        let path = "identity/mfa/method/totp/generate";
        town.bench.as_token(token, Operation::Write, path, &body)
    };
    let made: Value =
        serde_json::from_slice(&generate(&token(&bob)).unwrap().data.unwrap()).unwrap();
    guarded.rule("bob", &json!({"identity_entity_ids": [entity(&bob)]}));
    let id = guarded.begin("auth/gate/login/bob").unwrap();
    let now_ms = town.bench.ledger.now_ms.load(std::sync::atomic::Ordering::Relaxed);
    let shown = code_at(made["url"].as_str().unwrap(), now_ms);
    assert!(guarded.go_on(&town.gate, &id, &shown).is_ok());
    assert_eq!(code(generate(&town.bench.root_token)), ErrorCode::InvalidRequest, "no entity");
}

#[test]
fn methods_and_enforcements_are_validated_and_read_in_vault_format() {
    let guarded = Guarded::at_gate();
    let town = &guarded.town;
    let path = format!("identity/mfa/method/totp/{}", guarded.method_id);
    let shown = json!({
        "algorithm": "SHA1", "digits": 6, "id": guarded.method_id, "issuer": "Conclave & Co",
        "key_size": 20, "max_validation_attempts": 5, "name": "phone", "namespace_id": "root",
        "namespace_path": "", "period": 30, "qr_size": 200, "skew": 1, "type": "totp",
    });
    assert_eq!(town.read(&path), shown);
    assert_eq!(town.read(&format!("identity/mfa/method/{}", guarded.method_id)), shown);
    for list in ["identity/mfa/method/", "identity/mfa/method/totp/"] {
        assert_eq!(town.list(list), std::slice::from_ref(&guarded.method_id));
    }
    for bad in [
        json!({"issuer": ""}),
        json!({"period": 0}),
        json!({"digits": 7}),
        json!({"skew": 2}),
        json!({"algorithm": "MD5"}),
        json!({"key_size": 8}),
        json!({"max_validation_attempts": 0}),
        json!({"method_name": "a:b"}),
    ] {
        assert_eq!(code(town.write(&path, &bad)), ErrorCode::InvalidRequest, "{bad}");
    }
    // An existing key keeps the parameters that it was created with.
    town.write(&path, &json!({"digits": 8, "period": 60, "algorithm": "SHA512"})).unwrap();
    assert!(guarded.at_once(&guarded.code(0)).is_ok());

    let rule = town.read("identity/mfa/login-enforcement/all");
    assert_eq!(rule["auth_method_accessors"], json!([town.accessor("gate")]));
    assert_eq!((&rule["name"], &rule["identity_group_ids"]), (&json!("all"), &json!([])));
    assert_eq!(town.list("identity/mfa/login-enforcement/"), ["all"]);
    let in_use = town.bench.call(Operation::Delete, &path, &json!({}));
    assert_eq!(code(in_use), ErrorCode::InvalidRequest);
    for bad in [
        json!({}),
        json!({"mfa_method_ids": [guarded.method_id]}),
        json!({"mfa_method_ids": ["x"], "auth_method_accessors": town.accessor("gate")}),
        json!({"mfa_method_ids": [guarded.method_id], "auth_method_accessors": "auth_gate_0"}),
        json!({"mfa_method_ids": [guarded.method_id], "identity_entity_ids": "x"}),
        json!({"mfa_method_ids": [guarded.method_id], "identity_group_ids": "x"}),
    ] {
        let refused = town.write("identity/mfa/login-enforcement/new", &bad);
        assert_eq!(code(refused), ErrorCode::InvalidRequest, "{bad}");
    }
}

#[test]
fn an_enforcement_applies_in_child_namespaces() {
    let guarded = Guarded::new();
    let town = &guarded.town;
    let send = |namespace: &str, mut request: Request| {
        request.namespace = namespace.to_owned();
        finish(town.gate.handle(&request))
    };
    let write = |namespace: &str, path: &str, body: Value| {
        let request = town.bench.request(Operation::Write, path, body.to_string().as_bytes());
        let data = send(namespace, request).unwrap().data;
        data.map_or(Value::Null, |data| serde_json::from_slice(&data).unwrap())
    };
    write("", "sys/namespaces/a", json!({}));
    write("a", "sys/namespaces/b", json!({}));
    write("a/b", "sys/auth/gate", json!({"type": "gate"}));
    let log_in = || auth(send("a/b", guarded.login("auth/gate/login/bert", &[])).unwrap());
    let bert = entity(&log_in());
    guarded.rule("all", &json!({"auth_method_types": "gate"}));
    let go_on = |codes: Value| send("a/b", guarded.validation(&waiting(&log_in()), &codes));
    refused(go_on(json!({"phone": guarded.code(0)})));

    let make_key = |method_id: &str| {
        let body = json!({"method_id": method_id, "entity_id": bert});
        let made = write("a/b", "identity/mfa/method/totp/admin-generate", body);
        made["url"].as_str().unwrap().to_owned()
    };
    let now_ms = || town.bench.ledger.now_ms.load(std::sync::atomic::Ordering::Relaxed);
    let phone = make_key(&guarded.method_id);
    assert_eq!(entity(&auth(go_on(json!({"phone": code_at(&phone, now_ms())})).unwrap())), bert);

    // A child namespace's enforcement of the same name adds to its parent's.
    guarded.pass(30_000);
    let own =
        write("a/b", "identity/mfa/method/totp", json!({"method_name": "own", "issuer": "b"}));
    let rule = json!({"mfa_method_ids": [own["method_id"]], "auth_method_types": "gate"});
    write("a/b", "identity/mfa/login-enforcement/all", rule);
    let own = code_at(&make_key(own["method_id"].as_str().unwrap()), now_ms());
    assert_eq!(log_in()["mfa_requirement"]["mfa_constraints"].as_object().unwrap().len(), 2);
    refused(go_on(json!({"own": own})));
    go_on(json!({"own": own, "phone": code_at(&phone, now_ms())})).unwrap();
}

#[test]
fn codes_follow_the_wall_clock_after_it_is_corrected() {
    let guarded = Guarded::at_gate();
    let used_ahead = guarded.code(0);
    guarded.at_once(&used_ahead).unwrap();
    let wall_behind_ms = &guarded.town.bench.world.wall_behind_ms;
    wall_behind_ms.store(60 * MINUTE_MS, std::sync::atomic::Ordering::Relaxed);
    let current = guarded.code(-120);
    guarded.at_once(&current).unwrap();
    assert_eq!(code(guarded.at_once(&current)), ErrorCode::PermissionDenied);
    guarded.pass(60 * MINUTE_MS);
    assert_eq!(code(guarded.at_once(&used_ahead)), ErrorCode::PermissionDenied);
    guarded.at_once(&guarded.code(-119)).unwrap();
}

/// The code that an authenticator app shows for this URL.
fn code_at(url: &str, now_ms: u64) -> String {
    let query = url.split_once('?').unwrap().1.split('&');
    let field: BTreeMap<&str, &str> = query.map(|pair| pair.split_once('=').unwrap()).collect();
    let number = |name: &str| field[name].parse::<u64>().unwrap();
    let totp = Totp {
        algorithm: Algorithm::named(field["algorithm"]).unwrap(),
        digits: number("digits") as u32,
        period_s: number("period"),
        skew: 0,
    };
    totp.code(&decode_key(field["secret"]).unwrap(), now_ms / 1000 / totp.period_s).to_string()
}
