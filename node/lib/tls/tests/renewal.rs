//! Renewal and reloading of the API certificate, with a simulated clock.

#![cfg(test)]

use std::fs;
use std::path::Path;

use conclave_tls::CertificateSource::{Auto, Temporary};
use conclave_tls::{
    ApiCa, AutoCertificate, AutoTls, CertificateInfo, FileWatch, PublicTls, TlsFiles, api_ca_file,
};

const DAY: u64 = 24 * 3600;
const START: u64 = 2_000_000_000;
const HOST: &str = "a.example.com";

fn make_ca(host: &str) -> ApiCa {
    ApiCa::make(&[host.to_owned()], &[]).unwrap()
}

fn open(directory: &Path, now: u64) -> AutoCertificate {
    fs::create_dir_all(directory.join("tls")).unwrap();
    let mut settings = AutoTls::default();
    settings.names = vec![HOST.into(), "::1".into()];
    AutoCertificate::open(settings, directory, Vec::new(), now).unwrap()
}

/// The chain and the key of a certificate that is issued at `now`.
fn issue(now: u64) -> [String; 2] {
    let directory = tempfile::tempdir().unwrap();
    open(directory.path(), now).refresh(Some(&make_ca(HOST)), now).unwrap();
    let saved = fs::read_to_string(directory.path().join("tls/api.pem")).unwrap();
    let (chain, key) = saved.split_at(saved.find("-----BEGIN PRIVATE").unwrap());
    [chain.into(), key.into()]
}

#[test]
fn a_node_has_an_unexpired_certificate_after_any_history() {
    let directory = tempfile::tempdir().unwrap();
    let (directory, mut seed) = (directory.path(), 1_u64);
    let mut random = |bound: u64| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (seed >> 33) % bound
    };
    let (mut now, mut ca, mut auto) = (START, make_ca(HOST), open(directory, START));
    // Until then, a sealed node must keep its certificate from the cluster's CA.
    let mut promised = 0;
    for step in 0..300 {
        match random(8) {
            0 => now += random(600) * DAY,
            1 => now -= random(100) * DAY,
            2 => ca = make_ca(HOST),
            3 | 4 => auto = open(directory, now),
            _ => now += random(40) * DAY,
        }
        let readable = (random(3) == 0).then_some(&ca);
        auto.refresh(readable, now).unwrap();
        let (tls, leaf) = (auto.tls(), auto.tls().leaf());
        assert!(leaf.not_after >= now && leaf.covers(HOST), "step {step}");
        assert_eq!(fs::read_to_string(api_ca_file(directory)).unwrap(), tls.ca().unwrap().pem);
        if readable.is_some() {
            assert_eq!((tls.ca().as_ref(), tls.warnings(now)), (Some(ca.certificate()), vec![]));
            promised = now + 334 * DAY;
        } else if now > promised {
            promised = 0;
        }
        assert!(now > promised || tls.source() == Auto, "step {step}");
        auto.refresh(readable, now).unwrap();
        assert_eq!(tls.leaf(), leaf, "step {step} renews twice");
    }
}

#[test]
fn a_damaged_or_unwritable_file_does_not_stop_a_node() {
    let (directory, ca) = (tempfile::tempdir().unwrap(), make_ca(HOST));
    let saved = directory.path().join("tls/api.pem");
    let mut auto = open(directory.path(), START);
    fs::create_dir(&saved).unwrap();
    assert!(auto.refresh(Some(&ca), START).is_err());
    assert_eq!(auto.tls().source(), Auto);
    fs::remove_dir(&saved).unwrap();
    auto.refresh(None, START).unwrap();
    assert_eq!(open(directory.path(), START).tls().leaf(), auto.tls().leaf());
    fs::write(&saved, "damaged").unwrap();
    assert_eq!(open(directory.path(), START).tls().source(), Temporary);
}

