//! Revocation lists, in the classes of NIST's PKITS, and files with several of them.

use super::*;

/// Two CAs below one root, each with the clients `a` and `b`. A name is also a serial number.
struct Fixture {
    mount: Harness<Router>,
    root: Party,
    cas: [Party; 2],
}

impl Fixture {
    fn new() -> Self {
        let root = Party::ca("root", None);
        let cas = ["one", "two"].map(|name| Party::ca(name, Some(&root)));
        Self { mount: trusting(&[&root], json!({})), root, cas }
    }

    /// Stores one file, and returns the clients that are then revoked.
    fn revoked_by(&mut self, crls: &[Vec<u8>]) -> Vec<String> {
        block_on(self.mount.write("crls/c", &json!({"crl": file(crls)}))).unwrap();
        self.revoked()
    }

    fn revoked(&mut self) -> Vec<String> {
        let mut revoked = Vec::new();
        for (ca, client) in self.cas.iter().flat_map(|ca| [(ca, "a"), (ca, "b")]) {
            if let Err(error) = login(&mut self.mount, &[&ca.issue(client), ca]) {
                assert!(error.ends_with("is revoked"), "{error}");
                revoked.push(format!("{}/{client}", ca.certificate.subject.common_name()));
            }
        }
        revoked
    }
}

fn file(crls: &[Vec<u8>]) -> String {
    crls.iter().map(|der| pem::encode("X509 CRL", der) + "\n").collect()
}

fn entry(serial: &str, extensions: Vec<Extension>) -> CrlEntry {
    CrlEntry { serial: Serial::new(serial.as_bytes()), revoked_at: NOW, extensions }
}

fn critical(id: &str, value: Vec<u8>) -> Vec<Extension> {
    vec![extension::raw(Oid::new_unwrap(id), true, value).unwrap()]
}

fn crl(ca: &Party, age: u64, extensions: Vec<Extension>, entries: Vec<CrlEntry>) -> Vec<u8> {
    let this_update = NOW - age;
    let next_update = this_update + 60;
    let template =
        CrlTemplate { number: 1, base_number: None, this_update, next_update, extensions };
    template.sign(entries, &ca.signer()).unwrap()
}

#[test]
fn every_crl_of_a_file_counts_for_its_own_issuer() {
    let mut fixture = Fixture::new();
    let [one_a, one_b] = ["a", "b"].map(|serial| fixture.cas[0].crl(serial));
    let [two_a, two_b] = ["a", "b"].map(|serial| fixture.cas[1].crl(serial));
    assert_eq!(fixture.revoked_by(&[fixture.cas[0].crl("a")]), ["one/a"]);
    assert_eq!(fixture.revoked_by(&[one_a.clone(), two_b]), ["one/a", "two/b"]);
    assert_eq!(fixture.revoked_by(&[two_a, one_b, one_a]), ["one/a", "one/b", "two/a"]);
    let of_cas = [fixture.cas[0].crl("one"), fixture.root.crl("two")];
    assert_eq!(fixture.revoked_by(&of_cas), ["two/a", "two/b"]);
}

#[test]
fn a_stored_crl_without_issuers_applies_to_every_issuer() {
    let mut fixture = Fixture::new();
    fixture.mount.mount.rows.rows.insert("crls/old".into(), b"\x0a\x01a".to_vec().into());
    assert_eq!(fixture.revoked(), ["one/a", "two/a"]);
}

#[test]
fn other_blocks_are_named_and_a_damaged_crl_stores_nothing() {
    let mut fixture = Fixture::new();
    let good = fixture.cas[0].crl("a");
    let damaged = json!({"crl": file(&[good.clone(), good[..70].to_vec()])});
    assert!(block_on(fixture.mount.write("crls/c", &damaged)).is_err());
    assert!(fixture.revoked().is_empty());
    let body = json!({"crl": file(&[good]) + &fixture.root.certificate.to_pem()});
    let warnings = warnings(&mut fixture.mount, "crls/c", &body);
    assert_eq!(warnings, ["ignored PEM blocks of 'crl': 2 (CERTIFICATE)"]);
}

