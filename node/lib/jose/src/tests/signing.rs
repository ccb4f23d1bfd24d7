//! Keys and tokens that this crate generates.

use aws_lc_rs::signature::Ed25519KeyPair;
use prost::Message;
use serde_json::json;

use crate::{
    Algorithm, Error, Jwk, JwkSet, KeyType, PublicKey, SigningKey, base64url, compact, flattened,
};

#[test]
fn a_signature_is_valid_for_one_message_key_and_algorithm() {
    let mut others: Vec<(Algorithm, PublicKey)> = Vec::new();
    for algorithm in Algorithm::ALL {
        let generated = SigningKey::generate(algorithm).unwrap();
        let key = SigningKey::from_pkcs8(algorithm, &generated.to_pkcs8().unwrap()).unwrap();
        let public = generated.public_key();
        let signature = key.sign(b"e30.AAAA").unwrap();
        let verifies = |algorithm: Algorithm, key: &PublicKey, input: &str, signature: &[u8]| {
            let text = format!("{input}.{}", base64url::encode(signature));
            compact::Jws::parse(&text, 1024).unwrap().verify(algorithm, key).is_some()
        };
        assert!(verifies(algorithm, &public, "e30.AAAA", &signature), "{algorithm:?}");
        assert!(!verifies(algorithm, &public, "e30.AAAB", &signature), "{algorithm:?}");
        assert!(!verifies(algorithm, &public, "e30.AAAA", &signature[1..]), "{algorithm:?}");
        for (other, other_key) in &others {
            assert!(!verifies(*other, other_key, "e30.AAAA", &signature), "{algorithm:?}");
            assert!(!verifies(algorithm, other_key, "e30.AAAA", &signature), "{algorithm:?}");
            assert!(!verifies(*other, &public, "e30.AAAA", &signature), "{algorithm:?}");
        }
        others.push((algorithm, public));
    }
}

/// RFC 8037, appendices A.1 to A.5.
#[test]
fn ed25519_matches_the_examples_of_the_rfc() {
    let seed = hex::decode("9d61b19deffd5a60ba844af492ec2cc44449c5697b326919703bac031cae7f60");
    let pkcs8 = Ed25519KeyPair::from_seed_unchecked(&seed.unwrap()).unwrap().to_pkcs8v1().unwrap();
    let key = SigningKey::from_pkcs8(Algorithm::EdDsa, pkcs8.as_ref()).unwrap();
    let jwk = Jwk::new(KeyType::Ed25519, &key.public_key());
    assert_eq!(json!(jwk)["x"], "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo");
    assert_eq!(jwk.thumbprint(), "kPrK_qmxVWaYVA9wwBF6Iuo3vVzz7TxHCTwXBygrS4k");

    let (header, payload) = (br#"{"alg":"EdDSA"}"#, b"Example of Ed25519 signing");
    let parts = [
        "eyJhbGciOiJFZERTQSJ9",
        "RXhhbXBsZSBvZiBFZDI1NTE5IHNpZ25pbmc",
        "hgyY0il_MGCjP0JzlnLWG1PPOt7-09PGcvMg3AIbQR6dWbhijcNR4ki4iylGjg5BhVsPt9g7sVvpAr_MuM0KAg",
    ];
    assert_eq!(compact::sign(&key, header, payload).unwrap(), parts.join("."));
    let jws = json!({"protected": parts[0], "payload": parts[1], "signature": parts[2]});
    let jws: flattened::Jws = serde_json::from_value(jws).unwrap();
    assert_eq!(jws.verify(Algorithm::EdDsa, &key.public_key().value), Ok(payload.to_vec()));
    assert_eq!(jws.verify_mac("EdDSA", b"secret"), Err(Error::Algorithm));
    assert_eq!(jws.verify_mac("HS256", b"secret"), Err(Error::Signature));
}

#[test]
fn strict_parsing_rejects_padding_whitespace_and_oversized_tokens() {
    assert!(compact::Jws::parse("e30.e30.AA", 10).is_some());
    assert!(compact::Jws::parse("e30.e30.AA", 9).is_none());
    for text in ["e30=.e30.AA", "e30.e30=.AA", "e30.e30.AA==", "e30.e30.AA\n", "e30.e30", "..."] {
        assert!(compact::Jws::parse(text, 64).is_none(), "{text:?}");
    }
}

/// RFC 7518, section 6, requires these members, and coordinates of full length.
#[test]
fn published_keys_have_the_members_of_their_type() {
    for (algorithm, members, bytes) in [
        (Algorithm::Rs256, "alg e kid kty n use", 256),
        (Algorithm::Es256, "alg crv kid kty use x y", 32),
        (Algorithm::Es384, "alg crv kid kty use x y", 48),
        (Algorithm::Es512, "alg crv kid kty use x y", 66),
        (Algorithm::EdDsa, "alg crv kid kty use x", 32),
    ] {
        let public = SigningKey::generate(algorithm).unwrap().public_key();
        let mut set = JwkSet::default();
        set.push("k", algorithm, &public);
        let entry = json!(set)["keys"][0].clone();
        let jwk = entry.as_object().unwrap();
        assert_eq!(jwk.keys().cloned().collect::<Vec<_>>().join(" "), members);
        let number = jwk.get("n").or(jwk.get("x")).unwrap().as_str().unwrap();
        assert_eq!(number.len(), (bytes * 4usize).div_ceil(3), "{algorithm:?}");
        assert_eq!(serde_json::from_value::<Jwk>(entry).unwrap().public_key(), Ok(public));
    }
}

#[test]
fn algorithm_names_round_trip() {
    for algorithm in Algorithm::ALL {
        assert_eq!(Algorithm::named(algorithm.name()), Some(algorithm));
    }
    assert_eq!(Algorithm::named("none"), None);
    assert_eq!(Algorithm::named("HS256"), None);
}

/// The example of OpenID Connect Core, appendix A.3.
#[test]
fn the_access_token_hash_follows_the_specification() {
    let hash = Algorithm::Rs256.half_hash("jHkWEdUXMU1BwAsC4vtUsZwnNvTIxEl0z9K3vx5KF0Y");
    assert_eq!(hash, "77QmUPtjPfzWtF2AnpK9RQ");
}

#[test]
fn stored_layouts_do_not_change() {
    let public = PublicKey { value: vec![1, 2], exponent: vec![3] };
    assert_eq!(hex::encode(public.encode_to_vec()), "0a020102120103");
    let jwk = json!({"crv": "a", "e": "b", "kty": "c", "n": "d", "x": "e", "y": "f"});
    let jwk: Jwk = serde_json::from_value(jwk).unwrap();
    assert_eq!(hex::encode(jwk.encode_to_vec()), "0a01611201621a01632201642a0165320166");
}
