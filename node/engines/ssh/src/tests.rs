//! The engine through its API. The end-to-end tests check signatures with OpenSSH.

mod managed;

use std::time::Duration;

use conclave_mount::testing::{Harness, block_on};
use conclave_mount::{Operation, Router};
use prost::Message;
use serde_json::{Value, json};
use ssh_key::{Certificate, LineEnding};

const KEY: &str =
    "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAICyfXaQWKmM7mU2xxe2OGfl3b4BEiN57pdF45ao68fGu";

fn mount(mut role: Value) -> Harness<Router> {
    let mut mount = Harness::new(crate::engine());
    (role["key_type"], role["allow_user_certificates"]) = (json!("ca"), json!("true"));
    block_on(mount.write("config/ca", &json!({"key_type": "ed25519"}))).unwrap();
    block_on(mount.write("roles/r", &role)).unwrap();
    mount
}

/// Sends the request to `sign` and `issue`, which must agree.
fn sign(mount: &mut Harness<Router>, mut body: Value) -> Result<Certificate, String> {
    (body["public_key"], body["key_type"]) = (json!(KEY), json!("ed25519"));
    let [signed, issued] = ["sign/r", "issue/r"]
        .map(|path| block_on(mount.write(path, &body)).map_err(|error| error.message));
    assert_eq!(signed.as_ref().err(), issued.as_ref().err());
    Ok(Certificate::from_openssh(signed?["signed_key"].as_str().unwrap()).unwrap())
}

#[test]
fn a_role_supplies_defaults_and_names_what_it_refuses() {
    let mut mount = mount(json!({
        "default_user": "app", "ttl": "5m", "max_ttl": 600, "key_id_format": "{{role_name}}",
        "default_extensions": {"permit-pty": ""}, "allowed_critical_options": "source-address",
        "allowed_user_key_lengths": {"ed25519": 0, "ec": [384]}, "allowed_users": null,
    }));
    let signed = sign(&mut mount, json!({})).unwrap();
    assert_eq!((signed.key_id(), signed.valid_before() - signed.valid_after()), ("r", 330));
    assert!(signed.valid_principals() == ["app"] && signed.extensions().contains_key("permit-pty"));
    for (field, value) in [
        ("valid_principals", "app,root"),
        ("cert_type", "host"),
        ("key_id", "x"),
        ("ttl", "601"),
        ("extensions", "x="),
        ("critical_options", "x="),
    ] {
        let error = sign(&mut mount, json!({field: value})).unwrap_err();
        assert!(error.replace(' ', "_").contains(field), "{error}");
    }
    let mut issue =
        |bits: u32| block_on(mount.write("issue/r", &json!({"key_type": "ec", "key_bits": bits})));
    assert!(issue(384).is_ok() && issue(256).is_err());
    assert_eq!(mount.undocumented_fields(), [""; 0]);
}

#[test]
fn a_role_signs_with_its_own_issuer_and_never_with_another() {
    let mut mount = mount(json!({"default_user": "app", "issuer_ref": "second"}));
    let signer = |mount: &mut Harness<Router>| {
        let key = ssh_key::PublicKey::from(sign(mount, json!({}))?.signature_key().clone());
        Ok::<_, String>(json!(key.to_openssh().unwrap() + "\n"))
    };
    assert!(signer(&mut mount).unwrap_err().contains("unable to find issuer"));
    let (request, first) = (json!({"key_type": "ec"}), block_on(mount.read("issuer/default")));
    let second = block_on(mount.write("issuers/import/second", &request)).unwrap();
    assert_eq!(signer(&mut mount).unwrap(), second["public_key"]);
    assert_eq!(
        block_on(mount.read("config/ca")).unwrap()["public_key"],
        first.as_ref().unwrap()["public_key"]
    );
    for name in ["second", "default", "a b"] {
        assert!(block_on(mount.write(&format!("issuers/import/{name}"), &request)).is_err());
    }

    let config = block_on(mount.write("config/issuers", &json!({"default": "second"}))).unwrap();
    assert_eq!(config["default"], second["issuer_id"]);
    assert_eq!(block_on(mount.read("config/ca")).unwrap()["public_key"], second["public_key"]);
    let first = first.unwrap();
    let path = format!("issuer/{}", first["issuer_id"].as_str().unwrap());
    assert_eq!(block_on(mount.read(&path)).unwrap(), first);
    block_on(mount.call(Operation::Delete, "issuer/second", &Value::Null)).unwrap();
    assert!(signer(&mut mount).is_err());
    block_on(mount.write(&path, &json!({"issuer_name": "second"}))).unwrap();
    assert_eq!(signer(&mut mount).unwrap(), first["public_key"]);
    let listed = block_on(mount.call(Operation::List, "issuers/", &Value::Null)).unwrap();
    assert_eq!(listed["keys"], json!([first["issuer_id"]]));
}

