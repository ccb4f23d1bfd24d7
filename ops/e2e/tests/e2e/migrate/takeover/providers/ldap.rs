//! The LDAP engine and auth method with OpenLDAP.

use std::sync::Arc;

use conclave_testkit::Slapd;
use serde_json::{Value, json};

use super::{Scenario, configure, enable, renew, revoke, text};

pub(super) fn fill(scenario: &mut Scenario) {
    let slapd = Arc::new(Slapd::start(&scenario.directory));
    login(scenario, &slapd);
    enable(scenario, "providers-ldap", "openldap");
    let mut config: Value = slapd.config();
    config["groupdn"] = json!("");
    configure(scenario, "providers-ldap/config", config);
    scenario.vault.post("providers-ldap/rotate-root", Value::Null);
    static_role(scenario, slapd.clone());
    dynamic_role(scenario, slapd.clone());
    library(scenario, slapd);
}

fn login(scenario: &mut Scenario, slapd: &Slapd) {
    enable(scenario, "auth/providers-ldap", "ldap");
    let mut config: Value = slapd.config();
    config["binddn"] = format!("cn=bob,{}", Slapd::USERS).into();
    config["token_ttl"] = json!("1h");
    configure(scenario, "auth/providers-ldap/config", config);
    configure(scenario, "auth/providers-ldap/groups/Engineers", json!({"policies": "a,b"}));
    configure(scenario, "auth/providers-ldap/users/alice", json!({"policies": "c", "groups": "x"}));
    let (path, password) =
        ("auth/providers-ldap/login/Alice", json!({"password": Slapd::PASSWORD}));
    let before = scenario.vault.with_token("").post(path, password.clone())["auth"].take();
    scenario.check_resumed(move |conclave| {
        let alice = conclave.with_token(text(&before["client_token"]));
        assert_eq!(
            alice.post("auth/token/renew-self", Value::Null)["auth"]["lease_duration"],
            3600
        );
        let after = conclave.with_token("").post(path, password)["auth"].take();
        for field in ["entity_id", "policies"] {
            assert_eq!(after[field], before[field]);
        }
    });
}

fn static_role(scenario: &mut Scenario, slapd: Arc<Slapd>) {
    let role = json!({"username": "app", "rotation_period": "24h"});
    configure(scenario, "providers-ldap/static-role/team/app", role);
    scenario.vault.post("providers-ldap/rotate-role/team/app", Value::Null);
    let path = "providers-ldap/static-cred/team/app";
    scenario.same(path, &["last_vault_rotation", "ttl"]);
    let before = scenario.vault.get(path)["data"]["password"].take();
    scenario.check_resumed(move |conclave| {
        assert!(slapd.accepts("app", text(&before)));
        conclave.post("providers-ldap/rotate-role/team/app", Value::Null);
        let after = conclave.get(path)["data"].take();
        assert!(after["last_password"] == before && slapd.accepts("app", text(&after["password"])));
    });
}

fn dynamic_role(scenario: &mut Scenario, slapd: Arc<Slapd>) {
    let dn = format!("dn: cn={{{{.Username}}}},{}\n", Slapd::USERS);
    let entry = "objectClass: person\ncn: {{.Username}}\nsn: Test\nuserPassword: {{.Password}}\n";
    let role = json!({"creation_ldif": format!("{dn}{entry}"), "default_ttl": "1h",
        "deletion_ldif": format!("{dn}changetype: delete\n")});
    configure(scenario, "providers-ldap/role/job", role);
    let issued = scenario.vault.get("providers-ldap/creds/Job");
    scenario.check_resumed(move |conclave| {
        let works =
            || slapd.accepts(text(&issued["data"]["username"]), text(&issued["data"]["password"]));
        renew(conclave, &issued, 7200);
        assert!(works());
        revoke(conclave, &issued);
        assert!(!works());
    });
}

fn library(scenario: &mut Scenario, slapd: Arc<Slapd>) {
    let set = json!({"service_account_names": "shared1,shared2", "ttl": "1h"});
    configure(scenario, "providers-ldap/library/set", set);
    let policy = r#"path "providers-ldap/library/set/*" { capabilities = ["update"] }"#;
    scenario.vault.post("sys/policies/acl/providers-library", json!({"policy": policy}));
    let [first, second, third] = [(); 3].map(|()| {
        let token =
            scenario.vault.post("auth/token/create", json!({"policies": ["providers-library"]}));
        scenario.vault.with_token(text(&token["auth"]["client_token"]))
    });
    // The first lease outlives its check-in, and the second is on the same account.
    let (check_out, check_in) =
        ("providers-ldap/library/set/check-out", "providers-ldap/library/set/check-in");
    let stale = first.post(check_out, Value::Null);
    first.post(check_in, Value::Null);
    let [returned, revoked] = [&second, &third].map(|client| client.post(check_out, Value::Null));
    scenario.check_resumed(move |conclave| {
        let works = |issued: &Value| {
            slapd.accepts(
                text(&issued["data"]["service_account_name"]),
                text(&issued["data"]["password"]),
            )
        };
        revoke(conclave, &stale);
        renew(conclave, &returned, 7200);
        first.expect(400, "POST", check_out, Value::Null);
        assert!(works(&returned) && works(&revoked));
        assert_eq!(second.post(check_in, Value::Null)["data"]["check_ins"], json!(["shared1"]));
        revoke(conclave, &revoked);
        assert!(!works(&returned) && !works(&revoked));
        assert!(works(&first.post(check_out, Value::Null)));
    });
}
