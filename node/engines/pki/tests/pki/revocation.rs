//! CRLs, OCSP, tidy and the expiry index.

use std::time::Duration;

use conclave_mount::Operation::{Read, Write};
use conclave_mount::testing::block_on;
use conclave_x509::Crl;
use conclave_x509::ocsp::{self, Status};
use serde_json::json;

use crate::support::{DAY, HOUR, Pki, certificate, lists, text};

#[test]
fn tidy_keeps_a_revocation_until_its_certificate_has_expired() {
    let mut pki = Pki::new();
    let [long, short, buffered, _unrevoked] = ["30d", "1h", "2d", "1h"].map(|ttl| pki.issue(ttl));
    assert_eq!(pki.ocsp(&long), Status::Good);
    let revoked_at = pki.now();
    for leaf in [&long, &short, &buffered] {
        let before = pki.crl("crl").number();
        pki.revoke(leaf);
        assert!(lists(&pki.crl("crl"), leaf) && pki.crl("crl").number() > before);
    }
    pki.advance(4 * DAY);
    let before = pki.crl("crl");
    assert!(before.next_update > Some(pki.now()), "the CRL rotates by itself");

    pki.post("tidy", json!({"tidy_cert_store": true, "tidy_revoked_certs": true}));
    pki.0.crash_at_commit = Some(2);
    assert_eq!(block_on(pki.0.advance(Duration::ZERO)).len(), 1);
    assert_eq!(pki.get("tidy-status")["state"], "Running");
    pki.advance(20);
    let status = pki.get("tidy-status");
    assert_eq!(status["state"], "Finished");
    assert_eq!(
        [&status["cert_store_deleted_count"], &status["revoked_cert_deleted_count"]],
        [2, 1]
    );
    assert_eq!([pki.rows("certs/"), pki.rows("expiry/")], [3, 3]);

    let crl = pki.crl("crl");
    assert!(crl.number() > before.number());
    assert_eq!([&long, &short, &buffered].map(|leaf| lists(&crl, leaf)), [true, false, true]);
    assert_eq!(pki.ocsp(&long), Status::Revoked(revoked_at));
    assert_eq!(pki.revoke(&long)["revocation_time"], revoked_at);
}

#[test]
fn tidy_can_be_cancelled_and_scheduled() {
    let mut pki = Pki::new();
    pki.issue("1h");
    pki.advance(4 * DAY);
    pki.post("tidy", json!({"tidy_cert_store": true}));
    assert_eq!(pki.post("tidy-cancel", json!({}))["state"], "Cancelled");
    pki.post("config/auto-tidy", json!({"enabled": true, "tidy_cert_store": true}));
    for _ in 0..2 {
        pki.advance(HOUR);
        assert_eq!(pki.rows("certs/"), 2);
        pki.advance(4 * DAY);
        pki.advance(0);
        assert_eq!(pki.rows("certs/"), 1);
        pki.issue("1h");
    }
}

#[test]
fn a_delta_crl_lists_what_the_full_one_does_not_yet() {
    let mut pki = Pki::new();
    pki.post("config/crl", json!({"auto_rebuild": true, "enable_delta": true}));
    let leaf = pki.issue("1h");
    pki.revoke(&leaf);
    assert_eq!(pki.ocsp(&leaf), Status::Revoked(pki.now()));
    let listed = |pki: &mut Pki| ["crl", "crl/delta"].map(|path| lists(&pki.crl(path), &leaf));
    assert_eq!(listed(&mut pki), [false, true]);
    pki.get("crl/rotate");
    assert_eq!(listed(&mut pki), [true, false]);
    pki.post("config/crl", json!({"disable": true}));
    assert_eq!(listed(&mut pki), [false, false]);
}

#[test]
fn a_crl_may_be_larger_than_a_row() {
    let mut pki = Pki::new();
    let leaf = pki.issue("1h");
    pki.revoke(&leaf);
    // Concatenated protobuf messages merge, so copies with other serial numbers fill the shards.
    let (rows, serial) = (&mut pki.0.mount.rows.rows, leaf.serial.as_bytes());
    let mut entry = rows[&format!("revoked/{:02x}", serial[19])].to_vec();
    let start = entry.windows(20).position(|window| window == serial).unwrap();
    for shard in 0..=255 {
        let copies = (0..120).flat_map(|index| {
            entry[start + 18..start + 20].copy_from_slice(&[index, shard]);
            entry.clone()
        });
        rows.insert(format!("revoked/{shard:02x}"), copies.collect());
    }
    let last = pki.issue("1h");
    pki.revoke(&last);
    let der = pki.raw(Read, "crl", b"").body;
    let crl = Crl::parse(&der).unwrap();
    assert!(der.len() > 1 << 20 && crl.is_signed_by(&certificate(&pki.get("cert/ca"))));
    assert!(crl.entries.len() == 256 * 120 + 1 && lists(&crl, &last));
}