#[test]
fn further_issuers_need_feature_level_3() {
    let mut mount = mount(json!({}));
    mount.feature_level = 2;
    let role =
        |issuer| json!({"key_type": "ca", "allow_user_certificates": true, "issuer_ref": issuer});
    block_on(mount.write("roles/r", &role("default"))).unwrap();
    for (path, body) in [
        ("roles/r", role("other")),
        ("issuers/import", json!({"key_type": "ed25519"})),
        ("issuer/default", json!({"issuer_name": "a"})),
    ] {
        assert!(block_on(mount.write(path, &body)).unwrap_err().message.contains("level 3"));
    }
}

#[test]
fn templates_are_bounded() {
    let name = "{{identity.entity.name}}";
    for (mut role, cause) in [
        (json!({"key_id_format": "{{public_key_hash}}".repeat(100)}), "'key_id_format' produces"),
        (json!({"allowed_users": vec![name; 20].join(",")}), "262144 bytes"),
        (json!({"allowed_users": "{{identity.entity.id}}".repeat(5000)}), "4096 placeholders"),
    ] {
        (role["default_user"], role["allowed_users_template"]) = (json!("app"), json!(true));
        let mut mount = mount(role);
        mount.identity.insert("identity.entity.name".into(), "a".repeat(15_000));
        let error = sign(&mut mount, json!({})).unwrap_err();
        assert!(error.contains(cause), "{error}");
    }
}

#[test]
fn a_key_type_is_matched_like_the_keys_that_it_generates() {
    use conclave_x509::{KeyType, PrivateKey};

    use crate::keys::{Family, to_openssh};
    for kind in [KeyType::Rsa(2048), KeyType::P256, KeyType::P384, KeyType::P521, KeyType::Ed25519]
    {
        let key = to_openssh(&PrivateKey::generate(kind).unwrap()).unwrap();
        let (before, after) = (Family::of_type(kind), Family::of_key(key.public_key()));
        assert_eq!((before.names, before.bits), (after.names, after.bits));
    }
}

#[test]
fn maps_are_accepted_in_each_form() {
    for pty in [json!([{"permit-pty": ""}]), json!({"permit-pty": null}), json!(["permit-pty="])] {
        let mut mount = mount(json!({
            "default_user": "app", "default_extensions": pty, "allowed_extensions": "*",
            "allowed_user_key_lengths": [{"rsa": "2048,4096"}, {"ed25519": "0"}],
        }));
        for body in [json!({}), json!({"extensions": pty})] {
            assert!(sign(&mut mount, body).unwrap().extensions().contains_key("permit-pty"));
        }
    }
}

#[test]
fn a_certificate_without_principals_needs_explicit_permission() {
    for is_allowed in [false, true] {
        let mut mount = mount(json!({"allowed_users": "*", "allow_empty_principals": is_allowed}));
        for principals in [json!(null), json!(""), json!(" , "), json!([","])] {
            assert_eq!(
                sign(&mut mount, json!({"valid_principals": principals})).is_ok(),
                is_allowed
            );
        }
    }
}

#[test]
fn empty_principals_mean_the_default_user() {
    let mut mount = mount(json!({"default_user": "ann", "allow_empty_principals": true}));
    for principals in [json!(null), json!(""), json!(" , "), json!([]), json!([","])] {
        let signed = sign(&mut mount, json!({"valid_principals": principals, "ttl": ""})).unwrap();
        assert_eq!(signed.valid_principals(), ["ann"]);
    }
}

#[test]
fn an_empty_identity_value_is_not_a_default_user() {
    let mut mount = mount(json!({
        "default_user": "{{identity.entity.name}}", "default_user_template": true,
        "allow_empty_principals": true,
    }));
    mount.identity.insert("identity.entity.name".into(), String::new());
    assert!(sign(&mut mount, json!({})).unwrap_err().contains("default_user"));
}

#[test]
fn a_key_is_imported_although_hvac_also_asks_to_generate_one() {
    let generate = || conclave_x509::PrivateKey::generate(conclave_x509::KeyType::Ed25519).unwrap();
    let [key, other] = [generate(), generate()].map(|key| crate::keys::to_openssh(&key).unwrap());
    let [private, other] =
        [&key, &other].map(|key| key.to_openssh(LineEnding::LF).unwrap().to_string());
    let public = key.public_key().to_openssh().unwrap();
    for (private, expected) in [(private.clone(), None), (private + &other, Some("2 (OPENSSH"))] {
        let mut mount = Harness::new(crate::engine());
        let mut body = json!({
            "private_key": "", "public_key": public, "generate_signing_key": true,
            "key_type": "ssh-rsa", "key_bits": 0,
        });
        assert!(block_on(mount.write("config/ca", &body)).is_err());
        body["private_key"] = private.into();
        assert_warns(&mut mount, "config/ca", &body, expected);
        assert_eq!(block_on(mount.read("config/ca")).unwrap()["public_key"], public);
    }
}

