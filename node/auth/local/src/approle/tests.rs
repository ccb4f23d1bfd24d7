//! Tests of AppRole.

use conclave_mount::testing::{CANARY, Mount, block_on, check_routes, wrong_bodies};
use conclave_mount::{
    Access, Class, Engine, EngineError, ErrorCode, Login, Operation, SWEEP_ROWS_MAX,
};
use proptest::prelude::*;
use serde_json::{Value, json};

use super::AppRole;
use super::secret_id::HOUR_MS;

fn mount() -> Mount<AppRole> {
    let mut mount = Mount::new(AppRole::new(), &[]);
    mount.caller.address = Some("192.0.2.7".parse().unwrap());
    mount
}

/// A mount with the role `web`, which has these settings.
fn with_role(role: &Value) -> Mount<AppRole> {
    let mut mount = mount();
    mount.write("role/web", role).unwrap();
    mount.write("role/web/role-id", &json!({"role_id": "web-id"})).unwrap();
    mount
}

fn generate(mount: &mut Mount<AppRole>, options: &Value) -> (String, String) {
    let made = mount.write("role/web/secret-id", options).unwrap();
    let text = |name: &str| made[name].as_str().unwrap().to_owned();
    (text("secret_id"), text("secret_id_accessor"))
}

fn log_in(mount: &mut Mount<AppRole>, secret_id: &str) -> Result<Login, EngineError> {
    let body = json!({"role_id": "web-id", "secret_id": secret_id}).to_string();
    let result = mount.call_raw(Operation::Write, "login", body.as_bytes(), &[]);
    result.map(|response| *response.login.expect("a login that succeeds yields a token"))
}

fn assert_login_fails(result: Result<Login, EngineError>) {
    let error = result.unwrap_err();
    assert_eq!(error.code, ErrorCode::InvalidRequest);
    assert_eq!(error.message, "invalid role or secret ID");
}

#[test]
fn a_login_gets_the_roles_token_settings() {
    let mut mount = with_role(&json!({"token_policies": "dev,Ops", "token_ttl": "1h"}));
    let (secret_id, _) = generate(&mut mount, &json!({"metadata": "{\"zone\": \"a\"}"}));
    let login = log_in(&mut mount, &secret_id).unwrap();
    assert_eq!((login.alias.as_str(), login.display_name.as_str()), ("web-id", ""));
    assert_eq!((login.policies, login.ttl_ms), (vec!["dev".into(), "ops".into()], 3_600_000));
    let metadata: Vec<_> = login.metadata.iter().map(|(k, v)| (k.as_str(), v.as_str())).collect();
    assert_eq!(metadata, [("role_name", "web"), ("zone", "a")]);
    for _ in 0..3 {
        assert!(log_in(&mut mount, &format!(" {secret_id}\n")).is_ok(), "files end in a line feed");
    }
}

/// CVE-2020-35177: differing errors reveal which roles exist.
#[test]
fn wrong_role_and_secret_ids_get_the_same_error() {
    let mut mount = with_role(&json!({"secret_id_ttl": 60}));
    let (secret_id, _) = generate(&mut mount, &json!({}));
    assert_login_fails(log_in(&mut mount, "wrong"));
    assert_login_fails(log_in(&mut mount, &"x".repeat(100_000)));
    for role_id in ["nobody", "web", "../web"] {
        let error = mount.write("login", &json!({"role_id": role_id, "secret_id": secret_id}));
        assert_eq!(error.unwrap_err().message, "invalid role or secret ID");
        let error = mount.write("login", &json!({"role_id": role_id})).unwrap_err();
        assert_eq!(error.message, "missing secret_id", "as for an existing role");
    }
    mount.now_ms += 60_000;
    assert_login_fails(log_in(&mut mount, &secret_id));
    let error = mount.write("login", &json!({"secret_id": "x"})).unwrap_err();
    assert_eq!(error.message, "missing role_id");
}

