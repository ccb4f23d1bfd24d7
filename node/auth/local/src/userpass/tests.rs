//! Tests of userpass.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use conclave_mount::testing::{CANARY, Counted, Inline, Mount, check_routes, wrong_bodies};
use conclave_mount::{
    Access, Class, Engine, EngineError, ErrorCode, Login, Operation, TokenKind, Workers,
};
use serde_json::{Value, json};

use super::Userpass;

/// A hash of `secret` at the lowest cost, so that tests are quick.
const SECRET: &str = "$2a$04$a0DqbFLfZFPxWUvya0Dqb.KF8TnYhFuH5CF7JWURIM1lohfYPER/2";

fn mount() -> Mount<Userpass> {
    let mut mount = Mount::new(Userpass::new(Arc::new(Inline)), &[]);
    mount.caller.address = Some("192.0.2.7".parse().unwrap());
    mount
}

fn with_anna() -> Mount<Userpass> {
    let mut mount = mount();
    let anna = json!({"password_hash": SECRET, "token_policies": "dev,ops", "token_ttl": "1h"});
    mount.write("users/anna", &anna).unwrap();
    mount
}

fn log_in(mount: &mut Mount<Userpass>, name: &str, password: &Value) -> Result<Login, EngineError> {
    let body = json!({ "password": password }).to_string();
    let result = mount.call_raw(Operation::Write, &format!("login/{name}"), body.as_bytes(), &[]);
    result.map(|response| *response.login.expect("a login that succeeds yields a token"))
}

#[test]
fn a_login_gets_the_users_token_settings() {
    let mut mount = with_anna();
    let login = log_in(&mut mount, "Anna", &json!("secret")).unwrap();
    assert_eq!((login.alias.as_str(), login.display_name.as_str()), ("anna", "anna"));
    assert_eq!(login.policies, ["dev", "ops"]);
    assert_eq!(
        login.metadata.into_iter().collect::<Vec<_>>(),
        [("username".to_owned(), "anna".to_owned())]
    );
    assert_eq!((login.ttl_ms, login.max_ttl_ms, login.kind), (3_600_000, 0, TokenKind::Default));
}

/// CVE-2020-35177: differing errors reveal which users exist.
#[test]
fn wrong_passwords_and_unknown_users_get_the_same_error() {
    let mut mount = with_anna();
    let long = "secret".repeat(100);
    let tries = [
        ("anna", "wrong"),
        ("anna", long.as_str()),
        ("anna", "secret\0"),
        ("nobody", "secret"),
        ("anna ", "secret"),
        ("\u{e4}nna", "secret"),
    ];
    for (name, password) in tries {
        let error = log_in(&mut mount, name, &json!(password)).unwrap_err();
        assert_eq!(error.code, ErrorCode::PermissionDenied, "{name}");
        assert_eq!(error.message, "permission denied", "{name}");
        assert!(error.data.is_none() && error.internal.is_none());
    }
}

/// CVE-2025-6011: skipping the hash for an unknown user reveals which users exist.
#[test]
fn every_login_costs_one_hash() {
    let counted = Arc::new(Counted::default());
    let mut mount = Mount::new(Userpass::new(counted.clone()), &[]);
    mount.write("users/anna", &json!({"password_hash": SECRET})).unwrap();
    for (name, password) in [("anna", "secret"), ("anna", "wrong"), ("nobody", "x"), ("a b", "x")] {
        let before = counted.0.load(Ordering::Relaxed);
        let _ = log_in(&mut mount, name, &json!(password));
        assert_eq!(counted.0.load(Ordering::Relaxed) - before, 1, "{name}");
    }
}

/// The cost stays high until a sweep finds that the most expensive hash is gone.
#[test]
fn every_login_pays_the_highest_cost() {
    let mut mount = with_anna();
    let cost = |mount: &mut Mount<Userpass>| {
        super::record::cost(&mut mount.rows, super::hash::COST).unwrap()
    };
    assert_eq!(cost(&mut mount), 10, "a cheap hash lowers nothing");
    for (imported, highest) in [(12, 12), (11, 12)] {
        let body = json!({"password_hash": SECRET.replacen("$04$", &format!("${imported}$"), 1)});
        mount.write("users/bert", &body).unwrap();
        assert_eq!(cost(&mut mount), highest);
    }
    mount.call_raw(Operation::Delete, "users/bert", b"", &[]).unwrap();
    assert_eq!(cost(&mut mount), 12);
    assert!(log_in(&mut mount, "anna", &json!("secret")).is_ok());
}