#[test]
fn an_unstored_certificate_is_revoked_by_presenting_it() {
    let mut pki = Pki::new();
    pki.role("any", json!({"allow_any_name": true, "no_store": true}));
    let rows = pki.rows("");
    let [own, other] = ["a", "b"].map(|name| pki.post("issue/any", json!({"common_name": name})));
    assert_eq!(pki.rows(""), rows);
    pki.rejects("revoke", json!({"serial_number": own["serial_number"]}), "not found");
    pki.rejects("revoke", json!({"certificate": own["issuing_ca"]}), "is an issuer");
    pki.rejects("revoke", json!({"certificate": Pki::new().issue("1h").to_pem()}), "no issuer");
    let [right, wrong] = [&own, &other]
        .map(|key| json!({"certificate": own["certificate"], "private_key": key["private_key"]}));
    pki.rejects("revoke-with-key", wrong, "does not match");
    pki.post("revoke-with-key", right);
    assert_eq!(pki.ocsp(&certificate(&own)), Status::Revoked(pki.now()));
}

#[test]
fn a_lease_revokes_its_certificate_only_before_expiry() {
    let mut pki = Pki::new();
    pki.role("any", json!({"allow_any_name": true, "generate_lease": true}));
    for (wait, revoked) in [(HOUR, 0), (0, 1)] {
        let response = block_on(pki.0.respond(Write, "issue/any", &json!({"common_name": "a"})));
        let lease =
            pki.0.lease("issue/any", response.unwrap().lease.unwrap().private, Duration::ZERO);
        pki.advance(wait);
        block_on(pki.0.revoke(&lease)).unwrap();
        assert_eq!(pki.crl("crl").entries.len(), revoked);
    }
}

#[test]
fn ocsp_vouches_only_for_its_own_issuers() {
    let (mut pki, mut other) = (Pki::new(), Pki::new());
    let (leaf, issuer) = (other.issue("1h"), certificate(&other.get("cert/ca")));
    let request = ocsp::request(&leaf, &issuer).unwrap();
    let (response, ours) =
        (pki.raw(Write, "ocsp", &request).body, certificate(&pki.get("cert/ca")));
    assert!(ocsp::verify(&response, &leaf, &issuer, &[], pki.now()).is_err());
    let answer = ocsp::verify(&response, &leaf, &issuer, &[ours], pki.now()).unwrap();
    assert_eq!(answer.status, Status::Unknown);
    assert_eq!(pki.raw(Write, "ocsp", &request[1..]).body, ocsp::MALFORMED);
    other.post("config/crl", json!({"ocsp_disable": true}));
    assert_eq!(other.raw(Write, "ocsp", &request).body, ocsp::UNAUTHORIZED);
}

#[test]
fn crls_are_signed_and_merged_on_request() {
    let mut pki = Pki::new();
    let crls = [("1:00", json!("2001-01-01T00:00:00Z")), ("256", json!(5)), ("0100", json!(6))]
        .map(|(serial, time)| {
            let body =
                json!({"revoked_certs": [{"serial_number": serial, "revocation_time": time}]});
            pki.post("issuer/root/sign-revocation-list", body)["crl"].take()
        });
    let request = json!({"crls": crls, "crl_number": "7"});
    Pki::new().rejects("issuer/root/resign-crls", request.clone(), "not signed");
    let merged = pki.post("issuer/root/resign-crls", request);
    let crl = Crl::parse(text(&merged["crl"]).as_bytes()).unwrap();
    assert_eq!((crl.number(), crl.entries.len(), crl.entries[0].revoked_at), (Some(7), 1, 5));
}

#[test]
fn every_crl_in_a_pem_file_is_merged() {
    let mut pki = Pki::new();
    let crls = [1, 2].map(|serial| {
        let body = json!({"revoked_certs": [{"serial_number": serial, "revocation_time": 5}]});
        text(&pki.post("issuer/root/sign-revocation-list", body)["crl"]).to_owned()
    });
    let merged = pki.post("issuer/root/resign-crls", json!({"crls": [crls.join("\n")]}));
    assert_eq!(Crl::parse(text(&merged["crl"]).as_bytes()).unwrap().entries.len(), 2);
}

