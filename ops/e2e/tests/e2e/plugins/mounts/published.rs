//! The published LDAP and JWT plugins, next to the same programs in Vault.

use std::fs;
use std::process::Command;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD as BASE64, Engine as _};
use conclave_testkit::plugins::{Published, published};
use conclave_testkit::{Slapd, program, run};
use serde_json::Value::Null;
use serde_json::{Value, json};

use super::logged_in;
use super::vault::{Pair, normalize};

#[test]
#[ignore = "compatibility: builds a published plugin"]
fn the_published_ldap_plugin_keeps_its_passwords_through_a_leader_kill() {
    let directories = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let servers = directories.each_ref().map(|directory| Slapd::start(directory.path()));
    let mut pair = Pair::start("secret", &published(Published::OpenLdap), &[]);
    pair.both("POST", "sys/mounts/ldap", json!({"type": "external"}));
    for (api, slapd) in pair.apis().iter().zip(&servers) {
        api.retrying(&[503]).post("ldap/config", slapd.config());
    }
    let dn = format!("dn: cn={{{{.Username}}}},{}\n", Slapd::USERS);
    let creation = dn.clone() + "objectClass: person\nsn: Test\nuserPassword: {{.Password}}\n";
    let role = json!({"creation_ldif": creation, "deletion_ldif": dn + "changetype: delete\n"});
    pair.both("POST", "ldap/role/temporary", role);
    pair.compare(
        r#"PUT ldap/config {"request_timeout": 30}
           PUT ldap/rotate-root {}
           PUT ldap/static-role/app {"username": "app", "rotation_period": "1h"}
           PUT ldap/library/shared {"service_account_names": "shared1"}
           GET ldap/library/shared/status
           GET ldap/role/temporary
           GET ldap/static-cred/missing
           LIST ldap/static-role"#,
    );
    let issued = pair.apis().map(|api| {
        [api.get("ldap/creds/temporary"), api.post("ldap/library/shared/check-out", Null)]
    });

    pair.fixture.cluster.kill_leader();
    pair.both("POST", "ldap/rotate-role/app", Null);
    for ((api, slapd), [temporary, shared]) in pair.apis().iter().zip(&servers).zip(issued) {
        let works = |user: &str, response: &Value| {
            slapd.accepts(user, response["data"]["password"].as_str().unwrap())
        };
        let name = temporary["data"]["username"].as_str().unwrap();
        assert!(!slapd.accepts("admin", Slapd::PASSWORD));
        assert!(works("app", &api.get("ldap/static-cred/app")));
        assert!(works(name, &temporary) && works("shared1", &shared));
        api.post("sys/leases/revoke", json!({"lease_id": temporary["lease_id"], "sync": true}));
        api.post("ldap/library/shared/check-in", Null);
        assert!(!works(name, &temporary) && !works("shared1", &shared));
    }
}

#[test]
#[ignore = "compatibility: builds a published plugin"]
fn the_published_jwt_plugin_survives_a_leader_kill_and_obeys_a_role_quota() {
    let (jwt, key) = sign(json!({"sub": "ada", "aud": "app", "nbf": 1, "exp": u32::MAX}));
    let mut pair = Pair::start("auth", &published(Published::Jwt), &[]);
    pair.both("POST", "sys/auth/j", json!({"type": "external"}));
    pair.both(
        "POST",
        "auth/j/config",
        json!({"jwt_validation_pubkeys": [key], "default_role": "q"}),
    );
    let role =
        json!({"role_type": "jwt", "user_claim": "sub", "bound_audiences": "app", "ttl": "1h"});
    pair.both("POST", "auth/j/role/q", role.clone());
    pair.both("POST", "auth/j/role/free", role);
    let logins = pair.apis().map(|api| api.post("auth/j/login", json!({"jwt": jwt})));

    pair.fixture.cluster.kill_leader();
    pair.both("GET", "auth/j/config", Null);
    let quota = json!({"path": "auth/j/", "role": "q", "rate": 2, "interval": "1h"});
    pair.both("POST", "sys/quotas/rate-limit/q", quota);
    for (api, login) in pair.apis().iter().zip(logins) {
        logged_in(api, &login).post("auth/token/renew-self", Null);
        let status = |()| api.send("POST", "auth/j/login", &json!({"jwt": jwt})).unwrap().status;
        assert_eq!([(); 4].map(status), [200, 200, 429, 429]);
    }
    let free = json!({"role": "free", "jwt": jwt});
    let [ours, theirs] = pair.apis().map(|api| normalize(api.post("auth/j/login", free.clone())));
    assert_eq!(ours["auth"], theirs["auth"]);
    pair.compare(&format!(
        r#"GET auth/j/config
           GET auth/j/role/q
           LIST auth/j/role
           PUT auth/j/login {{"role": "free", "jwt": "a.b.c"}}
           PUT auth/j/login {{"role": "missing", "jwt": "{jwt}"}}"#
    ));
}

/// A JWT, and its public key in PEM.
fn sign(claims: Value) -> (String, String) {
    let directory = tempfile::tempdir().unwrap();
    let openssl = |arguments: &str| {
        run(Command::new(program("openssl")).current_dir(&directory).args(arguments.split(' ')))
    };
    let text = [json!({"alg": "RS256"}), claims].map(|it| BASE64.encode(it.to_string())).join(".");
    fs::write(directory.path().join("text"), &text).unwrap();
    openssl("genrsa -out key 2048");
    openssl("dgst -sha256 -sign key -out signature text");
    let signature = BASE64.encode(fs::read(directory.path().join("signature")).unwrap());
    (format!("{text}.{signature}"), openssl("pkey -in key -pubout"))
}
