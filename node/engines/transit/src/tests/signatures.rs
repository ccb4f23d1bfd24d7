//! ML-DSA, RSA padding, batches of signatures, and certificates.

use std::path::Path;
use std::process::Command;

use conclave_testkit::program;
use serde_json::{Value, json};

use super::*;
use crate::crypto::hash::Hash;
use crate::key::{Kind, material};

#[test]
fn ml_dsa_keys_sign_rotate_and_move() {
    let mut mount = mount();
    mount.refuses("keys/k", json!({"type": "ml-dsa"}), "invalid parameter set");
    let wrapping = mount.get("wrapping_key");
    mount.post("keys/self/import", merged(&wrapping, json!({"type": "rsa-4096"})));
    // The sizes are those of FIPS 204, table 2.
    for (set, public_bytes, signature_bytes) in
        [(44, 1312, 2420), (65, 1952, 3309), (87, 2592, 4627)]
    {
        let request = merged(&portable("ml-dsa"), json!({"parameter_set": set}));
        let key = mount.post(&format!("keys/{set}"), request.clone());
        assert_eq!([&key["type"], &key["parameter_set"]], ["ml-dsa", &set.to_string()]);
        let public = &key["keys"]["1"]["public_key"];
        assert_eq!(bytes(public).len(), public_bytes);
        let signed = mount.post(&format!("sign/{set}"), json!({"input": DATA}));
        assert_eq!(
            bytes(&signed["signature"].as_str().unwrap()[9..].into()).len(),
            signature_bytes
        );
        assert_eq!(bytes(&mount.get(&format!("export/signing-key/{set}"))["keys"]["1"]).len(), 32);

        let wrapped = mount.get(&format!("byok-export/self/{set}"))["keys"]["1"].clone();
        mount.post(
            &format!("keys/{set}-private/import"),
            merged(&request, json!({"ciphertext": wrapped})),
        );
        mount.post(
            &format!("keys/{set}-public/import"),
            merged(&request, json!({"public_key": public})),
        );
        mount.post(&format!("keys/{set}/rotate"), json!({}));
        let backup = mount.get(&format!("backup/{set}"));
        mount.post(&format!("restore/{set}-restored"), backup);
        for copy in ["", "-private", "-public", "-restored"] {
            for (input, valid) in [(DATA, true), (OTHER, false)] {
                let request = merged(&signed, json!({"input": input}));
                assert_eq!(mount.post(&format!("verify/{set}{copy}"), request)["valid"], valid);
            }
        }
    }
}

/// The example key of RFC 9881, appendix C.
#[test]
fn an_ml_dsa_seed_gives_the_standard_public_key() {
    let kind = Kind::parse(Some("ml-dsa"), "44").unwrap();
    let version = material::from_private(kind, &Vec::from_iter(0..32)).unwrap();
    let expected = "MIIFMjALBglghkgBZQMEAxEDggUhANeytHJUquDbReeTDUqY0sl9jxOX0Xidr6Fw";
    assert_eq!(text::encode(&version.public[..48]), expected);
}

#[test]
fn rsa_signatures_verify_only_with_their_own_options() {
    let mut mount = mount();
    mount.post("keys/k", json!({"type": "rsa-2048"}));
    let signed = mount.post("sign/k", json!({"input": DATA, "salt_length": 20}));
    let mut is_valid = |extra: Value| {
        mount.post("verify/k", merged(&merged(&signed, json!({"input": DATA})), extra))["valid"]
            == true
    };
    assert!(is_valid(json!({})) && is_valid(json!({"salt_length": 20})));
    for salt in [json!("hash"), json!(21), json!(65_556)] {
        assert!(!is_valid(json!({"salt_length": salt})));
    }
    for hash in HASHES {
        assert_eq!(is_valid(json!({"hash_algorithm": hash})), hash == "sha2-256");
        assert!(!is_valid(json!({"hash_algorithm": hash, "signature_algorithm": "pkcs1v15"})));
    }
    let good = bytes(&signed["signature"].as_str().unwrap()[9..].into());
    let flipped = (0..256).step_by(15).map(|at| {
        let mut signature = good.clone();
        signature[at] ^= 1;
        signature
    });
    for bad in flipped.chain([vec![0; 256], vec![0xff; 256], [&[0][..], &good].concat(), vec![]]) {
        assert!(!is_valid(json!({"signature": text::with_version(1, &bad, &text::STANDARD)})));
    }
    mount.refuses("sign/k", json!({"salt_length": 223}), "at most 222");
    mount.refuses("sign/k", json!({"input": DATA, "prehashed": true}), "must be a digest");
}

