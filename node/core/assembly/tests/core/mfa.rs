//! Login MFA (`identity/mfa/…` and `sys/mfa/validate`), tested through a whole core.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use conclave_core::Core;
use conclave_core::testing::{
    Bench, LoginBench, assert_invalid, client_token, code, entity_id, parsed, parsed_or_null,
};
use conclave_kernel::request::PassCodes;
use conclave_kernel::reserve::Level;
use conclave_kernel::testing::finish;
use conclave_kernel::{Error, ErrorCode, Operation, Request, Response, rows};
use conclave_otp::{Algorithm, Totp, decode_key};
use futures::future::join_all;
use serde_json::{Value, json};

use crate::cheap_hashes;

const MINUTE_MS: u64 = 60_000;

/// A cluster with the TOTP method `phone`, for which `anna` has a key.
struct Mfa {
    bench: LoginBench,
    method_id: String,
    anna: String,
    /// The `otpauth://` URL of her key.
    url: String,
}

impl Mfa {
    fn new() -> Self {
        Self::on(LoginBench::new())
    }

    fn on(bench: LoginBench) -> Self {
        let anna = entity_id(&bench.log_in("anna", &json!({})));
        let method = json!({"method_name": "phone", "issuer": "Conclave & Co"});
        let method = bench.write("identity/mfa/method/totp", &method).unwrap();
        let method_id = method["method_id"].as_str().unwrap().to_owned();
        let url = generate_key(&bench, &method_id, &anna);
        Self { bench, method_id, anna, url }
    }

    /// Like [`Self::new`], but every login at `gate` requires a code.
    fn at_gate() -> Self {
        let mfa = Self::new();
        mfa.enforce("all", &json!({"auth_method_accessors": mfa.bench.auth_accessor("gate")}));
        mfa
    }

    fn enforce(&self, name: &str, targets: &Value) {
        let mut rule = targets.clone();
        rule["mfa_method_ids"] = json!([self.method_id]);
        self.bench.write(&format!("identity/mfa/login-enforcement/{name}"), &rule).unwrap();
    }

    /// The code that anna's authenticator shows `steps` periods from now.
    fn code(&self, steps: i64) -> String {
        let now_ms = self.bench.now_ms();
        code_at(&self.url, now_ms.saturating_add_signed(steps * 30_000))
    }

    fn login(&self, path: &str, codes: &[&str]) -> Request {
        let mut request = self.bench.request(Operation::Write, path, b"{}");
        request.token = None;
        request.codes = PassCodes::new(codes.iter().copied()).unwrap();
        request
    }

    /// Logs in as anna with the code in the MFA header.
    fn log_in_with_code(&self, code: &str) -> Result<Value, Error> {
        let request = self.login("auth/gate/login/anna", &[&format!("phone:{code}")]);
        finish(self.bench.login_node.execute(&request)).map(auth)
    }

    /// Starts a login without a code, and returns its MFA request ID.
    fn begin(&self, path: &str) -> Result<String, Error> {
        let auth = finish(self.bench.login_node.execute(&self.login(path, &[]))).map(auth)?;
        Ok(mfa_request_id(&auth))
    }

    fn validation(&self, id: &str, codes: &Value) -> Request {
        let body = json!({"mfa_request_id": id, "mfa_payload": codes});
        self.bench.request_as(None, Operation::Write, "sys/mfa/validate", &body)
    }

    fn validate(&self, core: &Core, id: &str, code: &str) -> Result<Value, Error> {
        finish(core.execute(&self.validation(id, &json!({&self.method_id: [code]})))).map(auth)
    }
}

fn generate_key(bench: &Bench, method_id: &str, entity_id: &str) -> String {
    let body = json!({"method_id": method_id, "entity_id": entity_id});
    let created = bench.write("identity/mfa/method/totp/admin-generate", &body).unwrap();
    created["url"].as_str().unwrap().to_owned()
}

fn auth(response: Response) -> Value {
    parsed(response.auth)
}

