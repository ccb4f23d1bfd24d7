//! Static roles, dynamic roles and check-outs.

use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use conclave_mount::testing::Harness;
use conclave_mount::{Lease, Operation};
use conclave_provider::testing::{assert_fails, check_confirmation, crash, issue, merged};
use conclave_testkit::Slapd;
use serde_json::{Value, json};

use super::{Mount, start};

const HOUR: Duration = Duration::from_secs(3600);

const CREATE: &str = "version: 1
# The account.
dn: cn={{.Username}},ou=users,
 dc=example,dc=org
objectClass: top
sn: {{.ExpirationTime}} {{printf \"%q\" .Password | utf16le | base64}}
objectclass: person
userPassword:: {{.Password | base64}}

dn: cn=Engineers,ou=groups,dc=example,dc=org
changetype: modify
add: member
member: cn={{.Username}},ou=users,dc=example,dc=org
-
";

const DELETE: &str = "dn: cn=Engineers,ou=groups,dc=example,dc=org
changetype: modify
delete: description
-
delete: member
member: cn={{.Username}},ou=users,dc=example,dc=org

dn: cn={{.Username}},ou=users,dc=example,dc=org
changetype: modrdn
newrdn: cn=old-{{.Username}}
deleteoldrdn: 1
newsuperior: dc=example,dc=org

dn: cn=old-{{.Username}},dc=example,dc=org
changetype: delete
";

fn works(slapd: &Slapd, data: &Value) -> bool {
    let user = data["username"].as_str().or(data["service_account_name"].as_str());
    slapd.accepts(user.unwrap(), data["password"].as_str().unwrap())
}

async fn generate(mount: &mut Mount, password: &str) {
    mount.passwords.insert("fixed".into(), password.into());
    mount.write("config", &json!({"password_policy": "fixed"})).await.unwrap();
}

async fn check_out(mount: &mut Mount) -> (Value, Lease) {
    let path = "library/a/b/check-out";
    let response = mount.respond(Operation::Write, path, &json!({"ttl": "48h"})).await.unwrap();
    let lease = response.lease.unwrap();
    assert_eq!(Duration::from_millis(lease.ttl_ms), 24 * HOUR);
    (
        serde_json::from_slice(&response.data.unwrap()).unwrap(),
        mount.lease(path, lease.private, HOUR),
    )
}

#[tokio::test]
#[ignore = "needs slapd"]
async fn a_static_password_is_never_lost() {
    let (_files, slapd, mut mount) = start(crate::engine()).await;
    crash(&mut mount, 2, "static-role/r", &json!({"username": "app", "rotation_period": "1h"}))
        .await;
    for commit in 1..=2 {
        crash(&mut mount, commit, "rotate-role/r", &json!({})).await;
        assert!(works(&slapd, &mount.read("static-cred/r").await.unwrap()));
    }
    let before = mount.read("static-cred/r").await.unwrap();
    generate(&mut mount, "short").await;
    assert_eq!(mount.advance(HOUR).await.len(), 1);
    assert!(works(&slapd, &mount.read("static-cred/r").await.unwrap()));
    generate(&mut mount, "long enough").await;
    assert!(mount.advance(Duration::from_secs(10)).await.is_empty());
    let after = mount.read("static-cred/r").await.unwrap();
    assert_eq!((&after["last_password"], &after["ttl"]), (&before["password"], &json!(3600)));
    assert!(works(&slapd, &after) && !works(&slapd, &before));
    mount.call(Operation::Delete, "static-role/r", &Value::Null).await.unwrap();
    assert!(mount.jobs.is_empty());
}

#[tokio::test]
#[ignore = "needs slapd"]
async fn a_restored_password_has_a_warning_until_it_is_confirmed() {
    let (_files, slapd, mut mount) = start(crate::engine()).await;
    let role = json!({"username": "app", "rotation_period": "1h"});
    mount.write("static-role/a/b", &role).await.unwrap();
    mount.write("library/set", &json!({"service_account_names": "shared1"})).await.unwrap();
    let repaired = check_confirmation(&mut mount, "static-cred/a/b", async |mount| {
        let backup = mount.mount.rows.clone();
        mount.write("rotate-role/a/b", &json!({})).await.unwrap();
        mount.mount.rows = backup;
    });
    assert!(works(&slapd, &repaired.await));
    for count in [1, 0] {
        let response = mount.respond(Operation::Write, "library/set/check-out", &Value::Null).await;
        assert_eq!(response.unwrap().warnings.len(), count);
        mount.write("library/set/check-in", &json!({})).await.unwrap();
    }
    mount.call(Operation::Delete, "static-role/a/b", &Value::Null).await.unwrap();
    assert_eq!(mount.mount.rows.rows.keys().filter(|it| it.starts_with("confirmed/")).count(), 1);
}

#[tokio::test]
#[ignore = "needs slapd"]
async fn a_refused_import_leaves_no_role() {
    let (_files, slapd, mut mount) = start(crate::engine()).await;
    let role = json!({"username": "app", "rotation_period": "1h"});
    let kept = merged(&role, json!({"username": "bob", "skip_import_rotation": true}));
    mount.write("static-role/kept", &kept).await.unwrap();
    assert!(slapd.accepts("bob", Slapd::PASSWORD));
    assert_fails(mount.write("static-role/kept", &role).await, "cannot be changed");
    generate(&mut mount, "short").await;
    for (changes, expected) in [
        (json!({}), "result code 19"),
        (json!({"username": "ap*"}), "0 entries"),
        (json!({"username": "BOB"}), "already managed by static-role/kept"),
        (json!({"dn": Slapd::ADMIN.to_uppercase()}), "bind account"),
        (json!({"rotation_period": 1}), "rotation_period"),
    ] {
        assert_fails(mount.write("static-role/r", &merged(&role, changes)).await, expected);
        assert!(mount.read("static-role/r").await.is_err());
    }
}

#[tokio::test]
#[ignore = "needs slapd"]
async fn a_dynamic_account_leaves_no_orphan() {
    let (_files, slapd, mut mount) = start(crate::engine()).await;
    let windows = format!("\u{feff}{}", CREATE.replace('\n', "\r\n"));
    let utf16: Vec<_> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    mount.mount.caller.display_name = "a,ou=b\nsn: *".into();
    for creation in [windows, BASE64_STANDARD.encode(utf16)] {
        let role = json!({"creation_ldif": creation, "deletion_ldif": DELETE});
        mount.write("role/r", &role).await.unwrap();
        let (data, lease) = issue(&mut mount, "creds/r").await;
        assert!(data["username"].as_str().unwrap().starts_with("v_a-ou-b-sn---_r_"), "{data}");
        assert!(works(&slapd, &data));
        let name = conclave_provider::testing::credential_name(&mount, &lease);
        assert!(name.contains(data["distinguished_names"][0].as_str().unwrap()), "{name}");
        for _ in 0..2 {
            mount.revoke(&lease).await.unwrap();
            assert!(!works(&slapd, &data));
        }
    }
    generate(&mut mount, "known password").await;
    mount.write("role/r", &json!({"username_template": "bob"})).await.unwrap();
    assert_fails(mount.read("creds/r").await, "already exists");
    let failing = CREATE.replace("Engineers", "missing");
    for (creation, commit, error) in [
        (CREATE, Some(2), "internal error"),
        (CREATE, Some(2), "internal error"), // Fails earlier if the membership was left behind.
        (&failing, None, "no such object"),
    ] {
        let role = json!({"creation_ldif": creation, "username_template": "new"});
        mount.write("role/r", &role).await.unwrap();
        mount.crash_at_commit = commit;
        assert_fails(mount.read("creds/r").await, error);
        assert!(slapd.accepts("new", "known password"));
        let intent = mount.lease("creds/r", mount.intent.clone().unwrap(), HOUR);
        mount.revoke(&intent).await.unwrap();
        assert!(!slapd.accepts("new", "known password"));
    }
}

#[tokio::test]
async fn malformed_ldif_is_refused() {
    let mut mount = Harness::new(crate::engine());
    for (ldif, expected) in [
        ("", "'creation_ldif' is required"),
        ("dn: {{.Nope}}", "invalid 'creation_ldif'"),
        ("cn: a", "must start with 'dn:'"),
        ("dn: a\ncn: a\n\ndn: b", "record 2: it has no attributes"),
        ("dn: a\ncn: a\ndn: b", "empty line"),
        ("dn: a\ncn:< file:photo.jpg", "URLs"),
        ("dn: a\nchangetype: modify\nadd: cn\nsn: b", "must separate"),
    ] {
        let role = json!({"creation_ldif": ldif, "deletion_ldif": DELETE});
        assert_fails(mount.write("role/r", &role).await, expected);
    }
}

#[tokio::test]
#[ignore = "needs slapd"]
async fn an_account_is_checked_out_to_one_client_at_a_time() {
    let (_files, slapd, mut mount) = start(crate::engine()).await;
    let (none, one) = (json!({}), json!({"service_account_names": "shared1"}));
    mount.write("library/a/b", &json!({"service_account_names": "shared1,shared2"})).await.unwrap();
    assert_fails(mount.write("library/other", &one).await, "already managed");
    mount.mount.caller.token_id = "first".into();
    let [(first, stale), (second, lease)] =
        [check_out(&mut mount).await, check_out(&mut mount).await];
    assert!(works(&slapd, &first) && works(&slapd, &second));
    assert_eq!(conclave_provider::testing::credential_name(&mount, &lease), "shared2");
    assert_fails(mount.write("library/a/b/check-out", &none).await, "No service accounts");
    assert_fails(mount.write("library/a/b/check-in", &none).await, "several accounts");
    assert_fails(mount.write("library/a/b", &one).await, "is checked out");
    assert_fails(mount.call(Operation::Delete, "library/a/b", &none).await, "is checked out");

    mount.mount.caller.token_id = "second".into();
    assert_fails(mount.write("library/a/b/check-in", &one).await, "another caller");
    crash(&mut mount, 2, "library/manage/a/b/check-in", &one).await;
    let (third, _) = check_out(&mut mount).await;
    assert_fails(mount.renew(&stale).await, "already checked in");
    mount.revoke(&stale).await.unwrap();
    assert!(works(&slapd, &third) && !works(&slapd, &first));

    mount.crash_at_commit = Some(1);
    assert_fails(mount.revoke(&lease).await, "internal error");
    assert_eq!(mount.read("library/a/b/status").await.unwrap()["shared2"]["available"], false);
    mount.revoke(&lease).await.unwrap();
    assert!(works(&slapd, &check_out(&mut mount).await.0) && !works(&slapd, &second));
    assert_eq!(mount.write("library/a/b/check-in", &one).await.unwrap()["check_ins"][0], "shared1");
}
