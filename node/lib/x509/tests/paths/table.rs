//! Generates the certificates of `table.txt`. Certificate login's tests include this file too.

use std::collections::BTreeMap;
use std::time::Duration;

use aws_lc_rs::signature::{KeyPair, ML_DSA_44_SIGNING, PqdsaKeyPair};
use conclave_x509::{Algorithm, Hash, KeyType, Name, Oid, PrivateKey, PublicKey, oid};
use der::Encode;
use der::asn1::GeneralizedTime;

/// One line of the table. Certificates are in DER.
#[derive(Default)]
pub(crate) struct Case {
    pub(crate) path: &'static str,
    /// For a client and for a server: `valid`, or a part of the cause.
    pub(crate) expected: [&'static str; 2],
    pub(crate) trusted: Vec<Vec<u8>>,
    /// The leaf, then the intermediates.
    pub(crate) sent: Vec<Vec<u8>>,
    /// A revoked certificate, and its issuer's key.
    pub(crate) revoked: Option<(Vec<u8>, PrivateKey)>,
}

pub(crate) fn cases(now: u64) -> impl Iterator<Item = Case> {
    let lines = include_str!("table.txt").lines();
    lines.filter(|line| !line.is_empty() && !line.starts_with('#')).map(move |line| case(line, now))
}

pub(crate) fn case(line: &'static str, now: u64) -> Case {
    let (client, rest) = line.split_once(" | ").unwrap();
    let (path, server) = rest.split_once(" | ").unwrap_or((rest, client));
    let mut case = Case { path, expected: [client, server], ..Case::default() };
    let mut above: Option<Party> = None;
    for (index, text) in path.split(" > ").enumerate() {
        let is_leaf = index == path.matches(" > ").count();
        let mut party = Party::new(text, above.as_ref(), is_leaf);
        let issuer = above.filter(|_| !party.has("unrelated"));
        // A root and its child have the same issuer, so their serial numbers must differ.
        let serial = if issuer.is_none() { 100 } else { 1 };
        let mut versions = vec![party.certificate(issuer.as_ref(), serial, now)];
        party.words.remove("expired");
        for serial in 0..party.words.get("reissues").map_or(0, |count| count.parse().unwrap()) {
            versions.push(party.certificate(issuer.as_ref(), serial + 2, now));
        }
        if party.has("revoked") {
            case.revoked = Some((versions[0].clone(), issuer.unwrap().key));
        }
        if index == 0 || party.has("trusted") {
            case.trusted.push(versions[0].clone());
        }
        if is_leaf || (index > 0 && !party.has("unsent")) {
            case.sent.splice(..0, versions);
        }
        above = Some(party);
    }
    case
}

/// The subject of a certificate.
struct Party {
    words: BTreeMap<&'static str, &'static str>,
    name: Name,
    is_leaf: bool,
    key: PrivateKey,
    /// Replaces `key`.
    ml_dsa: Option<PqdsaKeyPair>,
}

impl Party {
    /// The first word is the common name. The others are flags, or have the form `name=value`.
    fn new(text: &'static str, above: Option<&Self>, is_leaf: bool) -> Self {
        let (common_name, words) = text.split_once(' ').unwrap_or((text, ""));
        let words = words.split_whitespace().map(|word| word.split_once('=').unwrap_or((word, "")));
        let words = BTreeMap::from_iter(words);
        let name = match words.get("name") {
            Some(text) => name(text),
            None if words.contains_key("self") => above.unwrap().name.clone(),
            None => name(&format!("CN:{common_name}")),
        };
        let kind = words.get("key").copied().unwrap_or_default();
        let key_type = if kind.starts_with("rsa") { KeyType::Rsa(2048) } else { KeyType::P256 };
        let ml_dsa =
            (kind == "ml-dsa").then(|| PqdsaKeyPair::generate(&ML_DSA_44_SIGNING).unwrap());
        Self { words, name, is_leaf, key: PrivateKey::generate(key_type).unwrap(), ml_dsa }
    }

    fn has(&self, word: &str) -> bool {
        self.words.contains_key(word)
    }

    fn certificate(&self, issuer: Option<&Self>, serial: u8, now: u64) -> Vec<u8> {
        let issuer = issuer.unwrap_or(self);
        let issuer_name = self.words.get("issuer").map_or(issuer.name.clone(), |text| name(text));
        let scheme = self.words.get("signature").copied().unwrap_or("ecdsa");
        let start = match self.words.get("start") {
            Some(text) => encode(0x17, text.as_bytes()),
            None => time(now + u64::from(self.has("future")) - u64::from(self.has("expired"))),
        };
        let extensions = extensions(&self.words, self.is_leaf);
        let content = sequence(&[
            if self.has("v1") { Vec::new() } else { encode(0xa0, &[2, 1, 2]) },
            vec![2, 1, serial],
            algorithm(self.words.get("inner").unwrap_or(&scheme)),
            encode(SEQUENCE, issuer_name.as_bytes()),
            sequence(&[start, time(now - u64::from(self.has("expired")))]),
            encode(SEQUENCE, self.name.as_bytes()),
            self.public_key(),
            if extensions.is_empty() { Vec::new() } else { encode(0xa3, &sequence(&extensions)) },
        ]);
        let signature = if self.has("forged") { self } else { issuer }.sign(scheme, &content);
        sequence(&[content, algorithm(scheme), bits(&signature)])
    }