/// The MFA request ID of a pending login, which must not have a token.
fn mfa_request_id(auth: &Value) -> String {
    assert_eq!((&auth["client_token"], &auth["accessor"]), (&json!(""), &json!("")));
    auth["mfa_requirement"]["mfa_request_id"].as_str().unwrap().to_owned()
}

fn denied<T>(result: Result<T, Error>) -> String {
    let Err(error) = result else { panic!("this code must be refused") };
    assert_eq!(error.code, ErrorCode::PermissionDenied);
    error.message
}

#[test]
fn a_login_gets_its_token_after_its_code_is_validated() {
    let mfa = Mfa::at_gate();
    let bench = &mfa.bench;
    let before = bench.commits();
    let path = "auth/gate/login/anna";
    let response = finish(bench.login_node.execute(&mfa.login(path, &[]))).unwrap();
    assert_eq!(bench.commits(), before, "nothing is written");
    assert_eq!(response.warnings.len(), 1);
    let pending = auth(response);
    let method =
        json!({"type": "totp", "id": mfa.method_id, "uses_passcode": true, "name": "phone"});
    assert_eq!(pending["mfa_requirement"]["mfa_constraints"], json!({"all": {"any": [method]}}));

    let id = mfa_request_id(&pending);
    let granted = mfa.validate(&bench.peer(), &id, &mfa.code(0)).unwrap();
    assert_eq!(
        (entity_id(&granted), &granted["mfa_requirement"]),
        (mfa.anna.clone(), &Value::Null)
    );
    let own = bench.lookup_self(&client_token(&granted)).unwrap();
    assert_eq!(
        (&own["display_name"], &own["path"]),
        (&json!("gate"), &json!("auth/gate/login/anna"))
    );
    assert_eq!(own["policies"], json!(["default"]));

    // An MFA request can be completed only once, and it expires.
    mfa.bench.wait_ms(30_000);
    assert_invalid(mfa.validate(&bench.login_node, &id, &mfa.code(0)));
    let late = mfa.begin(path).unwrap();
    mfa.bench.wait_ms(5 * MINUTE_MS);
    assert_invalid(mfa.validate(&bench.login_node, &late, &mfa.code(0)));
    assert!(mfa.log_in_with_code(&mfa.code(0)).is_ok(), "a single-phase login works");
}

#[test]
fn every_enforcement_must_be_satisfied_by_one_of_its_methods() {
    let mfa = Mfa::new();
    let bench = &mfa.bench;
    let other = json!({"issuer": "x", "digits": 8, "algorithm": "SHA256", "qr_size": 0});
    let other = bench.write("identity/mfa/method/totp", &other).unwrap();
    let other = other["method_id"].as_str().unwrap().to_owned();
    let url = generate_key(bench, &other, &mfa.anna);
    let group = bench.create("identity/group", &json!({"member_entity_ids": [mfa.anna]}));
    mfa.enforce("phone", &json!({"identity_group_ids": [group]}));
    let either = json!({"auth_method_types": "unknown", "mfa_method_ids": [other, mfa.method_id]});
    let rule = "identity/mfa/login-enforcement/either";
    assert_eq!(code(bench.write(rule, &either)), ErrorCode::InvalidRequest, "unknown auth type");
    let either = json!({
        "auth_method_accessors": bench.auth_accessor("gate"), "mfa_method_ids": [other, mfa.method_id],
    });
    bench.write(rule, &either).unwrap();

    let now_ms = bench.now_ms();
    let (phone, other_code) = (mfa.code(0), code_at(&url, now_ms));
    let send = |codes: Value| {
        let id = mfa.begin("auth/gate/login/anna").unwrap();
        finish(bench.login_node.execute(&mfa.validation(&id, &codes))).map(auth)
    };
    denied(send(json!({&other: [other_code]})));
    denied(send(json!({})));
    denied(send(json!({&other: [other_code], "phone": ["000000"]})));
    // The failed attempts did not consume the valid code.
    assert!(send(json!({&other: other_code, "phone": format!("passcode={phone}")})).is_ok());
    mfa.bench.wait_ms(30_000);
    assert!(send(json!({"phone": mfa.code(0)})).is_ok(), "one code satisfies both");

    bench.delete(rule).unwrap();
    bench.delete("identity/mfa/login-enforcement/phone").unwrap();
    assert!(!client_token(&bench.log_in("anna", &json!({}))).is_empty());
}

