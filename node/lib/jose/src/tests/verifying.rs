//! Keys and tokens that another implementation made: `vectors.json` comes from PyJWT.

use base64::Engine;
use serde_json::{Value, json};

use crate::{Token, VerifyingKey, base64url};

fn vectors() -> Value {
    serde_json::from_str(include_str!("vectors.json")).unwrap()
}

#[test]
fn every_algorithm_verifies_with_its_own_key_only() {
    let vectors = vectors();
    let entries = vectors["keys"].as_array().unwrap();
    let mut verified = 0;
    for owner in entries {
        let pems = owner["pem"].as_array().unwrap().iter();
        let mut forms: Vec<_> =
            pems.map(|pem| VerifyingKey::from_pem(pem.as_str().unwrap()).unwrap()).collect();
        forms.push(VerifyingKey::from_jwks(&json!({"keys": [owner["jwk"]]})).unwrap());
        for (signer, keys) in
            entries.iter().flat_map(|signer| forms.iter().map(move |keys| (signer, keys)))
        {
            for (algorithm, token) in signer["tokens"].as_object().unwrap() {
                let claims = Token::parse(token.as_str().unwrap()).unwrap().verify(keys);
                assert_eq!(
                    claims,
                    (signer == owner).then(|| json!({"sub": "anna"})),
                    "{algorithm}"
                );
                verified += usize::from(claims.is_some());
            }
        }
    }
    assert_eq!(verified, 27);
}

#[test]
fn no_changed_or_truncated_token_verifies() {
    let vectors = vectors();
    let entry = &vectors["keys"][1];
    let keys = VerifyingKey::from_pem(entry["pem"][0].as_str().unwrap()).unwrap();
    let token = entry["tokens"]["ES256"].as_str().unwrap();
    let verifies = |text: &str| Token::parse(text).is_ok_and(|token| token.verify(&keys).is_some());
    assert!(verifies(token) && verifies(&format!("\u{feff}{token}\r\n")));
    for at in 0..token.len() {
        assert!(!verifies(&token[..at]), "{at}");
        for other in ["A", "B", ".", "é"] {
            let changed = format!("{}{other}{}", &token[..at], &token[at + 1..]);
            assert_eq!(verifies(&changed), changed == token, "{changed}");
        }
    }
}

#[test]
fn pem_may_have_a_byte_order_mark_indentation_and_comments() {
    let vectors = vectors();
    let pem = |index: usize| vectors["keys"][index]["pem"][0].as_str().unwrap();
    for (text, count) in [
        (format!("\u{feff}{}", pem(0).replace('\n', "\r\n")), Some(1)),
        (pem(0).replace('\n', "\n    "), Some(1)),
        (pem(0).trim().to_owned(), Some(1)),
        (format!("# current\n{}\n# next\n{}\n\n", pem(0), pem(1)), Some(2)),
        (pem(0).replace("PUBLIC", "PRIVATE"), None),
        (pem(0)[..200].to_owned(), None),
        (vectors["rsa_1024"].as_str().unwrap().to_owned(), None),
        ("text".to_owned(), None),
    ] {
        assert_eq!(VerifyingKey::from_pem(&text).map(|keys| keys.len()), count, "{text}");
    }
}

#[test]
fn a_jwk_may_have_padding_and_a_leading_zero() {
    let vectors = vectors();
    let mut jwk = vectors["keys"][0]["jwk"].clone();
    let modulus = [vec![0], base64url::decode(jwk["n"].as_str().unwrap()).unwrap()].concat();
    jwk["n"] = base64::engine::general_purpose::STANDARD.encode(modulus).into();
    let token = Token::parse(vectors["keys"][0]["tokens"]["RS256"].as_str().unwrap()).unwrap();
    assert!(
        token.verify(&VerifyingKey::from_jwks(&json!({"keys": [7, {}, jwk]})).unwrap()).is_some()
    );
    jwk["use"] = "enc".into();
    assert!(VerifyingKey::from_jwks(&json!({"keys": [jwk]})).unwrap().is_empty());
}