/// Otherwise timing would reveal which role IDs exist.
#[test]
fn known_and_unknown_roles_cost_the_same_reads() {
    let mount = with_role(&json!({}));
    let reads = |role_id: &str| {
        let mut rows = mount.rows.clone();
        let body = json!({"role_id": role_id, "secret_id": "wrong"}).to_string();
        let request = mount.request(Operation::Write, "login", body.as_bytes(), &[]);
        let before = rows.reads;
        assert!(block_on(AppRole.handle(&request, &mut rows)).is_err());
        rows.reads - before
    };
    assert_eq!(reads("web-id"), reads("nobody"));
}

#[test]
fn a_secret_id_is_deleted_after_its_last_use() {
    let mut mount = with_role(&json!({"secret_id_num_uses": 3, "secret_id_ttl": "1h"}));
    let before = mount.rows.rows.len();
    for (options, uses) in [(json!({}), 3), (json!({"num_uses": 1}), 1)] {
        let (secret_id, accessor) = generate(&mut mount, &options);
        for left in (1..=uses).rev() {
            let body = json!({"secret_id_accessor": accessor});
            let shown = mount.write("role/web/secret-id-accessor/lookup", &body).unwrap();
            assert_eq!(shown["secret_id_num_uses"], left);
            assert!(log_in(&mut mount, &secret_id).is_ok());
        }
        assert_login_fails(log_in(&mut mount, &secret_id));
        assert_eq!(mount.rows.rows.len(), before);
    }
}

#[test]
fn a_role_cannot_access_another_roles_secret_ids() {
    let mut mount = with_role(&json!({}));
    mount.write("role/other", &json!({})).unwrap();
    let (secret_id, accessor) = generate(&mut mount, &json!({}));
    for action in ["lookup", "destroy"] {
        let path = format!("role/other/secret-id-accessor/{action}");
        let error = mount.write(&path, &json!({"secret_id_accessor": accessor})).unwrap_err();
        assert_eq!(error.code, ErrorCode::NotFound);
        assert!(error.message.starts_with("failed to find accessor entry for secret_id_accessor"));
        let path = format!("role/other/secret-id/{action}");
        assert_eq!(mount.write(&path, &json!({"secret_id": secret_id})).unwrap(), Value::Null);
    }
    for accessor in ["../web", "x/y", "", "X"] {
        let path = "role/web/secret-id-accessor/lookup";
        assert!(mount.write(path, &json!({"secret_id_accessor": accessor})).is_err());
    }
    assert!(log_in(&mut mount, &secret_id).is_ok());
}

/// Each login checks the current CIDR blocks of the role and the secret ID. The token gets the
/// narrower ones.
#[test]
fn logins_respect_all_bound_cidrs() {
    let mut mount = with_role(&json!({
        "secret_id_bound_cidrs": "192.0.0.0/16",
        "token_bound_cidrs": ["192.0.0.0/16"],
    }));
    let options = json!({"cidr_list": "192.0.2.0/24", "token_bound_cidrs": "192.0.2.7"});
    let (narrow, _) = generate(&mut mount, &options);
    let (wide, _) = generate(&mut mount, &json!({}));
    for address in ["192.0.2.7", "::ffff:192.0.2.7"] {
        mount.caller.address = Some(address.parse().unwrap());
        assert_eq!(log_in(&mut mount, &narrow).unwrap().bound_cidrs, ["192.0.2.7"]);
        assert_eq!(log_in(&mut mount, &wide).unwrap().bound_cidrs, ["192.0.0.0/16"]);
    }
    for outside in [Some("192.0.3.7"), Some("198.51.100.1"), None] {
        mount.caller.address = outside.map(|address| address.parse().unwrap());
        assert_login_fails(log_in(&mut mount, &narrow));
        assert_eq!(log_in(&mut mount, &wide).is_ok(), outside == Some("192.0.3.7"));
    }
    mount.caller.address = Some("192.0.2.7".parse().unwrap());
    for setting in ["secret-id-bound-cidrs", "token-bound-cidrs"] {
        let field = setting.replace('-', "_");
        let path = format!("role/web/{setting}");
        mount.write(&path, &json!({ field.as_str(): "192.0.2.0/25" })).unwrap();
        let narrower = log_in(&mut mount, &narrow);
        assert_eq!(narrower.is_ok(), setting == "token-bound-cidrs", "{setting}");
        mount.write(&path, &json!({ field.as_str(): "192.0.0.0/16" })).unwrap();
    }
    for wrong in ["010.0.0.1", "198.51.100.0/24", "192.0.2.7%eth0"] {
        for field in ["cidr_list", "token_bound_cidrs"] {
            assert!(mount.write("role/web/secret-id", &json!({ field: wrong })).is_err());
        }
    }
}