/// CVE-2025-6013.
#[test]
fn no_variant_of_a_name_bypasses_mfa() {
    let mfa = Mfa::new();
    mfa.enforce("anna", &json!({"identity_entity_ids": [mfa.anna]}));
    let count = || mfa.bench.keys("identity/entity/id/").len();
    let before = count();
    for name in ["anna", "ANNA", "Anna", "anna ", " anna", "anna\u{a0}", "anna/"] {
        match mfa.begin(&format!("auth/gate/login/{name}")) {
            Ok(id) => assert!(!id.is_empty(), "{name:?}"),
            Err(error) => assert_eq!(error.code, ErrorCode::InvalidRequest, "{name:?}"),
        }
    }
    assert_eq!(count(), before);
    assert!(!client_token(&mfa.bench.log_in("bob", &json!({}))).is_empty(), "bob needs no code");
    // The requirement and the key pass to the entity that anna is merged into.
    let bob = entity_id(&mfa.bench.log_in("bob", &json!({})));
    let merge = json!({
        "from_entity_ids": [mfa.anna], "to_entity_id": bob,
        "conflicting_alias_ids_to_keep": alias_of(&mfa.bench, &bob),
    });
    mfa.bench.write("identity/entity/merge", &merge).unwrap();
    let id = mfa.begin("auth/gate/login/bob").unwrap();
    assert!(mfa.validate(&mfa.bench.login_node, &id, &mfa.code(0)).is_ok(), "bob has anna's key");
}

#[test]
fn a_pending_login_fails_if_its_user_has_lost_a_policy() {
    let bench = Bench::new();
    let userpass = Arc::new(cheap_hashes::userpass(bench.workers.clone()));
    let mfa = Mfa::on(LoginBench::on(bench.with_engine(userpass)));
    let (Mfa { bench, method_id, .. }, user) = (&mfa, "auth/userpass/users/bob");
    bench.write("sys/auth/userpass", &json!({"type": "userpass"})).unwrap();
    bench.write(user, &json!({"password": "p", "policies": "admin"})).unwrap();
    let log_in = || auth(bench.post("auth/userpass/login/bob", &json!({"password": "p"})).unwrap());
    let url = generate_key(bench, method_id, &entity_id(&log_in()));
    let rule = json!({"auth_method_types": "userpass", "mfa_method_ids": [method_id]});
    bench.write("identity/mfa/login-enforcement/all", &rule).unwrap();
    let code = code_at(&url, bench.now_ms());
    let body =
        json!({"mfa_request_id": mfa_request_id(&log_in()), "mfa_payload": {method_id: [code]}});

    bench.write(user, &json!({"policies": "reader"})).unwrap();
    denied(bench.write("sys/mfa/validate", &body));
    bench.write(user, &json!({"policies": "admin"})).unwrap();
    bench.write("sys/mfa/validate", &body).unwrap();
}

#[test]
fn a_pending_login_fails_if_its_entity_has_lost_the_alias() {
    let mfa = Mfa::at_gate();
    let id = mfa.begin("auth/gate/login/anna").unwrap();
    let alias = alias_of(&mfa.bench, &mfa.anna);
    mfa.bench.delete(&format!("identity/entity-alias/id/{}", alias.as_str().unwrap())).unwrap();
    denied(mfa.validate(&mfa.bench.login_node, &id, &mfa.code(0)));
    let accessor = mfa.bench.auth_accessor("gate");
    let other = json!({"name": "bob", "mount_accessor": accessor, "canonical_id": mfa.anna});
    mfa.bench.create("identity/entity-alias", &other);
    denied(mfa.validate(&mfa.bench.login_node, &id, &mfa.code(0)));
}

