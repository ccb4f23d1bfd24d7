//! Old and unusual records of the userpass, AppRole, JWT, certificate and GitHub auth methods.

use aws_lc_rs::hmac;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use conclave_mount::Operation;
use serde_json::{Value, json};

use crate::testing::{Imported, Vault};

const HOUR_NS: u64 = 3_600_000_000_000;
const FUTURE: &str = "2100-01-01T00:00:00Z";

fn log_in(imported: &Imported, path: &str, body: Value) -> Option<Value> {
    imported.send("", Operation::Write, path, body).ok().map(|mut response| response["auth"].take())
}

#[test]
fn passwords_of_every_age_and_cost_are_imported() {
    let mut vault = Vault::default();
    let hash = |cost: &str| {
        STANDARD.encode(format!("$2a${cost}$CCCCCCCCCCCCCCCCCCCCC.E5YPO9kmyuRGyh0XouQYb4YMJKvyOeW"))
    };
    let people = vault.mount("auth/people/", "userpass");
    let ada = json!({"PasswordHash": hash("05"), "Policies": ["a"], "TTL": HOUR_NS});
    vault.put(&format!("{people}user/ada"), ada);
    vault.put(&format!("{people}user/plain"), json!({"Password": "canary", "PasswordHash": null}));
    let slow = vault.mount("auth/slow/", "userpass");
    for cost in ["14", "31"] {
        vault.put(&format!("{slow}user/{cost}"), json!({"PasswordHash": hash(cost)}));
    }
    let imported = vault.import();
    let ada = log_in(&imported, "auth/people/login/ada", json!({"password": "U*U"})).unwrap();
    assert_eq!(
        (&ada["policies"], &ada["lease_duration"]),
        (&json!(["a", "default"]), &json!(3600))
    );
    assert!(log_in(&imported, "auth/people/login/plain", json!({"password": "canary"})).is_some());
    assert_eq!(imported.bench.keys("auth/slow/users"), ["14"]);
    let [slow, refused] = &imported.findings()[..] else { panic!("{:#?}", imported.findings()) };
    assert!(slow.starts_with("auth/slow/users/14: ") && slow.contains("slows down"), "{slow}");
    assert!(
        refused.starts_with("auth/slow/users/31: ") && refused.contains("4 to 16"),
        "{refused}"
    );
}

/// The role `Web`, from before Vault lower-cased role names, with these secret IDs.
fn with_old_role(secret_ids: &[(&str, Value)]) -> Vault {
    let mut vault = Vault::default();
    let prefix = vault.mount("auth/apps/", "approle");
    let hash = |text: &str| {
        hex::encode(hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, b"key"), text.as_bytes()))
    };
    let role = json!({
        "role_id": "id", "hmac_key": "key", "policies": ["default", "web"], "period": HOUR_NS,
        "bind_secret_id": true,
    });
    vault.put(&format!("{prefix}role/web"), role);
    vault.put(&format!("{prefix}role_id/salted"), json!({"name": "Web"}));
    for (number, (secret_id, record)) in secret_ids.iter().enumerate() {
        let mut record = record.clone();
        record["secret_id_accessor"] = json!(format!("00000000-0000-0000-0000-{number:012}"));
        vault.put(&format!("{prefix}secret_id/{}/{}", hash("Web"), hash(secret_id)), record);
        if *secret_id != "destroyed" {
            let entry = json!({"secret_id_hmac": hash(secret_id)});
            vault.put(&format!("{prefix}accessor/{number}"), entry);
        }
    }
    vault
}

fn logs_in(imported: &Imported, secret_id: &str) -> bool {
    log_in(imported, "auth/apps/login", json!({"role_id": "id", "secret_id": secret_id})).is_some()
}

#[test]
fn an_old_role_keeps_only_its_valid_secret_ids() {
    let secret_ids = [
        ("lasting", json!({})),
        ("once", json!({"secret_id_num_uses": 5, "SecretIDNumUses": 1})),
        ("expired", json!({"expiration_time": "2001-01-01T00:00:00+02:00"})),
        ("destroyed", json!({})),
    ];
    let imported = with_old_role(&secret_ids).import();
    assert_eq!(imported.findings(), [""; 0]);
    let logins = || secret_ids.each_ref().map(|(secret_id, _)| logs_in(&imported, secret_id));
    assert_eq!([logins(), logins()], [[true, true, false, false], [true, false, false, false]]);
    assert_eq!(imported.read("auth/apps/role/Web")["token_period"], 3600);
}