#[test]
fn an_orchestrator_logs_in_for_a_machine_in_another_network() {
    let mut mount = with_role(&json!({"token_bound_cidrs": "10.0.0.0/8"}));
    let (secret_id, _) = generate(&mut mount, &json!({}));
    assert_eq!(log_in(&mut mount, &secret_id).unwrap().bound_cidrs, ["10.0.0.0/8"]);
    for stricter in [
        json!({"token_strictly_bind_ip": true}),
        json!({"token_strictly_bind_ip": false, "bind_secret_id": false}),
    ] {
        mount.write("role/web", &stricter).unwrap();
        assert_login_fails(log_in(&mut mount, &secret_id));
    }
}

/// CVE-2025-5999: the core's check for `root` must see the canonical name.
#[test]
fn policy_names_are_trimmed_and_lower_cased() {
    for (given, kept) in [("ROOT", "root"), (" root", "root"), ("root ", "root")] {
        let mut mount = with_role(&json!({"token_policies": given}));
        let (secret_id, _) = generate(&mut mount, &json!({}));
        assert_eq!(log_in(&mut mount, &secret_id).unwrap().policies, [kept]);
    }
    for hidden in ["root\0", "\u{200b}root", "ro\tot"] {
        assert!(mount().write("role/web", &json!({"token_policies": hidden})).is_err());
    }
}

/// CVE-2026-89322: a policy for one name must not reach a role with a variant of that name.
#[test]
fn a_variant_of_a_role_name_does_not_reach_the_role() {
    let mut mount = with_role(&json!({"token_policies": "a"}));
    mount.write("role/Web", &json!({"token_policies": "b"})).unwrap();
    assert_eq!(mount.read("role/web", &[]).unwrap()["token_policies"], json!(["a"]));
    mount.call(Operation::Delete, "role/Web", &json!({})).unwrap();
    assert!(mount.read("role/web", &[]).is_ok());
    for name in ["web ", "w eb", "-web", "w\u{435}b"] {
        let error = mount.write(&format!("role/{name}"), &json!({})).unwrap_err();
        assert_eq!(error.code, ErrorCode::NotFound, "{name}");
    }
}

#[test]
fn a_role_is_read_back_in_vaults_format() {
    let mut mount = mount();
    mount.write("role/web", &json!({"policies": "a", "period": 60})).unwrap();
    let expected = json!({
        "bind_secret_id": true,
        "local_secret_ids": false,
        "period": 60,
        "policies": ["a"],
        "secret_id_bound_cidrs": [],
        "secret_id_num_uses": 0,
        "secret_id_ttl": 0,
        "token_bound_cidrs": [],
        "token_explicit_max_ttl": 0,
        "token_max_ttl": 0,
        "token_no_default_policy": false,
        "token_num_uses": 0,
        "token_period": 60,
        "token_policies": ["a"],
        "token_strictly_bind_ip": false,
        "token_ttl": 0,
        "token_type": "default",
        "alias_metadata": {},
    });
    assert_eq!(mount.read("role/web", &[]).unwrap(), expected);
    let role_id = mount.read("role/web/role-id", &[]).unwrap()["role_id"].clone();
    assert_eq!(role_id.as_str().unwrap().len(), 36);
    mount.write("role/web", &json!({"token_policies": "b"})).unwrap();
    assert_eq!(mount.read("role/web/role-id", &[]).unwrap()["role_id"], role_id);
}

