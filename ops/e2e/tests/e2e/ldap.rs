//! The LDAP auth method and secrets engine against OpenLDAP.

use conclave_e2e::{Api, Cluster, run};
use conclave_testkit::{Slapd, wait_for};
use serde_json::{Value, json};

#[test]
#[ignore = "needs slapd"]
fn people_log_in_with_their_directory_password() {
    let lockout = "user_lockout \"ldap\" { lockout_threshold = 2 }";
    let cluster = Cluster::start_with(1, &["--plain-http"], lockout);
    let (slapd, root) = (Slapd::start(cluster.directory()), cluster.api());
    root.post("sys/auth/ldap", json!({"type": "ldap"}));
    root.post("auth/ldap/config", slapd.config());
    run(&mut cluster.cli(&["write", "auth/ldap/config", "max_page_size=1", "token_ttl=1h"]));
    root.post("auth/ldap/config/rotate-root", json!({}));
    root.post("auth/ldap/groups/ENGINEERS", json!({"policies": "build"}));
    let group = root.post("identity/group", json!({"type": "external", "policies": ["deploy"]}));
    let accessor = &root.get("sys/auth")["data"]["ldap/"]["accessor"];
    let alias =
        json!({"name": "ops", "mount_accessor": accessor, "canonical_id": group["data"]["id"]});
    root.post("identity/group-alias", alias);

    let mut login = cluster.cli(&["login", "-method=ldap", "-token-only", "username=Alice"]);
    let alice = root.with_token(&run(login.env("VAULT_LDAP_PASSWORD", Slapd::PASSWORD)));
    let token = alice.get("auth/token/lookup-self");
    assert_eq!(token["data"]["policies"], json!(["build", "default"]));
    assert_eq!(token["data"]["identity_policies"], json!(["deploy"]));
    assert!(!token.to_string().contains(Slapd::PASSWORD));
    alice.post("auth/token/renew-self", json!({}));
    root.ok("DELETE", "auth/ldap/groups/engineers", Value::Null);
    alice.expect(400, "POST", "auth/token/renew-self", json!({}));

    let unknown = log_in(&root, "nobody", Slapd::PASSWORD);
    assert_eq!(unknown.0, 400);
    assert_eq!(log_in(&root, "bob", Slapd::PASSWORD).0, 200);
    assert_eq!(log_in(&root, "bob", "wrong"), unknown);
    assert_eq!(log_in(&root, "BOB", "wrong"), unknown);
    for locked in ["bob", "Bob", "bob%20", "%EF%BD%82ob"] {
        assert_eq!(log_in(&root, locked, Slapd::PASSWORD), unknown, "{locked}");
    }

    root.post("auth/ldap/config", json!({"case_sensitive_names": true}));
    root.post("auth/ldap/groups/Engineers", json!({"policies": "exact"}));
    root.post("auth/ldap/groups/engineers", json!({"policies": "other"}));
    let login = root.post("auth/ldap/login/alice", json!({"password": Slapd::PASSWORD}));
    assert_eq!(login["auth"]["token_policies"], json!(["default", "exact"]));
    assert!(!cluster.log().contains(Slapd::PASSWORD));
}

#[test]
#[ignore = "needs slapd"]
fn a_new_leader_rotates_and_revokes_accounts() {
    let mut cluster = Cluster::start(3);
    let (slapd, api) = (Slapd::start(cluster.directory()), cluster.follower());
    api.post("sys/mounts/ldap", json!({"type": "openldap"}));
    api.post("ldap/config", slapd.config());
    api.post("ldap/rotate-root", json!({}));
    api.post("ldap/static-role/team/app", json!({"username": "app", "rotation_period": "1h"}));
    assert_eq!(
        api.ok("LIST", "ldap/static-role/team", Value::Null)["data"]["keys"],
        json!(["app"])
    );
    api.post("ldap/library/team", json!({"service_account_names": "shared1,shared2"}));
    let dn = "dn: cn={{.Username}},ou=users,dc=example,dc=org\n".to_owned();
    let creation = dn.clone() + "objectClass: person\nsn: x\nuserPassword: {{.Password}}";
    let role = json!({"creation_ldif": creation, "deletion_ldif": dn + "changetype: delete"});
    api.post("ldap/role/dev", role);
    let works = |response: &Value| {
        let text = |field: &str| response["data"][field].as_str();
        let user = text("username").or(text("service_account_name"));
        slapd.accepts(user.unwrap(), text("password").unwrap())
    };
    let check_out = || api.post("ldap/library/team/check-out", json!({}));
    let returned = check_out();
    api.post("ldap/library/team/check-in", json!({}));
    assert!(!works(&returned));
    let leased = [api.get("ldap/creds/dev"), check_out(), check_out()];
    let first = api.get("ldap/static-cred/team/app");
    assert!(works(&first) && leased.iter().all(works));

    api.post("ldap/static-role/team/app", json!({"rotation_period": 5}));
    // The trash keeps the roles, and the rotation's schedule.
    for path in ["ldap/static-role/team/app", "ldap/role/dev"] {
        api.ok("DELETE", path, Value::Null);
        api.post(&format!("sys/trash/restore/{path}"), json!({}));
    }
    cluster.kill_leader();
    wait_for("a scheduled rotation", || (!works(&first)).then_some(()));
    let api = cluster.api();
    wait_for("the new password", || works(&api.get("ldap/static-cred/team/app")).then_some(()));
    for lease in &leased {
        api.post("sys/leases/renew", json!({"lease_id": lease["lease_id"]}));
    }
    api.ok("DELETE", "sys/mounts/ldap", Value::Null);
    wait_for("the revocations", || (!leased.iter().any(works)).then_some(()));
}

fn log_in(api: &Api, user: &str, password: &str) -> (u16, Vec<u8>) {
    let (path, body) = (format!("auth/ldap/login/{user}"), json!({"password": password}));
    let response = api.with_token("").send_raw("POST", &path, &[], body.to_string().as_bytes());
    let response = response.expect("a response");
    (response.status, response.body)
}