fn alias_of(bench: &Bench, entity_id: &str) -> Value {
    bench.read(&format!("identity/entity/id/{entity_id}")).unwrap()["aliases"][0]["id"].clone()
}

/// CVE-2025-6014.
#[test]
fn no_variant_of_a_used_code_is_accepted() {
    let mfa = Mfa::at_gate();
    let used = mfa.code(0);
    assert!(mfa.log_in_with_code(&used).is_ok());
    let variants = [
        used.clone(),
        format!(" {used}"),
        format!("{used} "),
        format!("{used}\n"),
        format!("0{used}"),
        format!("passcode={used}"),
        format!("passcode= {used}"),
    ];
    for (index, variant) in variants.into_iter().enumerate() {
        let id = mfa.begin("auth/gate/login/anna").unwrap();
        denied(mfa.validate(&mfa.bench.login_node, &id, &variant));
        if index % 3 == 2 {
            // Resets the attempt counter, so that the limit is not what refuses the next variant.
            mfa.bench.wait_ms(30_000);
            assert!(mfa.log_in_with_code(&mfa.code(0)).is_ok());
        }
    }
    // A code that is older than the last used one is refused too.
    mfa.bench.wait_ms(60_000);
    assert!(mfa.log_in_with_code(&mfa.code(1)).is_ok());
    denied(mfa.log_in_with_code(&mfa.code(0)));
}

/// CVE-2025-6015 and CVE-2025-6016. All name variants, mounts and nodes share one failure counter,
/// which outlives every code. A used code, a wrong code and a correct code after the limit get the
/// same error.
#[test]
fn wrong_codes_share_one_counter_that_outlives_the_codes() {
    let mfa = Mfa::new();
    let bench = &mfa.bench;
    mfa.enforce("all", &json!({"identity_entity_ids": [mfa.anna]}));
    let alias = json!({
        "name": "anna2", "canonical_id": mfa.anna, "mount_accessor": bench.auth_accessor("side"),
    });
    bench.write("identity/entity-alias", &alias).unwrap();
    let used = mfa.code(0);
    assert!(mfa.log_in_with_code(&used).is_ok());
    let logins = [
        "gate/login/anna",
        "gate/login/ANNA",
        "side/login/anna2",
        "side/login/Anna2",
        "gate/login/anna",
    ];
    let mut errors = Vec::new();
    for (index, login) in logins.into_iter().enumerate() {
        let id = mfa.begin(&format!("auth/{login}")).unwrap();
        let tried = if index == 0 { used.as_str() } else { "000000" };
        // Each attempt goes to another node.
        errors.push(denied(mfa.validate(&bench.peer(), &id, tried)));
    }
    mfa.bench.wait_ms(30_000);
    errors.push(denied(mfa.log_in_with_code(&mfa.code(0))));
    errors.dedup();
    assert_eq!(errors.len(), 1, "{errors:?}");
    // A code is valid for at most three periods of five minutes.
    mfa.bench.wait_ms(15 * MINUTE_MS);
    denied(mfa.log_in_with_code(&mfa.code(0)));
    mfa.bench.wait_ms(5 * MINUTE_MS);
    assert!(mfa.log_in_with_code(&mfa.code(0)).is_ok());
}

/// CVE-2022-30689.
#[test]
fn running_and_new_nodes_enforce_mfa_immediately() {
    let mfa = Mfa::new();
    let other = mfa.bench.peer();
    let log_in =
        |core: &Core| auth(finish(core.execute(&mfa.login("auth/gate/login/anna", &[]))).unwrap());
    assert!(!client_token(&log_in(&other)).is_empty());
    mfa.enforce("all", &json!({"auth_method_accessors": mfa.bench.auth_accessor("gate")}));
    let new_node = mfa.bench.peer();
    for core in [&other, &new_node, &mfa.bench.login_node] {
        mfa_request_id(&log_in(core));
    }
}