#[test]
fn an_imported_secret_id_can_be_registered_again_only_after_its_end() {
    let imported = with_old_role(&[("chosen", json!({"expiration_time": FUTURE}))]).import();
    let send = |route: &str| {
        imported.write(&format!("auth/apps/role/web/{route}"), json!({"secret_id": "chosen"}))
    };
    assert!(send("custom-secret-id").is_err());
    send("secret-id/destroy").unwrap();
    assert!(!logs_in(&imported, "chosen"));
    let accessor = send("custom-secret-id").unwrap()["data"]["secret_id_accessor"].take();
    assert_eq!(send("secret-id/lookup").unwrap()["data"]["secret_id_accessor"], accessor);
    assert!(logs_in(&imported, "chosen"));
}

#[test]
fn a_token_without_its_role_in_its_metadata_is_renewed_by_that_role() {
    let mut vault = with_old_role(&[]);
    let token = json!({
        "id": "t", "accessor": "a", "policies": ["default", "web"], "path": "auth/apps/login",
        "ttl": HOUR_NS, "creation_time": 1,
    });
    vault.put("sys/token/id/salted", token);
    let auth = json!({"renewable": true, "internal_data": {"role_name": "Web"}});
    vault.put("sys/expire/id/auth/apps/login/salted", json!({"expire_time": FUTURE, "auth": auth}));
    let imported = vault.import();
    let renew = || imported.send("t", Operation::Write, "auth/token/renew-self", json!({}));
    assert_eq!(renew().unwrap()["auth"]["lease_duration"], 3600);
    imported.bench.delete("auth/apps/role/web").unwrap();
    assert!(renew().unwrap_err().message.contains("role was deleted"));
}

#[test]
fn old_jwt_roles_keep_their_restrictions() {
    let mut vault = Vault::default();
    let prefix = vault.mount("auth/jwt/", "jwt");
    let config = json!({"jwks_url": "http://127.0.0.1:9/keys"});
    vault.put(&format!("{prefix}config"), config);
    let mut role = json!({
        "user_claim": "sub", "bound_claims": {"is_guest": false}, "bound_cidrs": ["10.0.0.0/8"],
        "num_uses": 2, "ttl": HOUR_NS,
    });
    vault.put(&format!("{prefix}role/old"), role.clone());
    role["token_policies_template_claims"] = json!(true);
    vault.put(&format!("{prefix}role/templated"), role);
    let imported = vault.import();
    assert_eq!(imported.read("auth/jwt/config")["namespace_in_state"], false);
    let role = imported.read("auth/jwt/role/old");
    let fields = ["role_type", "bound_claims", "token_bound_cidrs", "token_num_uses", "ttl"];
    let expected = json!(["jwt", {"is_guest": false}, ["10.0.0.0/8"], 2, 3600]);
    assert_eq!(json!(fields.map(|name| &role[name])), expected);
    assert_eq!(imported.bench.keys("auth/jwt/role"), ["old"]);
    assert_eq!(imported.findings().len(), 1);
}

#[test]
fn no_certificate_role_is_imported_without_every_crl() {
    let mut vault = Vault::default();
    let prefix = vault.mount("auth/cert/", "cert");
    let origin = json!({"url": "http://127.0.0.1:9/crl", "valid_until": FUTURE});
    vault.put(&format!("{prefix}crls/good"), json!({"serials": {"31": {}}, "cdp": origin}));
    vault.put(&format!("{prefix}crls/odd"), json!({"serials": {"x": {}}}));
    vault.put(&format!("{prefix}cert/web"), json!({}));
    let imported = vault.import();
    let crl = imported.read("auth/cert/crls/good");
    assert_eq!((&crl["serials"], &crl["cdp"]["url"]), (&json!({"31": {}}), &origin["url"]));
    let is_left_out =
        |it: &String| it.starts_with("auth/cert/certs/web: ") && it.contains("revoked");
    assert!(imported.findings().iter().any(is_left_out), "{:#?}", imported.findings());
}

#[test]
fn a_github_configuration_needs_no_organization_id() {
    let mut vault = Vault::default();
    let prefix = vault.mount("auth/github/", "github");
    vault.put(&format!("{prefix}config"), json!({"organization": "acme", "max_ttl": HOUR_NS}));
    let imported = vault.import();
    assert_eq!(imported.findings(), [""; 0]);
    assert_eq!(imported.read("auth/github/config")["token_max_ttl"], 3600);
}

#[test]
fn a_role_with_an_unknown_restriction_is_closed() {
    let mut vault = Vault::default();
    let (jwt, cert) = (vault.mount("auth/jwt/", "jwt"), vault.mount("auth/cert/", "cert"));
    let roles = [
        (format!("{jwt}role/r"), "bound_novelty"),
        (format!("{cert}cert/r"), "AllowedNovelty"),
        ("sys/token/roles/r".to_owned(), "disallowed_novelty"),
    ];
    for (key, field) in &roles {
        vault.put(key, json!({*field: ["a"]}));
    }
    let findings = vault.import().findings().join("\n");
    for (_, field) in roles {
        let expected = format!("Conclave does not support {field}");
        assert!(findings.contains(&expected), "{findings}");
    }
}