#[test]
fn a_crl_beyond_max_crl_entries_is_published_with_a_warning() {
    let mut pki = Pki::new();
    pki.post("config/crl", json!({"max_crl_entries": 1}));
    assert_eq!(pki.post("config/crl", json!({"max_crl_entries": 0}))["max_crl_entries"], 1);
    let [first, second] =
        [(); 2].map(|()| json!({"serial_number": pki.issue("1h").serial.to_string()}));
    assert_eq!(pki.warnings("revoke", first), "");
    pki.warns("revoke", second.clone(), "2 entries, but max_crl_entries is 1");
    assert_eq!(pki.crl("crl").entries.len(), 2);
    pki.post("config/crl", json!({"max_crl_entries": -1}));
    assert_eq!(pki.warnings("revoke", second), "");
}

#[test]
fn expiring_pages_through_valid_certificates_and_imported_issuers() {
    let mut pki = Pki::new();
    let mut expected = Vec::from(["9d", "2d", "2d", "2d", "2d", "20d"].map(|ttl| pki.issue(ttl)));
    let [_expired, _distant, revoked] = ["1h", "40d", "3d"].map(|ttl| pki.issue(ttl));
    pki.revoke(&revoked);
    let foreign = Pki::empty().root("foreign", json!({"ttl": "5d"}));
    pki.post("config/ca", json!({"pem_bundle": foreign["certificate"]}));
    expected.push(certificate(&foreign));
    expected.sort_by_key(|one| (one.not_after, one.serial.clone()));
    pki.advance(2 * HOUR);
    let mut page = json!({"next": ""});
    for chunk in expected.chunks(3) {
        page = pki.call(Read, "certs/expiring", json!({"limit": 3, "after": page["next"]}));
        let found = page["certificates"].as_array().unwrap().iter();
        let found: Vec<_> = found.map(|one| text(&one["serial_number"])).collect();
        assert_eq!(found, chunk.iter().map(|one| one.serial.to_string()).collect::<Vec<_>>());
    }
    assert_eq!(page["next"], "");
}

#[test]
fn expiring_skips_revoked_runs_and_resumes_at_its_cursor() {
    let mut pki = Pki::new();
    let mut all = Vec::from_iter((0..60).map(|_| pki.issue("2d")));
    all.sort_by_key(|one| one.serial.clone());
    for revoked in all.drain(..40) {
        pki.revoke(&revoked);
    }
    let (mut page, mut listings) = (json!({"next": ""}), Vec::new());
    for expected in &all {
        let before = pki.0.mount.rows.lists;
        page = pki.call(Read, "certs/expiring", json!({"limit": 1, "after": page["next"]}));
        assert_eq!(page["certificates"][0]["serial_number"], expected.serial.to_string());
        listings.push(pki.0.mount.rows.lists - before);
    }
    assert_eq!(page["next"], "");
    assert!(listings[1..].iter().all(|later| *later < listings[0]), "{listings:?}");
}

#[test]
fn a_conditional_request_never_misses_a_change() {
    let poll = |pki: &mut Pki, path: &str| {
        let response = pki.raw(Read, path, b"");
        let modified = response.header("last-modified").unwrap().to_owned();
        pki.0.client.headers.insert("if-modified-since".into(), modified);
        response.status
    };
    let pki = &mut Pki::new();
    pki.advance(HOUR);
    assert_eq!(["crl", "crl/pem", "cert/ca/raw"].map(|path| poll(pki, path)), [200, 304, 304]);
    // Both revocations happen in the same second.
    for wait in [0, HOUR] {
        let leaf = pki.issue("1h");
        pki.revoke(&leaf);
        pki.advance(wait);
        assert_eq!(poll(pki, "crl"), 200);
    }
    assert_eq!(poll(pki, "crl"), 304);
    for invalid in ["yesterday", "Fri, 01 Jan 2100 00:00:00 GMT"] {
        pki.0.client.headers.insert("if-modified-since".into(), invalid.into());
        assert_eq!(poll(pki, "crl"), 200);
    }
    pki.root("next", json!({}));
    pki.post("root/replace", json!({}));
    assert_eq!(poll(pki, "ca"), 200);
}
