//! Users and roles whose names ignore case.

use std::sync::Arc;

use conclave_auth::AppRole;
use conclave_core::testing::{Bench, code};
use conclave_kernel::mounts::MountStorage;
use conclave_kernel::testing::finish;
use conclave_kernel::transaction::update;
use conclave_kernel::{ErrorCode, Operation, request};
use conclave_mount::{Engine, Request};
use serde_json::{Value, json};

use crate::cheap_hashes;

fn bench() -> Bench {
    let bench = Bench::new().with_engine(Arc::new(AppRole::new()));
    let userpass = Arc::new(cheap_hashes::userpass(bench.workers.clone()));
    let bench = bench.with_engine(userpass);
    for kind in ["approle", "userpass"] {
        bench.write(&format!("sys/auth/{kind}"), &json!({"type": kind})).unwrap();
    }
    bench
}

fn role(name: &str) -> String {
    format!("auth/approle/role/{name}")
}

fn role_id(bench: &Bench, name: &str) -> Option<Value> {
    Some(bench.read(&format!("{}/role-id", role(name))).ok()?["role_id"].clone())
}

/// Stores a role under its name as sent, as the first release did.
fn write_old_role(bench: &Bench, name: &str, role_id: &str) {
    let request = Request {
        body: json!({"role_id": role_id}).to_string().into(),
        unique: bench.ports.random(),
        ..request::without_body(Operation::Write, &format!("role/{name}"))
    };
    let write = update(&bench.barrier, |tx, _| {
        let mount = bench.kernel().mounts.at(tx)?.get("auth/approle/").unwrap().clone();
        finish(AppRole::new().handle(&request, &mut MountStorage::new(tx, &mount)))
    });
    finish(write).unwrap();
}

/// Whether a token with these rules, each a path and a capability, may read the role.
fn may_read(bench: &Bench, rules: &[(&str, &str)], name: &str) -> bool {
    let rule = |(path, capability): &(&str, &str)| {
        format!("path \"auth/{path}\" {{ capabilities = [{capability:?}] }}\n")
    };
    let policy: String = rules.iter().map(rule).collect();
    bench.write_policy("p", &policy);
    let token = bench.create_token(&json!({"policies": ["p"]}));
    let allowed = bench.get_as(&token, &role(name)).is_ok();
    let body = json!({"token": token, "path": role(name)});
    let capabilities = bench.write("sys/capabilities", &body).unwrap();
    assert_eq!(capabilities["capabilities"] == json!(["read"]), allowed, "{rules:?} {name}");
    allowed
}

#[test]
fn names_are_stored_in_lower_case() {
    let bench = bench();
    bench.write(&role("Shop"), &json!({"role_id": "id"})).unwrap();
    assert_eq!(role_id(&bench, "SHOP").unwrap(), "id");
    bench.delete(&role("shop")).unwrap();
    assert_eq!(role_id(&bench, "Shop"), None);

    bench.write("auth/userpass/users/Ada.Byron", &json!({"password": "x"})).unwrap();
    let users = bench.list("auth/userpass/users").unwrap();
    assert_eq!(users["keys"], json!(["ada.byron"]));
}

#[test]
fn rules_apply_whatever_the_case_of_the_name_in_rule_and_request() {
    let bench = bench();
    bench.write(&role("shop"), &json!({})).unwrap();
    let all = ("*", "read");
    for name in ["shop", "Shop", "SHOP"] {
        for path in ["approle/role/shop", "approle/role/Shop", "+/role/sHop", "approle/role/SH*"] {
            assert!(may_read(&bench, &[(path, "read")], name), "{path} {name}");
            assert!(!may_read(&bench, &[all, (path, "deny")], name), "{path} {name}");
        }
        let both = [("approle/role/Shop", "deny"), ("approle/role/shop", "read")];
        assert!(!may_read(&bench, &both, name), "a deny wins");
        for other in ["approle/ROLE/shop", "AppRole/role/shop", "approle/role/Shops"] {
            assert!(!may_read(&bench, &[(other, "read")], name), "{other}");
        }
    }
}

#[test]
fn stored_roles_with_capitals_keep_working() {
    let bench = bench();
    for (name, role_id) in [("Billing", "1"), ("Shop", "2"), ("shop", "3"), ("SHOP", "4")] {
        write_old_role(&bench, name, role_id);
    }
    let exact_names_work = || {
        let ids = ["Billing", "Shop", "shop", "SHOP"].map(|name| role_id(&bench, name).unwrap());
        assert_eq!(ids, ["1", "2", "3", "4"]);
    };
    exact_names_work();
    bench.maintain(1);
    exact_names_work();
    assert_eq!(role_id(&bench, "billing").unwrap(), "1");
    let issued = bench.write(&format!("{}/secret-id", role("Shop")), &json!({})).unwrap();
    let login = json!({"role_id": "2", "secret_id": issued["secret_id"]});
    bench.write("auth/approle/login", &login).unwrap();

    assert!(may_read(&bench, &[("approle/role/Shop", "read")], "Shop"));
    assert!(!may_read(&bench, &[("approle/role/Shop", "read")], "shop"));
    assert!(!may_read(&bench, &[("approle/role/shop", "read")], "Shop"));
    let denied = [("approle/*", "read"), ("approle/role/Billing", "deny")];
    assert!(!may_read(&bench, &denied, "billing"));

    for name in ["Shop", "Shop", "BILLING"] {
        bench.delete(&role(name)).unwrap();
    }
    let left = bench.list("auth/approle/role").unwrap();
    assert_eq!(left["keys"], json!(["SHOP", "shop"]));
}

#[test]
fn quotas_count_a_role_in_any_case() {
    let bench = bench();
    for name in ["shop", "other"] {
        bench.write(&role(name), &json!({"role_id": name})).unwrap();
    }
    let quota = json!({"rate": 1, "interval": "1h", "path": "auth/approle", "role": "Shop"});
    bench.write("sys/quotas/rate-limit/logins", &quota).unwrap();
    let log_in = |role_id: &str| {
        code(bench.write("auth/approle/login", &json!({"role_id": role_id, "secret_id": "wrong"})))
    };
    let (refused, busy) = (ErrorCode::InvalidRequest, ErrorCode::Busy);
    assert_eq!(["shop", "shop", "other", "other"].map(log_in), [refused, busy, refused, refused]);

    let quota = json!({"rate": 1, "interval": "1h", "path": role("Shop")});
    bench.write("sys/quotas/rate-limit/reads", &quota).unwrap();
    let count = |name| bench.core.within_quota(&role(name), None, &|| None, &|| true).unwrap();
    assert_eq!(["shop", "SHOP"].map(|name| count(name).allowed), [true, false]);
}