#[track_caller]
fn assert_warns(mount: &mut Harness<Router>, path: &str, body: &Value, expected: Option<&str>) {
    let warnings = block_on(mount.respond(Operation::Write, path, body)).unwrap().warnings;
    assert_eq!(warnings.len(), usize::from(expected.is_some()), "{body}: {warnings:?}");
    assert!(warnings.concat().contains(expected.unwrap_or_default()), "{warnings:?}");
}

#[test]
fn fields_without_effect_are_named() {
    let mut mount = mount(json!({"default_user": "app", "allowed_extensions": "*"}));
    let role = |key_type: &str, field: &str, value: Value| {
        let is_ca = key_type == "ca";
        json!({"key_type": key_type, "default_user": "u", "allow_user_certificates": is_ca, field: value})
    };
    for (path, body, expected) in [
        ("roles/x", role("ca", "key_bits", json!(1024)), None),
        ("roles/x", role("ca", "key_bits", json!(4096)), Some("'key_bits'")),
        ("roles/x", role("ca", "cidr_list", json!("10.0.0.0/8")), Some("'cidr_list'")),
        ("roles/x", role("otp", "not_before_duration", json!("")), None),
        ("roles/x", role("otp", "allowed_users_template", json!(true)), Some("'allowed_users_t")),
        ("roles/x", role("ca", "algorithm_signer", json!("rsa-sha2-512")), None),
        ("sign/x", json!({"public_key": KEY}), Some("'algorithm_signer'")),
        ("sign/r", json!({"public_key": format!("{KEY}\n{KEY}")}), Some("several keys")),
        ("sign/r", json!({"public_key": KEY, "extensions": {"a,b": ""}}), Some("\"a,b\"")),
        ("issue/r", json!({"key_type": "ed25519", "key_bits": 4096}), Some("'key_bits'")),
    ] {
        assert_warns(&mut mount, path, &body, expected);
    }
}

#[test]
fn several_options_in_one_string_are_split() {
    for (text, expected) in [
        (
            "permit-pty=,permit-port-forwarding=",
            json!({"permit-pty": "", "permit-port-forwarding": ""}),
        ),
        ("permit-pty, a=,", json!({"permit-pty": "", "a": ""})),
        ("a=1,login@x.test=u", json!({"a": "1", "login@x.test": "u"})),
        (
            "force-command=run a,b=c,source-address=10.0.0.0/8,::1,verify-required",
            json!({"force-command": "run a,b=c", "source-address": "10.0.0.0/8,::1", "verify-required": ""}),
        ),
        ("", json!({})),
    ] {
        let mut mount = mount(json!({"default_user": "app", "default_extensions": text}));
        let signed = sign(&mut mount, json!({"critical_options": [text]})).unwrap();
        assert_eq!(
            json!([signed.extensions().0, signed.critical_options().0]),
            json!([expected, expected])
        );
    }
}

#[test]
fn options_that_would_corrupt_a_certificate_are_refused() {
    let mut mount = mount(json!({"default_user": "app", "allowed_extensions": "*"}));
    for (field, options) in [
        ("extensions", json!({"permit-pty": true})),
        ("extensions", json!({"a": "\0"})),
        ("critical_options", json!({"force-command": ""})),
        ("critical_options", json!({"source-address": "10.0.0.0/8, ::1"})),
        ("critical_options", json!({"source-address": "::1/128,10.1.2.3/8"})),
        ("critical_options", json!({"source-address": "2001:db8::1/64"})),
    ] {
        assert!(sign(&mut mount, json!({field: options})).unwrap_err().contains(field));
        let field = format!("default_{field}");
        let role = json!({"key_type": "ca", "allow_user_certificates": true, &field: options});
        assert!(block_on(mount.write("roles/r", &role)).unwrap_err().message.contains(&field));
    }
}

#[test]
fn a_star_as_the_default_user_allows_no_other_user() {
    let mut mount = mount(json!({"default_user": "*"}));
    assert!(sign(&mut mount, json!({"valid_principals": "root"})).is_err());
}

#[test]
fn a_host_certificate_with_critical_options_gets_a_warning() {
    let mut mount = mount(json!({
        "allow_host_certificates": true, "allowed_domains": "*",
        "default_critical_options": "source-address=10.0.0.1/32,0.0.0.0/0",
    }));
    let body = json!({"public_key": KEY, "cert_type": "host", "valid_principals": "a.test"});
    let response = block_on(mount.respond(Operation::Write, "sign/r", &body)).unwrap();
    assert!(response.warnings.concat().contains("critical options"));
}