#[test]
fn a_download_must_renew_every_crl_of_the_stored_file() {
    let mut fixture = Fixture::new();
    let (root, one) = (|serial| fixture.root.crl(serial), |serial| fixture.cas[0].crl(serial));
    let downloads = [
        (vec![root("x"), one("b")], 0),
        (vec![root("x")], 1),
        (vec![one("a"), Party::ca("root", None).crl("x")], 1),
    ];
    fixture.mount.services.network = Arc::new(Serves(file(&[one("a"), root("x")]).into()));
    block_on(fixture.mount.write("crls/c", &json!({"url": "http://127.0.0.1/crl"}))).unwrap();
    assert_eq!(fixture.revoked(), ["one/a"]);
    for (crls, failures) in downloads {
        fixture.mount.services.network = Arc::new(Serves(file(&crls).into()));
        assert_eq!(block_on(fixture.mount.advance(Duration::from_secs(60))).len(), failures);
        assert_eq!(fixture.revoked(), ["one/b"]);
    }
}

#[test]
fn a_download_may_be_in_utf_16_or_end_in_a_line_break() {
    let mut fixture = Fixture::new();
    let [a, b] = ["a", "b"].map(|serial| fixture.cas[0].crl(serial));
    let text = format!("\u{feff}{}", file(std::slice::from_ref(&a)));
    let downloads: [(Vec<u8>, _); 4] = [
        (text.encode_utf16().flat_map(u16::to_le_bytes).collect(), Some("one/a")),
        ([&b[..], b"\r\n"].concat(), Some("one/b")),
        (text.encode_utf16().flat_map(u16::to_be_bytes).collect(), Some("one/a")),
        ([b, a].concat(), None),
    ];
    for (bytes, revoked) in downloads {
        fixture.mount.services.network = Arc::new(Serves(bytes));
        let written = block_on(fixture.mount.write("crls/c", &json!({"url": "http://127.0.0.1/"})));
        assert_eq!(written.ok().map(|_| fixture.revoked().concat()).as_deref(), revoked);
    }
}

#[test]
fn an_entry_counts_whatever_the_age_scope_or_extensions_of_its_crl() {
    let mut fixture = Fixture::new();
    let ca = &fixture.cas[0];
    let unknown = || critical("1.2.3.9", vec![5, 0]);
    let point = encode(0xa0, &encode(0xa0, &encode(0x86, b"http://ca.test/2.crl")));
    let partition = critical("2.5.29.28", encode(SEQUENCE, &point));
    for list in [
        crl(ca, 3600, vec![], vec![entry("a", vec![])]),
        crl(ca, 0, partition, vec![entry("a", vec![])]),
        crl(ca, 0, unknown(), vec![entry("a", unknown())]),
        ca.crl_on_base("a", Some(1)),
    ] {
        assert_eq!(fixture.revoked_by(&[list]), ["one/a"]);
    }
}

#[test]
fn an_indirect_crl_revokes_for_the_issuers_that_it_names() {
    let mut fixture = Fixture::new();
    let two = encode(SEQUENCE, &directory_name(&fixture.cas[1].certificate.subject));
    let entries =
        vec![entry("a", vec![]), entry("x", critical("2.5.29.29", two)), entry("b", vec![])];
    let is_indirect = critical("2.5.29.28", encode(SEQUENCE, &[0x84, 1, 0xff]));
    let list = crl(&fixture.cas[0], 0, is_indirect, entries);
    assert_eq!(fixture.revoked_by(&[list]), ["one/a", "two/b"]);
}

#[test]
fn a_newer_delta_crl_releases_a_hold_but_not_a_revocation() {
    let mut fixture = Fixture::new();
    let list = |age, [a, b]: [u8; 2]| {
        let reason = |code| critical("2.5.29.21", vec![0x0a, 1, code]);
        crl(&fixture.cas[0], age, vec![], vec![entry("a", reason(a)), entry("b", reason(b))])
    };
    let (base, older, newer) = (list(5, [6, 1]), list(9, [8, 8]), list(0, [8, 8]));
    assert_eq!(fixture.revoked_by(&[base.clone(), older]), ["one/a", "one/b"]);
    assert_eq!(fixture.revoked_by(&[newer, base]), ["one/b"]);
}

#[test]
fn the_first_download_replaces_an_imported_crl() {
    let mut fixture = Fixture::new();
    let url = "http://127.0.0.1/crl";
    let imported = crate::revocations::CrlRecord::without_issuer(&[Serial::new(b"b")], url, None);
    fixture.mount.mount.rows.rows.insert("crls/c".into(), imported.encode_to_vec().into());
    fixture.mount.jobs.insert("crls/c".into(), START_MS);
    assert_eq!(fixture.revoked(), ["one/b", "two/b"]);
    fixture.mount.services.network = Arc::new(Serves(fixture.cas[0].crl("a")));
    assert!(block_on(fixture.mount.advance(Duration::from_secs(1))).is_empty());
    assert_eq!(fixture.revoked(), ["one/a"]);
}
