//! TLS, failover, the wire format and root rotation.

use std::time::Duration;

use conclave_mount::testing::Harness;
use conclave_mount::{Operation, Services};
use conclave_provider::testing::{assert_fails, merged};
use conclave_testkit::Slapd;
use serde_json::json;

use super::login::log_in;
use super::start;
use crate::client::{Change, Client, Filter};
use crate::connection::Connection;
use crate::directory::password_change;

#[tokio::test]
#[ignore = "needs slapd"]
async fn tls_is_verified_and_servers_are_tried_in_order() {
    let (_files, slapd, mut mount) = start(crate::auth()).await;
    for url in [&slapd.tls_url, &slapd.url] {
        let base = json!({
            "url": url, "starttls": true, "certificate": slapd.certificate, "insecure_tls": false,
            "tls_min_version": "", "tls_max_version": "",
        });
        for (changes, failure) in [
            (json!({"certificate": ""}), Some("certificate")),
            (json!({"tls_min_version": "tls11", "tls_max_version": "tls11"}), Some("before 1.2")),
            (json!({"certificate": "", "insecure_tls": true}), None),
            (json!({"tls_max_version": "tls12"}), None),
            (json!({"tls_min_version": "tls13"}), None),
        ] {
            mount.write("config", &merged(&base, changes)).await.unwrap();
            match (log_in(&mut mount, "bob").await, failure) {
                (outcome, Some(failure)) => assert_fails(outcome, failure),
                (outcome, None) => assert_eq!(outcome.unwrap().alias, "bob"),
            }
        }
    }
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("ldap://{}, {}", silent.local_addr().unwrap(), slapd.url);
    mount.write("config", &json!({"url": url})).await.unwrap();
    log_in(&mut mount, "bob").await.unwrap();
    mount.services.network = std::sync::Arc::new(conclave_mount::Offline);
    assert_fails(log_in(&mut mount, "bob").await, "no outbound connections");
}

#[tokio::test]
async fn bad_settings_name_their_field_and_secrets_are_not_returned() {
    let mut mount = Harness::new(crate::auth());
    for field in ["url", "rotation_url", "schema", "userfilter", "groupfilter", "certificate"] {
        assert_fails(mount.write("config", &json!({field: "{{.Nope}}"})).await, field);
    }
    assert_fails(mount.write("config", &json!({"rotation_period": "1h"})).await, "binddn");
    mount.write("config", &json!({"binddn": "cn=a", "bindpass": 73_195_824})).await.unwrap();
    assert!(!mount.read("config").await.unwrap().to_string().contains("73195824"));
}

#[tokio::test]
async fn settings_without_effect_warn_or_are_refused() {
    let account = json!({"binddn": "cn=a", "bindpass": "b", "rotation_policy": ""});
    for (engine, changes, counts) in [
        (crate::auth(), json!({}), [0, 0]),
        (crate::auth(), json!({"deny_null_bind": false, "tls_min_version": "tls10"}), [0, 2]),
        (crate::engine(), json!({"tls_min_version": "tls11"}), [1, 0]),
        (crate::engine(), json!({"groupdn": "ou=groups"}), [1, 0]),
        (crate::engine(), json!({"groupdn": "", "groupattr": "cn"}), [0, 0]),
    ] {
        let (mut mount, body) = (Harness::new(engine), merged(&account, changes));
        let written = mount.respond(Operation::Write, "config", &body).await.unwrap();
        let read = mount.respond(Operation::Read, "config", &json!({})).await.unwrap();
        assert_eq!([written.warnings.len(), read.warnings.len()], counts, "{body}");
        let refused = mount.write("config", &json!({"rotation_policy": "p"})).await;
        assert_fails(refused, "rotation_policy");
    }
}

#[tokio::test]
#[ignore = "needs slapd"]
async fn root_rotation_survives_a_crash_at_every_commit() {
    let (_files, slapd, mut mount) = start(crate::auth()).await;
    mount.passwords.insert("weak".into(), "short".into());
    mount.write("config", &json!({"password_policy": "weak"})).await.unwrap();
    assert_fails(mount.write("config/rotate-root", &json!({})).await, "result code 19");
    log_in(&mut mount, "alice").await.unwrap();
    assert!(slapd.accepts("admin", Slapd::PASSWORD));
    for commit in 1..=3 {
        let password = format!(" password {commit} ");
        mount.passwords.insert("weak".into(), password.clone());
        mount.crash_at_commit = Some(commit);
        assert_fails(mount.write("config/rotate-root", &json!({})).await, "internal error");
        log_in(&mut mount, "alice").await.unwrap();
        assert!(mount.advance(Duration::from_secs(1)).await.is_empty());
        log_in(&mut mount, "alice").await.unwrap();
        assert_eq!(slapd.accepts("admin", &password), commit > 1);
    }
    let config = json!({"bindpass": " password 3 ", "password_policy": "", "rotation_period": 60});
    mount.write("config", &config).await.unwrap();
    assert!(mount.advance(Duration::from_secs(60)).await.is_empty());
    assert!(!slapd.accepts("admin", " password 3 "));
    log_in(&mut mount, "alice").await.unwrap();
}