#[test]
fn a_sweep_lowers_the_cost_to_that_of_the_remaining_hashes() {
    use conclave_mount::{SWEEP_ROWS_MAX, Storage};
    let mut mount = with_anna();
    let import = |mount: &mut Mount<Userpass>, name: &str, cost: u32| {
        let hash = SECRET.replacen("$04$", &format!("${cost:02}$"), 1);
        mount.write(&format!("users/{name}"), &json!({"password_hash": hash})).unwrap();
    };
    let swept = |mount: &mut Mount<Userpass>| {
        mount.engine.sweep(0, &mut mount.rows).unwrap();
        super::record::cost(&mut mount.rows, super::hash::COST).unwrap()
    };
    for number in 0..SWEEP_ROWS_MAX {
        import(&mut mount, &format!("user{number}"), 4);
    }
    import(&mut mount, "zoe", 12);
    assert_eq!([swept(&mut mount), swept(&mut mount)], [12, 12]);
    import(&mut mount, "zoe", 4);
    assert_eq!(swept(&mut mount), 12, "the scan is not complete");
    import(&mut mount, "bert", 11);
    assert_eq!([swept(&mut mount), swept(&mut mount)], [12, 11], "an import restarts the scan");
    mount.call_raw(Operation::Delete, "users/bert", b"", &[]).unwrap();
    assert_eq!([swept(&mut mount), swept(&mut mount)], [11, 10]);

    // A record with only the `highest` field.
    Storage::put(&mut mount.rows, "hash-cost", vec![0x08_u8, 12].into()).unwrap();
    assert_eq!([swept(&mut mount), swept(&mut mount)], [12, 10]);
}

/// CVE-2025-13357.
#[test]
fn an_empty_password_is_rejected() {
    let mut mount = with_anna();
    for body in [json!({}), json!({"password": ""}), json!({"password": "  "})] {
        for path in ["login/anna", "login/nobody", "users/new", "users/anna/password"] {
            let error = mount.write(path, &body).unwrap_err();
            assert_eq!(error.code, ErrorCode::InvalidRequest);
            assert_eq!(error.message, "missing password", "{path} {body}");
        }
    }
    let null = mount.write("login/anna", &json!({"password": null})).unwrap_err();
    assert_eq!(null.code, ErrorCode::InvalidRequest);
}

/// CVE-2025-6013: a variant of a username must not create a second user.
#[test]
fn variants_of_a_username_are_rejected() {
    let mut mount = with_anna();
    assert_eq!(mount.names(Operation::List, "users/", &[]).unwrap().0, ["anna"]);
    for name in ["ANNA", "Anna", "anna ", " anna", "an\u{200b}na", "\u{430}nna"] {
        let error = mount.write(&format!("users/{name}"), &json!({"password": "secret"}));
        let is_well_formed = name.eq_ignore_ascii_case("anna");
        let expected = if is_well_formed { ErrorCode::InvalidRequest } else { ErrorCode::NotFound };
        assert_eq!(error.unwrap_err().code, expected, "{name}");
    }
}

#[test]
fn a_login_respects_bound_cidrs() {
    let mut mount = with_anna();
    mount.write("users/anna", &json!({"token_bound_cidrs": "192.0.2.0/24"})).unwrap();
    for inside in ["192.0.2.1", "::ffff:192.0.2.1"] {
        mount.caller.address = Some(inside.parse().unwrap());
        let login = log_in(&mut mount, "anna", &json!("secret")).unwrap();
        assert_eq!(login.bound_cidrs, ["192.0.2.0/24"]);
    }
    for outside in [Some("198.51.100.1".parse().unwrap()), None] {
        mount.caller.address = outside;
        for password in ["secret", "wrong"] {
            let error = log_in(&mut mount, "anna", &json!(password)).unwrap_err();
            assert_eq!(error.code, ErrorCode::PermissionDenied);
            assert_eq!(error.message, "permission denied", "it does not reveal a valid password");
        }
    }
    let wrong = mount.write("users/anna", &json!({"token_bound_cidrs": "010.0.0.1"}));
    assert_eq!(wrong.unwrap_err().code, ErrorCode::InvalidRequest);
}