#[test]
fn every_setting_has_a_path_of_its_own() {
    let cases = [
        ("policies", "token_policies", json!(["a"]), json!([])),
        ("bind-secret-id", "bind_secret_id", json!(false), json!(true)),
        ("secret-id-bound-cidrs", "secret_id_bound_cidrs", json!(["10.0.0.0/8"]), json!([])),
        ("token-bound-cidrs", "token_bound_cidrs", json!(["10.0.0.0/8"]), json!([])),
        ("secret-id-num-uses", "secret_id_num_uses", json!(4), json!(0)),
        ("secret-id-ttl", "secret_id_ttl", json!(60), json!(0)),
        ("token-num-uses", "token_num_uses", json!(4), json!(0)),
        ("token-ttl", "token_ttl", json!(60), json!(0)),
        ("token-max-ttl", "token_max_ttl", json!(60), json!(0)),
        ("period", "token_period", json!(60), json!(0)),
    ];
    let mut mount = with_role(&json!({"token_bound_cidrs": "192.0.2.0/24"}));
    for (path, field, value, default) in cases {
        let path = format!("role/web/{path}");
        mount.write(&path, &json!({ field: value, "token_explicit_max_ttl": 9 })).unwrap();
        assert_eq!(mount.read(&path, &[]).unwrap()[field], value);
        let role = mount.read("role/web", &[]).unwrap();
        assert_eq!((&role[field], &role["token_explicit_max_ttl"]), (&value, &json!(0)));
        mount.call(Operation::Delete, &path, &json!({})).unwrap();
        assert_eq!(mount.read(&path, &[]).unwrap()[field], default);
        assert!(mount.write(&path, &json!({})).unwrap_err().message.starts_with("missing "));
        let error = mount.write(&path.replace("web", "none"), &json!({ field: value }));
        assert_eq!(error.unwrap_err().code, ErrorCode::NotFound);
    }
    mount.write("role/web/bound-cidr-list", &json!({"bound_cidr_list": "10.0.0.0/8"})).unwrap();
    let shown = mount.read("role/web/bound-cidr-list", &[]).unwrap();
    assert_eq!(shown["bound_cidr_list"], json!(["10.0.0.0/8"]));
    let shown = mount.read("role/web/local-secret-ids", &[]).unwrap();
    assert_eq!(shown, json!({"local_secret_ids": false}));
}

#[test]
fn a_role_without_a_constraint_is_rejected() {
    let mut mount = mount();
    let unbound = json!({"bind_secret_id": false});
    assert!(mount.write("role/web", &unbound).is_err());
    let bound = json!({"bind_secret_id": false, "secret_id_bound_cidrs": "192.0.2.0/24"});
    mount.write("role/web", &bound).unwrap();
    mount.write("role/web/role-id", &json!({"role_id": "web-id"})).unwrap();
    assert!(mount.call(Operation::Delete, "role/web/secret-id-bound-cidrs", &json!({})).is_err());
    let without = json!({"role_id": "web-id", "secret_id": null}).to_string();
    assert!(mount.call_raw(Operation::Write, "login", without.as_bytes(), &[]).is_ok());
    mount.caller.address = None;
    assert!(mount.call_raw(Operation::Write, "login", without.as_bytes(), &[]).is_err());
    assert!(mount.write("role/web/secret-id", &json!({})).is_err(), "the role uses no secret IDs");
}