#[test]
fn a_ca_for_another_domain_is_reported_and_replaces_no_valid_certificate() {
    let (directory, other) = (tempfile::tempdir().unwrap(), make_ca("a.example.org"));
    let mut auto = open(directory.path(), START);
    auto.refresh(Some(&make_ca(HOST)), START).unwrap();
    for (days, names) in [(100, &[HOST, "::1"][..]), (400, &["::1"])] {
        auto.refresh(Some(&other), START + days * DAY).unwrap();
        assert_eq!(auto.tls().leaf().names, names);
        assert!(auto.tls().warnings(START + days * DAY)[0].contains("sys/rotate/tls-ca"));
    }
}

#[test]
fn the_name_constraints_leave_room_for_further_nodes_only() {
    let (wide, apex) = (make_ca(HOST), make_ca("example.com"));
    let narrow = ApiCa::make(&[HOST.into()], &["example.org".into()]).unwrap();
    for (host, expected) in [
        (HOST, [true; 3]),
        ("192.0.2.1", [true; 3]),
        ("B.Example.com.", [true, true, false]),
        ("b.internal", [true, true, false]),
        ("b.example.org", [false, false, true]),
        ("notexample.com", [false; 3]),
    ] {
        assert_eq!([&wide, &apex, &narrow].map(|ca| ca.certificate().permits(host)), expected);
    }
}

#[test]
fn a_fingerprint_selects_only_its_own_certificate() {
    let [own, other] = [HOST; 2].map(|host| make_ca(host).certificate().clone());
    let fingerprint = conclave_egress::Fingerprint::parse(&own.fingerprint).unwrap();
    assert_eq!(fingerprint.select(&other.pem), None);
    assert_eq!(fingerprint.select(&[&*other.pem, &own.pem, &other.pem].concat()), Some(own.pem));
}

#[test]
fn the_stored_format_is_stable_and_stays_off_the_disk() {
    let (directory, ca) = (tempfile::tempdir().unwrap(), make_ca(HOST));
    let stored = str::from_utf8(ca.stored()).unwrap();
    let labels = stored.lines().filter_map(|line| line.strip_prefix("-----BEGIN "));
    assert!(labels.eq(["CERTIFICATE-----", "PRIVATE KEY-----"]));
    open(directory.path(), START).refresh(Some(&ca), START).unwrap();
    let part_of_key = stored.lines().rev().nth(2).unwrap();
    for file in fs::read_dir(directory.path().join("tls")).unwrap() {
        assert!(!fs::read_to_string(file.unwrap().path()).unwrap().contains(part_of_key));
    }
}

#[test]
fn files_are_served_only_once_they_are_complete_and_valid() {
    let directory = tempfile::tempdir().unwrap();
    let files =
        TlsFiles { certificate: directory.path().join("crt"), key: directory.path().join("key") };
    let write = |chain: &str, key: &str| {
        fs::write(&files.certificate, chain).and_then(|()| fs::write(&files.key, key)).unwrap();
    };
    let [old, new, expired, future] = [START, START, START - 400 * DAY, START + 9 * DAY].map(issue);
    write(&old[0], &old[1]);
    let tls = PublicTls::load(&files).unwrap();
    let (mut watch, first) = (FileWatch::new(tls.clone()), tls.leaf());
    let leaf = CertificateInfo::from_pem(new[0].as_bytes()).unwrap();
    for (chain, key) in [
        ("", &*new[1]),
        (&new[0], &old[1]),
        (&new[0], &new[1][..100]),
        (&new[0][..leaf.pem.len() + 100], &new[1]),
        (&expired[0], &expired[1]),
        (&future[0], &future[1]),
    ] {
        write(chain, key);
        (0..3).for_each(|_| watch.poll(START));
        assert_eq!((tls.leaf(), tls.warnings(START).len()), (first.clone(), 1), "{chain}");
    }
    for (chain, expected) in [(&leaf.pem, &first), (&new[0], &first), (&new[0], &leaf)] {
        write(chain, &new[1]);
        watch.poll(START);
        assert_eq!(tls.leaf(), *expected);
    }
    assert!(tls.warnings(START + 334 * DAY).is_empty());
    assert!(tls.warnings(START + 336 * DAY)[0].contains("expires within 29 days"));
}