#[test]
fn a_user_is_read_back_without_the_password() {
    let mut mount = with_anna();
    let expected = json!({
        "policies": ["dev", "ops"],
        "token_bound_cidrs": [],
        "token_explicit_max_ttl": 0,
        "token_max_ttl": 0,
        "token_no_default_policy": false,
        "token_num_uses": 0,
        "token_period": 0,
        "token_policies": ["dev", "ops"],
        "token_strictly_bind_ip": false,
        "token_ttl": 3600,
        "token_type": "default",
        "ttl": 3600,
        "alias_metadata": {},
    });
    assert_eq!(mount.read("users/anna", &[]).unwrap(), expected);
    let record = super::UserRecord::load(&mut mount.rows, "anna").unwrap().unwrap();
    assert_eq!(record.password_hash, SECRET);
}

#[test]
fn deprecated_fields_work_and_current_ones_override_them() {
    let mut mount = with_anna();
    let old = json!({"policies": "a,B", "ttl": 60, "max_ttl": "2m", "bound_cidrs": ["10.0.0.0/8"]});
    mount.write("users/anna", &old).unwrap();
    let read = mount.read("users/anna", &[]).unwrap();
    assert_eq!((&read["token_policies"], &read["token_ttl"]), (&json!(["a", "b"]), &json!(60)));
    assert_eq!(read["token_bound_cidrs"], json!(["10.0.0.0/8"]));
    mount.write("users/anna", &json!({"policies": "x", "token_policies": "y"})).unwrap();
    assert_eq!(mount.read("users/anna", &[]).unwrap()["policies"], json!(["y"]));
    let wrong = mount.write("users/anna", &json!({"ttl": 500})).unwrap_err();
    assert_eq!(wrong.message, "'token_ttl' cannot be greater than 'token_max_ttl'");
}

#[test]
fn passwords_and_policies_are_updated_separately() {
    let mut mount = with_anna();
    mount.write("users/anna/password", &json!({"password": "other"})).unwrap();
    assert!(log_in(&mut mount, "anna", &json!("secret")).is_err());
    assert_eq!(log_in(&mut mount, "anna", &json!("other")).unwrap().policies, ["dev", "ops"]);
    mount.write("users/anna/policies", &json!({"policies": ["x"]})).unwrap();
    mount.write("users/anna/password", &json!({"password_hash": SECRET})).unwrap();
    assert_eq!(log_in(&mut mount, "anna", &json!("secret")).unwrap().policies, ["x"]);
    for path in ["users/none/password", "users/none/policies"] {
        let body = json!({"password": "x", "token_policies": "y"});
        let error = mount.write(path, &body).unwrap_err();
        assert_eq!(error.code, ErrorCode::InvalidRequest, "{path}");
    }
    let both = json!({"password": "x", "password_hash": SECRET});
    assert!(mount.write("users/anna", &both).is_err());
    assert!(mount.write("users/anna/policies", &json!({})).is_err());
}

#[test]
fn an_empty_password_or_hash_is_ignored_if_the_other_is_set() {
    let mut mount = with_anna();
    let mut set = |password: &str, hash: &str| {
        mount.write("users/anna", &json!({"password": password, "password_hash": hash}))?;
        log_in(&mut mount, "anna", &json!(if hash.is_empty() { password } else { "secret" }))
    };
    set("other", "").unwrap();
    set("", SECRET).unwrap();
    let neither = json!({"password": "", "password_hash": ""});
    assert!(mount.write("users/bert", &neither).is_err());
    assert!(mount.write("users/anna/password", &neither).is_err());
    mount.write("users/anna", &neither).unwrap();
    log_in(&mut mount, "anna", &json!("secret")).unwrap();
}

#[test]
fn users_are_created_listed_and_deleted() {
    let mut mount = mount();
    let none = mount.names(Operation::List, "users/", &[]).unwrap_err();
    assert_eq!((none.code, none.message.as_str()), (ErrorCode::NotFound, ""));
    assert_eq!(mount.read("users/anna", &[]).unwrap_err().code, ErrorCode::NotFound);
    assert!(!mount.exists("users/anna").unwrap() && mount.exists("users/anna/password").unwrap());
    for name in ["anna", "bert", "cleo"] {
        mount.write(&format!("users/{name}"), &json!({"password_hash": SECRET})).unwrap();
    }
    assert!(!mount.exists("users/ANNA").unwrap() && !mount.exists("users/a b").unwrap());
    let page = mount.names(Operation::List, "users/", &[("after", "anna"), ("limit", "1")]);
    assert_eq!(page.unwrap(), (vec!["bert".to_owned()], true));
    for name in ["anna", "anna", "none"] {
        mount.call(Operation::Delete, &format!("users/{name}"), &json!({})).unwrap();
    }
    assert!(log_in(&mut mount, "anna", &json!("secret")).is_err());
    assert_eq!(mount.names(Operation::List, "users/", &[]).unwrap().0, ["bert", "cleo"]);
}