/// Aliases ignore case, so two such roles would share one entity.
#[test]
fn role_ids_differ_in_more_than_case() {
    let mut mount = with_role(&json!({}));
    let mut takes = |role: &str, id: &str| {
        mount.write(&format!("role/{role}"), &json!({"role_id": id})).is_ok()
    };
    assert!(!takes("other", "Web-Id"));
    assert!(takes("web", "Web-Id"), "a role may change the case of its own ID");
    assert!(!takes("other", "web-id") && !takes("other", "wEB-id"));
    assert!(takes("web", "Db-Id") && takes("other", "wEB-id"));
    mount.call(Operation::Delete, "role/web", &json!({})).unwrap();
    mount.write("role/other", &json!({"role_id": "db-id"})).unwrap();
}

#[test]
fn role_ids_are_unique() {
    let mut mount = with_role(&json!({}));
    let (secret_id, _) = generate(&mut mount, &json!({}));
    let taken = mount.write("role/other", &json!({"role_id": "web-id"})).unwrap_err();
    assert!(taken.message.starts_with("role_id already in use"));
    mount.write("role/web/role-id", &json!({"role_id": "a/b c"})).unwrap();
    assert_login_fails(log_in(&mut mount, &secret_id));
    mount.write("role/other", &json!({"role_id": "web-id"})).unwrap();
    assert_login_fails(log_in(&mut mount, &secret_id));
    mount.write("login", &json!({"role_id": "a/b c", "secret_id": secret_id})).unwrap();
    mount.call(Operation::Delete, "role/other", &json!({})).unwrap();
    mount.write("role/web", &json!({"role_id": "web-id"})).unwrap();
    assert!(log_in(&mut mount, &secret_id).is_ok());
}

#[test]
fn secret_ids_are_created_listed_and_destroyed() {
    let mut mount = with_role(&json!({"secret_id_ttl": "1h", "secret_id_num_uses": 5}));
    let list =
        |mount: &mut Mount<AppRole>| mount.names(Operation::List, "role/web/secret-id/", &[]);
    assert_eq!(list(&mut mount).unwrap_err().code, ErrorCode::NotFound);
    let custom = json!({"secret_id": "custom", "metadata": {"a": 1, "b": "x"}, "ttl": 60});
    let made = mount.write("role/web/custom-secret-id", &custom).unwrap();
    assert_eq!((&made["secret_id"], &made["secret_id_ttl"]), (&json!("custom"), &json!(60)));
    let shown = mount.write("role/web/secret-id/lookup", &json!({"secret_id": "custom"})).unwrap();
    let expected = json!({
        "cidr_list": [],
        "creation_time": "2018-03-22T02:24:29.945Z",
        "expiration_time": "2018-03-22T02:25:29.945Z",
        "last_updated_time": "2018-03-22T02:24:29.945Z",
        "metadata": {"a": "1", "b": "x"},
        "secret_id_accessor": made["secret_id_accessor"],
        "secret_id_num_uses": 5,
        "secret_id_ttl": 60,
        "token_bound_cidrs": [],
    });
    assert_eq!(shown, expected);
    let again = mount.write("role/web/custom-secret-id", &custom).unwrap_err();
    assert!(again.message.starts_with("SecretID is already registered"));
    let (_, accessor) = generate(&mut mount, &json!({"metadata": "a=1,b=2"}));
    assert_eq!(list(&mut mount).unwrap().0.len(), 2);
    mount.now_ms += 60_000;
    mount.write("role/web/custom-secret-id", &custom).expect("the first one has expired");
    let accessor = json!({"secret_id_accessor": accessor});
    mount.write("role/web/secret-id-accessor/destroy", &accessor).unwrap();
    let query = [("secret_id", "custom")];
    mount.call_raw(Operation::Delete, "role/web/secret-id/destroy", b"", &query).unwrap();
    assert!(list(&mut mount).is_err());
    for more in [json!({"num_uses": 6}), json!({"num_uses": 0}), json!({"ttl": 3601})] {
        assert!(mount.write("role/web/secret-id", &more).is_err(), "{more}");
    }
}