#[test]
fn concurrent_uses_of_one_code_on_three_nodes_issue_one_token() {
    let mfa = Mfa::at_gate();
    let cores: Vec<_> = (0..3).map(|_| mfa.bench.peer()).collect();
    let code = mfa.code(0);
    let header = format!("phone:{code}");
    let ids: Vec<_> = (0..32).map(|_| mfa.begin("auth/gate/login/anna").unwrap()).collect();
    let logins = ids.iter().map(|_| mfa.login("auth/gate/login/anna", &[&header]));
    let payload = json!({&mfa.method_id: [code]});
    let validations = ids.iter().map(|id| mfa.validation(id, &payload));
    let requests: Vec<_> = logins.chain(validations).collect();
    let tries =
        requests.iter().enumerate().map(|(index, request)| cores[index % 3].execute(request));
    let results = finish(join_all(tries));
    assert_eq!(results.iter().filter(|result| result.is_ok()).count(), 1);
}

/// The other node commits after this one has checked the code.
#[test]
fn two_nodes_that_race_for_a_code_issue_one_token() {
    let mfa = Mfa::at_gate();
    let peer = mfa.bench.peer();
    let code = mfa.code(0);
    let mut first = Some(mfa.login("auth/gate/login/anna", &[&format!("phone:{code}")]));
    mfa.bench.before_commit(move || {
        if let Some(first) = first.take() {
            assert!(!client_token(&auth(finish(peer.execute(&first)).unwrap())).is_empty());
        }
    });
    denied(mfa.log_in_with_code(&code));
}

#[test]
fn a_key_is_shown_once_stored_encrypted_and_deleted_with_its_entity() {
    let mfa = Mfa::at_gate();
    let bench = &mfa.bench;
    let body = json!({"method_id": mfa.method_id, "entity_id": mfa.anna});
    let again = bench.write("identity/mfa/method/totp/admin-generate", &body).unwrap();
    assert_eq!(again, Value::Null);
    let secret = mfa.url.rsplit('=').next().unwrap();
    let disk = bench.ledger.all_bytes();
    assert!(!disk.windows(secret.len()).any(|window| window == secret.as_bytes()));
    assert!(mfa.url.starts_with("otpauth://totp/Conclave%20%26%20Co:"), "{}", mfa.url);

    bench.write("identity/mfa/method/totp/admin-destroy", &body).unwrap();
    denied(mfa.log_in_with_code(&mfa.code(0)));
    let created = bench.write("identity/mfa/method/totp/admin-generate", &body).unwrap();
    let barcode = STANDARD.decode(created["barcode"].as_str().unwrap()).unwrap();
    assert!(barcode.starts_with(b"\x89PNG"));
    let row = rows::identity(&["mfa-keys", &mfa.anna]);
    let has_key = || bench.transaction().get(&row).unwrap().is_some();
    assert!(has_key());
    bench.delete(&format!("identity/entity/id/{}", mfa.anna)).unwrap();
    assert!(!has_key());
}

#[test]
fn a_user_can_generate_their_own_key() {
    let mfa = Mfa::new();
    let bench = &mfa.bench;
    bench.write_policy(
        "own",
        "path \"identity/mfa/method/totp/generate\" { capabilities = [\"update\"] }",
    );
    let bob = bench.log_in("bob", &json!({"policies": "own"}));
    let generate = |token: &str| {
        let body = json!({"method_id": mfa.method_id});
        let path = "identity/mfa/method/totp/generate";
        bench.post_as(token, path, &body)
    };
    let created = parsed(generate(&client_token(&bob)).unwrap().data);
    mfa.enforce("bob", &json!({"identity_entity_ids": [entity_id(&bob)]}));
    let id = mfa.begin("auth/gate/login/bob").unwrap();
    let now_ms = bench.now_ms();
    let shown = code_at(created["url"].as_str().unwrap(), now_ms);
    assert!(mfa.validate(&bench.login_node, &id, &shown).is_ok());
    assert_eq!(code(generate(&bench.root_token)), ErrorCode::InvalidRequest, "no entity");
}