#[test]
fn ecdsa_refuses_a_prehashed_input_that_is_not_a_digest() {
    let mut mount = mount();
    mount.post("keys/k", json!({"type": "ecdsa-p256"}));
    let [short, long] = [Hash::Sha256, Hash::Sha512].map(|hash| hash.digest(b"data"));
    let request = |input: &[u8]| json!({"input": text::encode(input), "prehashed": true});
    let in_hex = hex::encode(&short).into_bytes();
    // The signature that Vault makes of the hex text.
    let of_half = mount.post("sign/k", request(&in_hex[..32]));
    for (path, input) in [("k", &in_hex), ("k/sha2-512", &in_hex), ("k/sha2-256", &long)] {
        mount.refuses(&format!("sign/{path}"), request(input), "must be a digest");
        let proof = merged(&of_half, request(input));
        mount.refuses(&format!("verify/{path}"), proof, "must be a digest");
    }
    mount.refuses("sign/k", request(b"data"), "must be a digest");
    let without_base64 = json!({"input": hex::encode(&short), "prehashed": true});
    mount.refuses("sign/k", without_base64, "must be a digest");
    for (path, digest) in [("k", &short), ("k", &long), ("k/sha2-512", &long)] {
        let signed = mount.post(&format!("sign/{path}"), request(digest));
        let proof = merged(&signed, request(digest));
        assert_eq!(mount.post(&format!("verify/{path}"), proof)["valid"], true);
    }
}

#[test]
fn a_long_batch_keeps_its_order_and_errors() {
    let mut mount = mount();
    mount.post("keys/k", json!({"type": "ecdsa-p256"}));
    let input = |index: u8| if index == 70 { "!".into() } else { text::encode(&[index]) };
    let items = Vec::from_iter(
        (0..150).map(|index| json!({"input": input(index), "reference": index.to_string()})),
    );
    for operation in ["sign/k", "hmac/k"] {
        let results = mount.post(operation, json!({"batch_input": items}))["batch_results"].clone();
        let mut proofs = Vec::new();
        for (index, (item, result)) in items.iter().zip(results.as_array().unwrap()).enumerate() {
            assert_eq!(result["reference"], item["reference"]);
            assert_eq!(result["error"].is_string(), index == 70);
            proofs.extend((index != 70).then(|| merged(item, result.clone())));
        }
        proofs[100]["input"] = DATA.into();
        let verified =
            mount.post("verify/k", json!({"batch_input": proofs}))["batch_results"].clone();
        let valid = verified.as_array().unwrap().iter().map(|result| result["valid"] == true);
        assert!(valid.eq((0..149).map(|index| index != 100)));
    }
}

#[test]
#[ignore = "needs openssl"]
fn openssl_certifies_a_key_from_its_request() {
    let (mut mount, directory) = (mount(), tempfile::tempdir().unwrap());
    let openssl = |arguments: &str| openssl(directory.path(), arguments);
    let ca = openssl("req -x509 -newkey ed25519 -nodes -keyout ca.key -subj /CN=ca");
    std::fs::write(directory.path().join("ca.crt"), &ca).unwrap();
    let template =
        openssl("req -new -key ca.key -subj /CN=signer -addext subjectAltName=DNS:a.test");
    for kind in ["ed25519", "ecdsa-p256", "ecdsa-p384", "ecdsa-p521", "rsa-2048"] {
        mount.post(&format!("keys/{kind}"), portable(kind));
        let path = format!("keys/{kind}/set-certificate");
        let mut chain = String::new();
        for body in [json!({}), json!({"csr": template})] {
            let csr = mount.post(&format!("keys/{kind}/csr"), body);
            std::fs::write(directory.path().join("csr"), csr["csr"].as_str().unwrap()).unwrap();
            // This fails unless the request's own signature is valid.
            chain = openssl("x509 -req -in csr -CA ca.crt -CAkey ca.key -set_serial 1") + &ca;
        }
        let request = openssl("req -in csr -noout -text");
        assert!(request.contains("signer") && request.contains("DNS:a.test"), "{request}");

        mount.post(&format!("keys/{kind}/rotate"), json!({}));
        mount.refuses(&path, json!({"certificate_chain": chain}), "does not match");
        mount.refuses(&path, json!({"certificate_chain": chain.repeat(200)}), "larger than");
        mount.refuses(&path, json!({"certificate_chain": "x"}), "valid PEM");
        let as_saved = format!("\u{feff}subject=signer\r\n{}", chain.replace('\n', "\r\n"));
        let body = json!({"certificate_chain": as_saved + &template, "version": 1});
        assert!(warnings(&mut mount, &path, &body).concat().ends_with("3 (CERTIFICATE REQUEST)"));
        let truncated = json!({"certificate_chain": chain[..chain.len() - 40], "version": 1});
        mount.refuses(&path, truncated, "valid PEM");
        let backup = mount.get(&format!("backup/{kind}"));
        mount.post("restore/copy", merged(&backup, json!({"force": true})));
        assert_eq!(mount.get("export/certificate-chain/copy/1")["keys"]["1"], chain.trim_end());
        assert_eq!(mount.get("keys/copy")["keys"]["1"]["certificate_chain"], chain.trim_end());
    }
}

fn openssl(directory: &Path, arguments: &str) -> String {
    let mut command = Command::new(program("openssl"));
    let output = command.args(arguments.split(' ')).current_dir(directory).output().unwrap();
    assert!(output.status.success(), "{arguments}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}