#[test]
fn only_login_is_public_and_unknown_routes_are_404_or_405() {
    let mut mount = mount();
    let options = &mount.view.options;
    let routes = mount.engine.routes(options);
    let public: Vec<_> = routes.iter().filter(|r| r.public).map(|r| r.pattern).collect();
    assert_eq!(public, ["login/:user"]);
    assert_eq!((mount.engine.class(), mount.engine.kind()), (Class::Auth, "userpass"));
    assert_eq!(mount.engine.access(options, Operation::Write, "login/anna"), Access::Write);
    for (operation, path) in [
        (Operation::Read, "login/anna"),
        (Operation::Patch, "users/anna"),
        (Operation::Scan, "users/"),
        (Operation::Read, "users/anna/password"),
    ] {
        let error = mount.call(operation, path, &json!({})).unwrap_err();
        assert_eq!(error.code, ErrorCode::UnsupportedOperation, "{path}");
    }
    for path in ["", "login", "login/a/b", "users/a/b", "users/a/password/c", "config"] {
        let error = mount.write(path, &json!({})).unwrap_err();
        assert_eq!(error.code, ErrorCode::NotFound, "{path}");
    }
}

struct Full;

impl Workers for Full {
    fn start(&self, _: Box<dyn FnOnce() + Send>) -> bool {
        false
    }
}

#[test]
fn a_full_worker_queue_returns_busy() {
    let mut mount = Mount::new(Userpass::new(Arc::new(Full)), &[]);
    let error = log_in(&mut mount, "anna", &json!("secret")).unwrap_err();
    assert_eq!(error.code, ErrorCode::Busy);
}

/// Tries each documented field with each wrong type.
#[test]
fn wrong_types_are_rejected_without_echoing_the_value() {
    let user = [
        "password",
        "password_hash",
        "policies",
        "ttl",
        "max_ttl",
        "bound_cidrs",
        "token_policies",
        "token_ttl",
        "token_type",
        "token_bound_cidrs",
    ];
    let routes: [(&str, &[&str]); 4] = [
        ("login/anna", &["password"]),
        ("users/anna", &user),
        ("users/anna/password", &["password", "password_hash"]),
        ("users/anna/policies", &["policies", "token_policies"]),
    ];
    for (path, fields) in routes {
        for body in wrong_bodies(fields) {
            let mut mount = with_anna();
            let Err(error) = mount.call_raw(Operation::Write, path, body.as_bytes(), &[]) else {
                continue;
            };
            // A password of a valid type is simply a wrong password.
            let sent = body.strip_prefix(r#"{"password":"#).unwrap_or("null");
            let is_text = !sent.starts_with(['n', '[', '{']);
            let denied =
                path == "login/anna" && is_text && error.code == ErrorCode::PermissionDenied;
            assert!(denied || error.code == ErrorCode::InvalidRequest, "{path} {body}: {error:?}");
            assert!(!format!("{error:?}").contains(CANARY), "{path} {body}: {error:?}");
        }
    }
}

#[test]
fn route_descriptions_match_the_handlers() {
    check_routes(&mut mount());
}

#[test]
fn a_corrupt_user_is_an_internal_error() {
    let mut mount = with_anna();
    mount.write("users/bert", &json!({"password_hash": SECRET})).unwrap();
    mount.rows.rows.insert("users/anna".into(), vec![0xff; 9].into());
    assert_eq!(log_in(&mut mount, "anna", &json!("x")).unwrap_err().code, ErrorCode::Internal);
    let token = conclave_mount::TokenFields::default();
    let record =
        super::UserRecord { password_hash: "\u{e4}".repeat(30), token, ..Default::default() };
    record.store(&mut mount.rows, "bert").unwrap();
    assert_eq!(log_in(&mut mount, "bert", &json!("x")).unwrap_err().code, ErrorCode::Internal);
}