    fn public_key(&self) -> Vec<u8> {
        if let Some(key) = &self.ml_dsa {
            return sequence(&[algorithm("ml-dsa"), bits(key.public_key().as_ref())]);
        }
        let (own, short) = (self.key.public_key(), PublicKey::rsa(&[0xff; 128], &[3]).unwrap());
        let (id, key) = match self.words.get("key").copied() {
            Some("rsa") => ([object(oid::RSA), NULL.into()], own),
            Some("rsa-no-null") => ([object(oid::RSA), Vec::new()], own),
            Some("short") => ([object(oid::RSA), NULL.into()], &short),
            _ => ([object(oid::EC), object(oid::P256)], own),
        };
        sequence(&[sequence(&id), bits(key.as_bytes())])
    }

    fn sign(&self, scheme: &str, content: &[u8]) -> Vec<u8> {
        if let Some(key) = &self.ml_dsa {
            let mut signature = vec![0; ML_DSA_44_SIGNING.signature_len()];
            key.sign(content, &mut signature).unwrap();
            return signature;
        }
        let pss = scheme.starts_with("pss").then_some(Algorithm::RsaPss(Hash::Sha256));
        self.key.sign(pss.unwrap_or(self.key.key_type().algorithm()), content).unwrap()
    }
}

/// The identifier of a signature algorithm.
fn algorithm(scheme: &str) -> Vec<u8> {
    let id =
        |arcs, parameters: &[u8]| sequence(&[object(Oid::new_unwrap(arcs)), parameters.into()]);
    let pss = |mask_hash, null: &[u8]| {
        let mask = sequence(&[object(oid::MGF1), id(mask_hash, null)]);
        let fields =
            [encode(0xa0, &id(SHA256, null)), encode(0xa1, &mask), encode(0xa2, &[2, 1, 32])];
        sequence(&[object(oid::RSA_PSS), sequence(&fields)])
    };
    match scheme {
        "ecdsa" => id("1.2.840.10045.4.3.2", &[]),
        "ecdsa-null" => id("1.2.840.10045.4.3.2", NULL),
        "sha1" => id("1.2.840.10045.4.1", &[]),
        "rsa" => id("1.2.840.113549.1.1.11", NULL),
        "rsa-no-null" => id("1.2.840.113549.1.1.11", &[]),
        "pss" => pss(SHA256, NULL),
        "pss-no-null" => pss(SHA256, &[]),
        "pss-other-mask" => pss("1.3.14.3.2.26", NULL),
        "ml-dsa" => id("2.16.840.1.101.3.4.3.17", &[]),
        _ => panic!("unknown algorithm {scheme}"),
    }
}

fn extensions(words: &BTreeMap<&str, &str>, is_leaf: bool) -> Vec<Vec<u8>> {
    let list = |word: &str, tag: u8, item: fn(&str) -> Vec<u8>| {
        Some(encode(tag, &words.get(word)?.split(',').flat_map(item).collect::<Vec<_>>()))
    };
    let pair = |halves: [Option<Vec<u8>>; 2]| {
        let content = Vec::from_iter(halves.into_iter().flatten().flatten());
        (!content.is_empty()).then(|| encode(SEQUENCE, &content))
    };
    let number = |word: &str, tag: u8| words.get(word).map(|text| integer(tag, text));
    let subtree: fn(&str) -> Vec<u8> = |text| encode(SEQUENCE, &general_name(text));
    let mapping: fn(&str) -> Vec<u8> =
        |text| encode(SEQUENCE, &text.split(':').flat_map(identifier).collect::<Vec<_>>());
    let is_ca = || Some(vec![1, 1, 0xff]);
    let basic = match words.get("basic").copied() {
        None if is_leaf => None,
        Some("none") => None,
        Some("leaf") => Some(encode(SEQUENCE, &[])),
        None | Some("noncritical") => pair([is_ca(), None]),
        Some(_) => pair([is_ca(), number("basic", 2)]),
    };
    let usage = words.get("usage").map(|usage| match *usage {
        "sign" => vec![3, 2, 2, 4],
        _ => vec![3, 2, 1, 2],
    });
    let all = [
        ("2.5.29.19", words.get("basic") != Some(&"noncritical"), basic),
        ("2.5.29.15", true, usage),
        ("2.5.29.37", true, list("purposes", SEQUENCE, identifier)),
        ("2.5.29.17", false, list("san", SEQUENCE, general_name)),
        ("2.5.29.30", true, pair([list("permit", 0xa0, subtree), list("exclude", 0xa1, subtree)])),
        ("2.5.29.32", true, list("policies", SEQUENCE, |id| encode(SEQUENCE, &identifier(id)))),
        (
            "1.3.6.1.4.1.311.21.10",
            true,
            list("applications", SEQUENCE, |id| encode(SEQUENCE, &identifier(id))),
        ),
        ("2.5.29.33", true, list("map", SEQUENCE, mapping)),
        ("2.5.29.36", true, pair([number("explicit", 0x80), number("mapping", 0x81)])),
        ("2.5.29.54", true, number("any", 2)),
        (
            "1.2.3.9",
            words.get("unknown") == Some(&"critical"),
            words.get("unknown").map(|_| vec![5, 0]),
        ),
        (
            words.get("malformed").copied().unwrap_or_default(),
            false,
            words.get("malformed").map(|_| vec![5, 0]),
        ),
    ];
    let raw = words.get("critical").and_then(|text| text.split_once(':'));
    let raw = raw.map(|(id, value)| (id, true, Some(hex::decode(value).unwrap())));
    let present = all.into_iter().chain(raw).filter_map(|(id, is_critical, value)| {
        let flag = if is_critical { vec![1, 1, 0xff] } else { Vec::new() };
        value.map(|value| sequence(&[object(Oid::new_unwrap(id)), flag, encode(4, &value)]))
    });
    present.collect()
}

/// A purpose or policy.
fn identifier(word: &str) -> Vec<u8> {
    let content = match word {
        "client" => oid::CLIENT_AUTH.as_bytes().to_vec(),
        "server" => oid::SERVER_AUTH.as_bytes().to_vec(),
        "code" => oid::CODE_SIGNING.as_bytes().to_vec(),
        "all" => vec![0x55, 0x1d, 0x25, 0],
        "any" => vec![0x55, 0x1d, 0x20, 0],
        "long" => vec![0x2b; 48],
        number => vec![0x2a, number.parse().unwrap()],
    };
    encode(6, &content)
}

fn integer(tag: u8, text: &str) -> Vec<u8> {
    let der = text.parse::<u32>().unwrap().to_der().unwrap();
    encode(tag, &der[2..])
}

/// `O:a/CN:b`. An underscore is a space, and a final `~` makes a value a `UTF8String`.
fn name(text: &str) -> Name {
    let attributes = Vec::from_iter(text.split_terminator('/').map(|attribute| {
        let (id, value) = attribute.split_once(':').unwrap();
        let id = match id {
            "CN" => oid::COMMON_NAME,
            "O" => oid::ORGANIZATION,
            "OU" => oid::ORGANIZATIONAL_UNIT,
            _ => Oid::new_unwrap("1.2.840.113549.1.9.1"),
        };
        (id, [value.replace('_', " ").replace('~', "\u{a0}")])
    }));
    Name::new(attributes.iter().map(|(id, value)| (*id, &value[..]))).unwrap()
}

fn general_name(text: &str) -> Vec<u8> {
    let (form, value) = text.split_once(':').unwrap();
    let other = |id| {
        let value = encode(0xa0, &encode(0x0c, value.as_bytes()));
        encode(0xa0, &[encode(6, Oid::new_unwrap(id).as_bytes()), value].concat())
    };
    match form {
        "email" => encode(0x81, value.as_bytes()),
        "dns" => encode(0x82, value.as_bytes()),
        "dn" => directory_name(&name(value)),
        "uri" => encode(0x86, value.as_bytes()),
        "ip" => encode(0x87, &hex::decode(value).unwrap()),
        "upn" => other("1.3.6.1.4.1.311.20.2.3"),
        "mailbox" => other("1.3.6.1.5.5.7.8.9"),
        _ => other("1.2.3.8"),
    }
}

fn time(seconds: u64) -> Vec<u8> {
    GeneralizedTime::from_unix_duration(Duration::from_secs(seconds)).unwrap().to_der().unwrap()
}

fn object(id: Oid) -> Vec<u8> {
    encode(6, id.as_bytes())
}

fn bits(bytes: &[u8]) -> Vec<u8> {
    encode(3, &[&[0], bytes].concat())
}

fn sequence(elements: &[Vec<u8>]) -> Vec<u8> {
    encode(SEQUENCE, &elements.concat())
}

pub(crate) fn directory_name(name: &Name) -> Vec<u8> {
    encode(0xa4, &encode(SEQUENCE, name.as_bytes()))
}

/// One DER value.
pub(crate) fn encode(tag: u8, content: &[u8]) -> Vec<u8> {
    let length = der::Length::try_from(content.len()).unwrap().to_der().unwrap();
    [&[tag], &length[..], content].concat()
}

pub(crate) const SEQUENCE: u8 = 0x30;
const NULL: &[u8] = &[5, 0];
const SHA256: &str = "2.16.840.1.101.3.4.2.1";