#[test]
fn methods_and_enforcements_are_validated_and_read_in_vault_format() {
    let mfa = Mfa::at_gate();
    let bench = &mfa.bench;
    let path = format!("identity/mfa/method/totp/{}", mfa.method_id);
    let shown = json!({
        "algorithm": "SHA1", "digits": 6, "id": mfa.method_id, "issuer": "Conclave & Co",
        "key_size": 20, "max_validation_attempts": 5, "name": "phone", "namespace_id": "root",
        "namespace_path": "", "period": 30, "qr_size": 200, "skew": 1, "type": "totp",
    });
    assert_eq!(bench.read(&path).unwrap(), shown);
    assert_eq!(bench.read(&format!("identity/mfa/method/{}", mfa.method_id)).unwrap(), shown);
    for list in ["identity/mfa/method/", "identity/mfa/method/totp/"] {
        assert_eq!(bench.keys(list), std::slice::from_ref(&mfa.method_id));
    }
    for bad in [
        json!({"issuer": ""}),
        json!({"period": 0}),
        json!({"digits": 7}),
        json!({"skew": 2}),
        json!({"algorithm": "MD5"}),
        json!({"key_size": 8}),
        json!({"method_name": "a:b"}),
    ] {
        assert_eq!(code(bench.write(&path, &bad)), ErrorCode::InvalidRequest, "{bad}");
    }
    // An existing key keeps the parameters that it was created with.
    bench.write(&path, &json!({"digits": 8, "period": 60, "algorithm": "SHA512"})).unwrap();
    assert!(mfa.log_in_with_code(&mfa.code(0)).is_ok());

    let rule = bench.read("identity/mfa/login-enforcement/all").unwrap();
    assert_eq!(rule["auth_method_accessors"], json!([bench.auth_accessor("gate")]));
    assert_eq!((&rule["name"], &rule["identity_group_ids"]), (&json!("all"), &json!([])));
    assert_eq!(bench.keys("identity/mfa/login-enforcement/"), ["all"]);
    let in_use = bench.delete(&path);
    assert_invalid(in_use);
    for bad in [
        json!({}),
        json!({"mfa_method_ids": [mfa.method_id]}),
        json!({"mfa_method_ids": ["x"], "auth_method_accessors": bench.auth_accessor("gate")}),
        json!({"mfa_method_ids": [mfa.method_id], "auth_method_accessors": "auth_gate_0"}),
        json!({"mfa_method_ids": [mfa.method_id], "identity_entity_ids": "x"}),
        json!({"mfa_method_ids": [mfa.method_id], "identity_group_ids": "x"}),
    ] {
        let refused = bench.write("identity/mfa/login-enforcement/new", &bad);
        assert_eq!(code(refused), ErrorCode::InvalidRequest, "{bad}");
    }
}

#[test]
fn an_enforcement_applies_in_child_namespaces() {
    let mfa = Mfa::new();
    let bench = &mfa.bench;
    let send = |namespace: &str, mut request: Request| {
        request.namespace = namespace.to_owned();
        finish(bench.login_node.execute(&request))
    };
    let write = |namespace: &str, path: &str, body: Value| {
        let request = bench.json_request(Operation::Write, path, &body);
        parsed_or_null(send(namespace, request).unwrap().data)
    };
    write("", "sys/namespaces/a", json!({}));
    write("a", "sys/namespaces/b", json!({}));
    write("a/b", "sys/auth/gate", json!({"type": "gate"}));
    let log_in = || auth(send("a/b", mfa.login("auth/gate/login/bert", &[])).unwrap());
    let bert = entity_id(&log_in());
    mfa.enforce("all", &json!({"auth_method_types": "gate"}));
    let validate = |codes: Value| send("a/b", mfa.validation(&mfa_request_id(&log_in()), &codes));
    denied(validate(json!({"phone": mfa.code(0)})));

    let generate_key = |method_id: &str| {
        let body = json!({"method_id": method_id, "entity_id": bert});
        let created = write("a/b", "identity/mfa/method/totp/admin-generate", body);
        created["url"].as_str().unwrap().to_owned()
    };
    let now_ms = || bench.now_ms();
    let phone = generate_key(&mfa.method_id);
    assert_eq!(
        entity_id(&auth(validate(json!({"phone": code_at(&phone, now_ms())})).unwrap())),
        bert
    );

    // A child namespace's enforcement of the same name adds to its parent's.
    mfa.bench.wait_ms(30_000);
    let own =
        write("a/b", "identity/mfa/method/totp", json!({"method_name": "own", "issuer": "b"}));
    let rule = json!({"mfa_method_ids": [own["method_id"]], "auth_method_types": "gate"});
    write("a/b", "identity/mfa/login-enforcement/all", rule);
    let own = code_at(&generate_key(own["method_id"].as_str().unwrap()), now_ms());
    assert_eq!(log_in()["mfa_requirement"]["mfa_constraints"].as_object().unwrap().len(), 2);
    denied(validate(json!({"own": own})));
    validate(json!({"own": own, "phone": code_at(&phone, now_ms())})).unwrap();
}

