//! Generates and validates the certification paths in `paths.txt`.

use super::*;
use crate::budget::Budget;
use crate::chain::Paths;

#[test]
fn paths_are_validated_as_rfc_5280_specifies() {
    let lines = include_str!("paths.txt").lines();
    for line in lines.filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let (expected, path) = line.split_once(" | ").unwrap();
        let (mut parties, mut sent) = (Vec::<Party>::new(), Vec::new());
        for (index, words) in path.split(" > ").enumerate() {
            let is_leaf = index == path.matches(" > ").count();
            parties.push(generate(words, parties.last(), is_leaf));
            sent.extend((index > 0 && !words.contains("unsent")).then_some(index));
        }
        let chain = Vec::from_iter(sent.iter().rev().map(|index| &parties[*index]));
        let certificates = Vec::from_iter(chain.iter().map(|party| party.certificate.clone()));
        let (paths, trusted) =
            (Paths::new(&certificates[0], &certificates[1..]), [parties[0].certificate.clone()]);
        let cause = paths.verify(&trusted, NOW, &mut Budget::default()).err();
        match &cause {
            Some(cause) => {
                assert!(expected != "valid" && cause.contains(expected), "{line}: {cause}")
            }
            None => assert_eq!(expected, "valid", "{line}"),
        }
        let refusal = login(&mut trusting(&[&parties[0]], json!({})), &chain).err();
        assert_eq!(refusal.is_some(), cause.is_some(), "{line}");
        assert!(refusal.is_none_or(|text| text.starts_with("failed to match all constraints for")));
    }
}

#[test]
fn a_valid_path_is_found_beside_an_expired_one() {
    let root = Party::ca("root", None);
    let expired = generate("ca expired", Some(&root), false);
    let renewed = template("ca", &expired.key, expired.certificate.extensions.clone());
    let renewed = renewed.sign(&root.signer()).unwrap();
    let sent = [expired.certificate.clone(), renewed];
    let (leaf, trusted) = (expired.issue("a").certificate, [root.certificate]);
    let chain = Paths::new(&leaf, &sent).verify(&trusted, NOW, &mut Budget::default());
    assert_eq!(chain.unwrap(), [&leaf, &sent[1], &trusted[0]]);
}

#[test]
fn certificates_that_all_sign_each_other_are_refused() {
    let (root, key) = (Party::ca("root", None), Party::ca("root", None));
    let leaf = key.issue("a").certificate;
    let sent = Vec::from_iter((1..=8).map(|serial| {
        let template = template("root", &key.key, key.certificate.extensions.clone());
        Template { serial: Serial::new(&[serial]), ..template }.sign(&key.signer()).unwrap()
    }));
    let trusted = [root.certificate];
    assert!(Paths::new(&leaf, &sent).verify(&trusted, NOW, &mut Budget::default()).is_err());
}

/// The first word is the common name. The others are flags, or have the form `name=value`.
fn generate(words: &str, issuer: Option<&Party>, is_leaf: bool) -> Party {
    let (common_name, words) = words.split_once(' ').unwrap_or((words, ""));
    let words = words.split_whitespace().map(|word| word.split_once('=').unwrap_or((word, "")));
    let words = BTreeMap::from_iter(words);
    let key = PrivateKey::generate(KeyType::P256).unwrap();
    let mut template = template(common_name, &key, extensions(&words, is_leaf));
    if words.contains_key("self") {
        template.subject = issuer.unwrap().certificate.subject.clone();
    } else if let Some(text) = words.get("name") {
        template.subject = name(text);
    }
    if words.contains_key("expired") {
        (template.not_before, template.not_after) = (NOW - 9, NOW - 1);
    }
    template.not_before += u64::from(words.contains_key("future"));
    let issuer_name = match (words.get("issuer"), issuer) {
        (Some(text), _) => name(text),
        (None, Some(issuer)) => issuer.certificate.subject.clone(),
        (None, None) => template.subject.clone(),
    };
    let signing_key = issuer.filter(|_| !words.contains_key("forged")).map_or(&key, |ca| &ca.key);
    let signer =
        Signer { name: &issuer_name, key: signing_key, algorithm: key.key_type().algorithm() };
    let certificate = template.sign(&signer).unwrap();
    Party { key, certificate }
}

fn extensions(words: &BTreeMap<&str, &str>, is_leaf: bool) -> Vec<Extension> {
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
    let present = all.into_iter().filter_map(|(id, is_critical, value)| {
        value.map(|value| extension::raw(Oid::new_unwrap(id), is_critical, value).unwrap())
    });
    present.collect()
}

/// A purpose or policy.
fn identifier(word: &str) -> Vec<u8> {
    let content = match word {
        "client" => oid::CLIENT_AUTH.as_bytes().to_vec(),
        "server" => oid::SERVER_AUTH.as_bytes().to_vec(),
        "all" => vec![0x55, 0x1d, 0x25, 0],
        "any" => vec![0x55, 0x1d, 0x20, 0],
        "long" => vec![0x2b; 48],
        number => vec![0x2a, number.parse().unwrap()],
    };
    encode(6, &content)
}

fn integer(tag: u8, text: &str) -> Vec<u8> {
    let der = der::Encode::to_der(&text.parse::<u32>().unwrap()).unwrap();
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