#[test]
fn a_security_key_counts_as_a_key_of_its_curve() {
    let key = "AAAAGnNrLXNzaC1lZDI1NTE5QG9wZW5zc2guY29tAAAAICtHFv9zcmFUTIO0Dj4FvOERZJnyGn3zrwI7j9ZW\
        MBk1AAAABHNzaDo=";
    // Whether each role signs the security key, and a plain key.
    for (name, expected) in [
        ("ed25519", [true, true]),
        ("sk-ssh-ed25519@openssh.com", [true, false]),
        ("ec", [false, false]),
    ] {
        let mut mount =
            mount(json!({"default_user": "app", "allowed_user_key_lengths": {name: 0}}));
        let is_signed = |key| block_on(mount.write("sign/r", &json!({"public_key": key}))).is_ok();
        assert_eq!([key, KEY].map(is_signed), expected, "{name}");
    }
}

#[test]
fn host_names_must_be_below_an_allowed_domain() {
    let mut mount = mount(
        json!({"allow_host_certificates": true, "allowed_domains": "a.test", "allow_subdomains": true}),
    );
    for name in ["web.a.test", "a.test", "weba.test", "*,web.a.test", "*"] {
        let signed = sign(&mut mount, json!({"cert_type": "host", "valid_principals": [name]}));
        assert_eq!(signed.is_ok(), name == "web.a.test", "{name}");
    }
}

#[test]
fn an_identity_value_cannot_widen_the_allowed_users() {
    let mut mount =
        mount(json!({"allowed_users": "{{identity.entity.name}}", "allowed_users_template": true}));
    for name in ["root", "app", "app,root", "*"] {
        mount.identity.insert("identity.entity.name".into(), name.into());
        assert_eq!(sign(&mut mount, json!({"valid_principals": "root"})).is_ok(), name == "root");
    }
}

#[test]
fn public_keys_are_read_as_people_save_them() {
    let (start, end) = KEY[12..].split_at(40);
    for text in [
        format!("\u{feff}{KEY} my laptop\r\n"),
        format!("# work\nno-pty {KEY}"),
        format!("---- BEGIN SSH2 PUBLIC KEY ----\r\nComment: x\r\n{start}\r\n{end}\r\n---- END"),
    ] {
        assert_eq!(crate::keys::parse_public(&text).unwrap().to_openssh().unwrap(), KEY);
    }
    assert!(crate::keys::parse_public(&KEY[..60]).is_err());
}

#[test]
fn a_password_is_limited_to_its_role_and_ends_with_its_lease() {
    let mut mount = Harness::new(crate::engine());
    let role = json!({"key_type": "otp", "default_user": "u", "cidr_list": "::/64", "exclude_cidr_list": "::2/128"});
    block_on(mount.write("roles/r", &role)).unwrap();
    for body in
        [json!({"ip": "::2"}), json!({"ip": "10.0.0.1"}), json!({"ip": "::1", "username": "root"})]
    {
        assert!(block_on(mount.write("creds/r", &body)).is_err(), "{body}");
    }
    let response =
        block_on(mount.respond(Operation::Write, "creds/r", &json!({"ip": "::1"}))).unwrap();
    let stored = mount.mount.rows.rows.values().next().unwrap();
    assert_eq!(hex::encode(stored), "0a017512033a3a311a0172", "the stored layout");
    let data: Value = serde_json::from_slice(&response.data.unwrap()).unwrap();
    let lease = mount.lease("creds/r", response.lease.unwrap().private, Duration::ZERO);
    block_on(mount.revoke(&lease)).unwrap();
    assert!(block_on(mount.write("verify", &json!({"otp": data["key"]}))).is_err());
}

#[test]
fn golden_layouts() {
    let mut ca = crate::ca::CaRecord::default();
    (ca.pkcs8, ca.public_key) = (vec![1], "p".into());
    assert_eq!(hex::encode(ca.encode_to_vec()), "0a0101120170");
    (ca.given_id, ca.name) = ("i".into(), "n".into());
    assert_eq!(hex::encode(ca.encode_to_vec()), "0a01011201701a016922016e");
    ca.created_ms = 7;
    assert_eq!(hex::encode(ca.encode_to_vec()), "0a01011201701a016922016e2807");
    ca.managed.get_or_insert_default().name = "m".into();
    assert_eq!(hex::encode(ca.encode_to_vec()), "0a01011201701a016922016e280732030a016d");
    let stored = "0a014112014218012201442801320146380140014801500158016001680170017a014f82010150\
        8a01030a0151920101529a01030a0153a00101aa01080a015512030a0101b2010156b80117c001\
        18c80119d201015ada01017ae0011c";
    let role = crate::roles::Role::decode(&*hex::decode(stored).unwrap()).unwrap();
    assert_eq!(
        json!(role),
        serde_json::from_str::<Value>(include_str!("golden_role.json")).unwrap()
    );
}