#[test]
fn secret_ids_are_not_stored() {
    let mut mount = with_role(&json!({"secret_id_ttl": "1h"}));
    let (secret_id, _) = generate(&mut mount, &json!({}));
    mount.write("role/web/custom-secret-id", &json!({"secret_id": CANARY})).unwrap();
    let holds = |bytes: &[u8], text: &str| bytes.windows(text.len()).any(|w| w == text.as_bytes());
    for (name, value) in &mount.rows.rows {
        for secret in [secret_id.as_str(), CANARY] {
            assert!(!holds(name.as_bytes(), secret) && !holds(value, secret), "{name}");
        }
    }
}

#[test]
fn expired_and_orphaned_secret_ids_are_swept() {
    let mut mount = with_role(&json!({}));
    // The first sweep indexes the role names, in a row that stays.
    mount.engine.sweep(mount.now_ms, &mut mount.rows).unwrap();
    let empty = mount.rows.rows.clone();
    let sweep = |mount: &mut Mount<AppRole>| {
        let (now_ms, before) = (mount.now_ms, mount.rows.rows.len());
        mount.engine.sweep(now_ms, &mut mount.rows).unwrap();
        before - mount.rows.rows.len()
    };
    for _ in 0..SWEEP_ROWS_MAX + 1 {
        generate(&mut mount, &json!({"ttl": 60}));
    }
    assert_eq!(sweep(&mut mount), 0);
    mount.now_ms += HOUR_MS;
    assert_eq!(sweep(&mut mount), 2 * SWEEP_ROWS_MAX);
    mount.write("tidy/secret-id", &json!({})).unwrap();
    assert!(mount.rows.rows == empty);
    for ttl in 0..SWEEP_ROWS_MAX + 1 {
        generate(&mut mount, &json!({ "ttl": ttl }));
    }
    mount.call(Operation::Delete, "role/web", &json!({})).unwrap();
    mount.write("role/web", &json!({"role_id": "web-id"})).unwrap();
    assert!(mount.names(Operation::List, "role/web/secret-id/", &[]).is_err(), "another role");
    while sweep(&mut mount) > 0 {}
    assert_eq!(mount.rows.rows.len(), empty.len());
}

#[test]
fn only_login_is_public_and_unknown_routes_are_404_or_405() {
    let mut mount = mount();
    let options = &mount.view.options;
    let routes = mount.engine.routes(options);
    let public: Vec<_> = routes.iter().filter(|r| r.public).map(|r| r.pattern).collect();
    assert_eq!(public, ["login"]);
    assert_eq!((mount.engine.class(), mount.engine.kind()), (Class::Auth, "approle"));
    let lookup = "role/web/secret-id/lookup";
    assert_eq!(mount.engine.access(options, Operation::Write, lookup), Access::Read);
    assert_eq!(mount.engine.access(options, Operation::Write, "login"), Access::Write);
    for (operation, path) in [
        (Operation::Read, "login"),
        (Operation::Patch, "role/web"),
        (Operation::Read, "role/web/secret-id"),
        (Operation::Write, "role/web/local-secret-ids"),
        (Operation::Scan, "role/"),
    ] {
        let error = mount.call(operation, path, &json!({})).unwrap_err();
        assert_eq!(error.code, ErrorCode::UnsupportedOperation, "{path}");
    }
    for path in ["", "login/a", "role/web/no-setting", "role/web/secret-id/x", "tidy"] {
        let error = mount.write(path, &json!({})).unwrap_err();
        assert_eq!(error.code, ErrorCode::NotFound, "{path}");
    }
}