#[test]
fn codes_follow_the_wall_clock_after_it_is_corrected() {
    let mfa = Mfa::at_gate();
    let used_ahead = mfa.code(0);
    mfa.log_in_with_code(&used_ahead).unwrap();
    let wall_behind_ms = &mfa.bench.world.wall_behind_ms;
    wall_behind_ms.store(60 * MINUTE_MS, Ordering::Relaxed);
    let current = mfa.code(-120);
    mfa.log_in_with_code(&current).unwrap();
    assert_eq!(code(mfa.log_in_with_code(&current)), ErrorCode::PermissionDenied);
    mfa.bench.wait_ms(60 * MINUTE_MS);
    assert_eq!(code(mfa.log_in_with_code(&used_ahead)), ErrorCode::PermissionDenied);
    mfa.log_in_with_code(&mfa.code(-119)).unwrap();
}

/// The code that an authenticator app shows for this URL.
pub(crate) fn code_at(url: &str, now_ms: u64) -> String {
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

#[test]
fn a_full_disk_accepts_codes_and_counts_wrong_ones() {
    let mfa = Mfa::at_gate();
    *mfa.bench.ledger.level.lock().unwrap() = Level::SecondHalf { reserve_bytes: 0 };
    let id = mfa.begin("auth/gate/login/anna").unwrap();
    mfa.validate(&mfa.bench.core, &id, &mfa.code(0)).unwrap();
    mfa.log_in_with_code(&mfa.code(1)).unwrap();
    mfa.bench.wait_ms(2 * MINUTE_MS);
    // This uses up the share that anna's logins have.
    assert!((0..500).any(|_| mfa.bench.log_in_at("side", "anna", &json!({})).is_err()));
    for _ in 0..10 {
        denied(mfa.log_in_with_code("000000"));
    }
    denied(mfa.log_in_with_code(&mfa.code(0)));
}

#[test]
fn a_key_returns_from_the_trash_and_its_used_code_stays_used() {
    let mfa = Mfa::at_gate();
    let bench = &mfa.bench;
    bench.write("sys/config/trash", &json!({"retention": "1h"})).unwrap();
    mfa.log_in_with_code(&mfa.code(0)).unwrap();
    let paths = [
        "identity/mfa/login-enforcement/all".to_owned(),
        format!("identity/mfa/method/totp/{}", mfa.method_id),
        format!("identity/entity/name/entity_{}", mfa.anna),
    ];
    for path in &paths {
        bench.delete(path).unwrap();
    }
    let restore = |path: &String| bench.write(&format!("sys/trash/restore/{path}"), &json!({}));
    assert_invalid(restore(&paths[0]));
    assert_invalid(restore(&paths[2]));
    for index in [1, 0, 2] {
        restore(&paths[index]).unwrap();
    }
    assert_eq!(code(mfa.log_in_with_code(&mfa.code(0))), ErrorCode::PermissionDenied);
    assert_eq!(entity_id(&mfa.log_in_with_code(&mfa.code(1)).unwrap()), mfa.anna);
}