#[tokio::test]
async fn malformed_responses_are_errors() {
    let read = async |response: Vec<u8>| scripted(response).await.read("", "a").await;
    // An entry, a referral and the result, which has Active Directory's four-byte lengths.
    let valid = hex::decode(
        "3014020101640f040178300a30080401613103040162\
         30080201017303040175\
         3084000000100201016584000000070a010004000400",
    )
    .unwrap();
    assert_eq!(read(valid.clone()).await.unwrap().unwrap().texts("A").next(), Some("b"));
    for index in 0..valid.len() {
        assert!(read(valid[..index].to_vec()).await.is_err());
        for byte in [0, 1, 0x7f, 0x80, 0x84, 0xff] {
            // Some of these are still valid, but none may panic.
            drop(read([&valid[..index], &[byte], &valid[index + 1..]].concat()).await);
        }
    }
    assert_fails(read(b"\x30\x84\xff\xff\xff\xff".into()).await.map_err(Into::into), "too large");
    let nested = |depth| Filter::parse(&("(&".repeat(depth) + "(a=b)" + &")".repeat(depth)));
    assert!(nested(100).is_some() && nested(1000).is_none());
}

#[tokio::test]
async fn endless_and_overly_complex_responses_are_errors() {
    let read = async |response| scripted(response).await.read("", "a").await.map_err(Into::into);
    let entry = |values: &[u8]| {
        let attribute = element(0x30, &[b"\x04\x01a", &element(0x31, &[values])]);
        message(1, &element(0x64, &[b"\x04\x00", &element(0x30, &[&attribute])]))
    };
    assert_fails(read(entry(&b"\x04\x00".repeat(100_000))).await, "too large");
    assert_fails(read(entry(b"").repeat(50_001)).await, "too large");
    let referral = message(1, &element(0x73, &[&vec![0; 1 << 20]]));
    assert_fails(read(referral.repeat(8)).await, "too large");
    let nested = (0..20_000).fold(Vec::new(), |inner, _| element(0x30, &[&inner]));
    assert_fails(read(entry(&nested)).await, "not valid LDAP");

    let paged = element(0x04, &[b"1.2.840.113556.1.4.319"]);
    let control = element(0x30, &[&paged, b"\x04\x08\x30\x06\x02\x01\x00\x04\x01c"]);
    let page = [result(0, ""), element(0xa0, &[&control])].concat();
    let pages = (1..=20_001).flat_map(|id| message(id, &page));
    assert_fails(read(pages.collect()).await, "more than 20000 pages");
}

#[tokio::test]
async fn a_diagnostic_message_cannot_repeat_a_password() {
    let (old, new) = ("Bind-Pw-83kdq01", "Next-Pw-5");
    let quoting = result(53, &format!("no {} nor '{new}' here", hex::encode(&old[..10])));
    let ad = Connection { schema: "ad".into(), ..Connection::default() };
    for change in [None, Some(password_change(&ad, new))] {
        let mut client =
            scripted([message(1, &result(0, "")), message(2, &quoting)].concat()).await;
        client.bind("cn=admin", old).await.unwrap();
        let outcome = match change {
            Some(change) => client.change("cn=a", &change).await,
            None => client.modify_password("cn=a", new).await,
        };
        assert_eq!(outcome.unwrap_err().message, "no [redacted] nor [redacted] here");
    }
}

/// A client whose server sends these bytes.
async fn scripted(responses: Vec<u8>) -> Client {
    let Services { ports, network, .. } = Harness::new(crate::auth()).services;
    let stream = tokio::io::join(std::io::Cursor::new(responses), tokio::io::sink());
    Client::new(stream, network.reserve().await.unwrap(), ports, Duration::from_secs(60))
}

fn message(id: u32, content: &[u8]) -> Vec<u8> {
    element(0x30, &[b"\x02\x04", &id.to_be_bytes(), content])
}

fn result(code: u8, diagnostic: &str) -> Vec<u8> {
    element(0x65, &[&[0x0a, 1, code, 0x04, 0], &element(0x04, &[diagnostic.as_bytes()])])
}

fn element(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    [&[tag, 0x84], &(content.len() as u32).to_be_bytes()[..], &content].concat()
}

#[test]
fn each_schema_has_its_password_attribute() {
    for (schema, kind, name, value) in [
        ("ad", "password", "unicodePwd", &b"\"\0\xe9\0\"\0"[..]),
        ("racf", "password", "racfPassword", "é".as_bytes()),
        ("racf", "phrase", "racfPassPhrase", "é".as_bytes()),
    ] {
        let (schema, credential_type) = (schema.into(), kind.into());
        let settings = Connection { schema, credential_type, ..Connection::default() };
        let Change::Modify(edits) = password_change(&settings, "é") else { panic!("{name}") };
        assert_eq!((edits[0].1.name.as_str(), edits[0].1.values[0].as_slice()), (name, value));
    }
}