/// Tries each documented field with each wrong type.
#[test]
fn wrong_types_are_rejected_without_echoing_the_value() {
    let options = mount().view.options;
    for route in AppRole::new().routes(&options) {
        let fields: Vec<_> = route.bodies.iter().flat_map(|body| body.fields()).collect();
        let names: Vec<_> = fields.iter().map(|field| field.name).collect();
        for body in wrong_bodies(&names) {
            let mut mount = with_role(&json!({}));
            let path = route.pattern.replace(":role", "web");
            let result = mount.call_raw(Operation::Write, &path, body.as_bytes(), &[]);
            let Err(error) = result else { continue };
            let codes =
                [ErrorCode::InvalidRequest, ErrorCode::NotFound, ErrorCode::UnsupportedOperation];
            assert!(codes.contains(&error.code), "{path} {body}: {error:?}");
            assert!(!format!("{error:?}").contains(CANARY), "{path} {body}: {error:?}");
        }
    }
}

#[test]
fn route_descriptions_match_the_handlers() {
    check_routes(&mut mount());
}

#[test]
fn corrupt_rows_are_internal_errors() {
    for directory in ["roles/", "role-ids/", "secret-ids/"] {
        let mut mount = with_role(&json!({}));
        let (secret_id, _) = generate(&mut mount, &json!({}));
        let rows = mount.rows.rows.iter_mut().filter(|(name, _)| name.starts_with(directory));
        rows.for_each(|(_, value)| *value = vec![0xff; 9].into());
        assert_eq!(log_in(&mut mount, &secret_id).unwrap_err().code, ErrorCode::Internal);
    }
}

/// An operation in the model test.
#[derive(Debug, Clone)]
enum Step {
    Generate { uses: u64, ttl_s: u64 },
    LogIn(usize),
    Destroy(usize),
    Wait(u64),
    Sweep,
    Restore,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        (0..4_u64, prop_oneof![Just(0), 1..9000_u64])
            .prop_map(|(uses, ttl_s)| Step::Generate { uses, ttl_s }),
        (0..6_usize).prop_map(Step::LogIn),
        (0..6_usize).prop_map(Step::LogIn),
        (0..6_usize).prop_map(Step::Destroy),
        (0..5000_u64).prop_map(Step::Wait),
        Just(Step::Sweep),
        Just(Step::Restore),
    ];
    prop::collection::vec(step, 1..60)
}

proptest! {
    /// A login succeeds exactly if the model says that it should.
    #[test]
    fn secret_ids_behave_as_their_model(steps in steps()) {
        let mut mount = with_role(&json!({}));
        // The secret ID, its remaining uses (`None`: unlimited), and its expiry time.
        let mut model: Vec<(String, Option<u64>, u64)> = Vec::new();
        for step in steps {
            match step {
                Step::Generate { uses, ttl_s } => {
                    let now_ms = mount.now_ms;
                    let (id, _) = generate(&mut mount, &json!({"num_uses": uses, "ttl": ttl_s}));
                    let end = if ttl_s == 0 { u64::MAX } else { now_ms + ttl_s * 1000 };
                    model.push((id, (uses > 0).then_some(uses), end));
                }
                Step::LogIn(at) => {
                    let now_ms = mount.now_ms;
                    let Some((id, left, end)) = model.get_mut(at) else { continue };
                    let is_valid = now_ms < *end && *left != Some(0);
                    prop_assert_eq!(log_in(&mut mount, id).is_ok(), is_valid);
                    *left = left.map(|left| left.saturating_sub(1));
                }
                Step::Destroy(at) => {
                    let Some((id, left, _)) = model.get_mut(at) else { continue };
                    mount.write("role/web/secret-id/destroy", &json!({ "secret_id": id })).unwrap();
                    *left = Some(0);
                }
                Step::Wait(seconds) => mount.now_ms += seconds * 1000,
                Step::Sweep => {
                    let now_ms = mount.now_ms;
                    mount.engine.sweep(now_ms, &mut mount.rows).unwrap();
                }
                // A restore invalidates every secret ID with a use limit.
                Step::Restore => {
                    mount.rows.restores += 1;
                    model.iter_mut().for_each(|(_, left, _)| *left = left.map(|_| 0));
                }
            }
        }
    }
}
