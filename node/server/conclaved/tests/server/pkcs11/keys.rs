//! Generating, adopting and using keys of every type.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use conclave_testkit::run;
use serde_json::{Value, json};

use super::{P256, Site, path};

#[test]
#[ignore = "needs softhsm2-util"]
fn every_type_of_key_is_generated_and_signs() {
    let site = Site::start();
    for (name, mut fields) in [
        ("rsa", json!({"mechanism": "0x0001", "key_bits": 2048, "force_rw_session": true})),
        ("p256", json!({"mechanism": "0x1041", "max_parallel": 1})),
        ("p384", json!({"mechanism": "0x1041", "curve": "P384", "key_id": "text"})),
        ("p521", json!({"curve": "P-521", "key_id": "0x0521"})),
        ("ed25519", json!({"mechanism": "0x1057"})),
    ] {
        fields["allow_generate_key"] = json!(true);
        site.register(name, fields);
        add_transit_key(&site, name);
        let hashes =
            if name == "ed25519" { &[""][..] } else { &["/sha2-256", "/sha2-384", "/sha2-512"] };
        let paddings = if name == "rsa" { &["pkcs1v15", "pss"][..] } else { &[""] };
        for (hash, padding) in
            hashes.iter().flat_map(|hash| paddings.iter().map(move |it| (hash, it)))
        {
            let mut request = json!({"input": "AAEC", "signature_algorithm": padding});
            let signed = site.api.post(&format!("transit/sign/{name}{hash}"), request.clone());
            request["signature"] = signed["data"]["signature"].clone();
            let verified = site.api.post(&format!("transit/verify/{name}{hash}"), request);
            assert_eq!(verified["data"]["valid"], true, "{name}{hash} {padding}");
        }
    }
    for (label, fields, expected) in [
        ("p384", json!({"curve": "P256"}), "'curve' or 'key_bits' does not fit the token's key"),
        (
            "rsa",
            json!({"key_bits": 4096}),
            "'key_bits' does not fit the token's key, which has 2048",
        ),
        ("rsa", json!({"mechanism": "0x1087"}), "'mechanism' does not fit"),
        ("new", json!({"allow_generate_key": true}), "'mechanism' or 'curve' is required"),
    ] {
        let complaint =
            site.complaint(&format!("{label}-{}", expected.len()), site.fields(label, fields));
        assert!(complaint.contains(expected), "{complaint}");
    }
}

#[test]
#[ignore = "needs softhsm2-util"]
fn aes_and_rsa_keys_encrypt() {
    let site = Site::start();
    site.register("aes", json!({"mechanism": "0x1087", "allow_generate_key": true}));
    site.register(
        "rsa",
        json!({"mechanism": "0x0009", "key_bits": 2048, "allow_generate_key": true}),
    );
    for name in ["aes", "rsa"] {
        add_transit_key(&site, name);
    }
    let call = |path: &str, body| site.api.request("POST", &format!("transit/{path}"), body);
    let text = |bytes: usize| STANDARD.encode(vec![7; bytes]);
    let refused = |(status, body): (u16, Value), cause: &str| {
        assert!(status == 400 && body.to_string().contains(cause), "{status} {body}");
    };
    // SoftHSM could not decrypt it.
    refused(call("encrypt/rsa", json!({"plaintext": text(1)})), "rsa_oaep_hash");
    site.api.post(&path("rsa"), json!({"rsa_oaep_hash": "sha1"}));

    for (name, bytes, data) in [("aes", 0, ""), ("aes", 60 << 10, "AAEC"), ("rsa", 214, "")] {
        let request = json!({"plaintext": text(bytes), "associated_data": data});
        let encrypted = site.api.post(&format!("transit/encrypt/{name}"), request);
        let ciphertext = encrypted["data"]["ciphertext"].as_str().unwrap();
        let decrypt = |ciphertext: &str, data: &str| {
            call(
                &format!("decrypt/{name}"),
                json!({"ciphertext": ciphertext, "associated_data": data}),
            )
        };
        assert_eq!(decrypt(ciphertext, data).1["data"]["plaintext"], text(bytes), "{name} {bytes}");
        assert_eq!(decrypt(ciphertext, "AAED").0, 400);
        let whole = STANDARD.decode(ciphertext.trim_start_matches("vault:v1:")).unwrap();
        for position in [0, 1, whole.len() - 1] {
            let mut damaged = whole.clone();
            damaged[position] ^= 1;
            for bytes in [&damaged[..], &whole[..position]] {
                let (status, body) = decrypt(&format!("vault:v1:{}", STANDARD.encode(bytes)), data);
                assert_eq!(status, 400, "{name} {position} {body}");
            }
        }
    }
    refused(call("encrypt/aes", json!({"plaintext": text((60 << 10) + 1)})), "at most 61440");
}

#[test]
#[ignore = "needs softhsm2-util"]
fn imported_keys_are_adopted() {
    let site = Site::start();
    let slots = run(site.token.util().arg("--show-slots"));
    let slot = slots.lines().find_map(|line| line.strip_prefix("Slot ")).unwrap();
    let slot = format!("{:#x}", slot.parse::<u64>().unwrap());
    site.begin_fault("bare_points");
    for (name, id, algorithm, fields) in [
        ("rsa", "01", &["RSA"][..], json!({"library": "SoftHSM"})),
        (
            "ec",
            "02",
            P256,
            json!({"slot": slot, "token_label": "", "key_label": "", "key_id": "0x02"}),
        ),
        ("ed25519", "03", &["ED25519"], json!({})),
        ("bare", "04", P256, json!({"library": "faulty"})),
    ] {
        let public_key = site.import(name, id, algorithm);
        site.register(name, fields);
        let pinned = site.api.get(&path(name))["data"]["public_key"].clone();
        assert_eq!(pinned.as_str().map(str::trim), Some(&*public_key), "{name}");
    }
    assert!(site.take_calls().contains(&"bare point".into()));

    site.import("ec", "05", P256);
    let complaint = site.complaint("twin", site.fields("ec", json!({})));
    assert!(complaint.contains("several keys have this 'key_label'; set 'key_id'"), "{complaint}");
    site.register("twin", json!({"key_label": "ec", "key_id": "0x05"}));
}

#[test]
#[ignore = "needs softhsm2-util"]
fn unusable_settings_name_their_field() {
    let site = Site::start();
    for (fields, expected) in [
        (json!({"library": "/usr/lib/x.so"}), r#"this node has "softhsm", "faulty", "absent""#),
        (json!({"pin": ""}), "'pin' is required"),
        (json!({"token_label": ""}), "'slot' or 'token_label'"),
        (json!({"key_label": ""}), "'key_label' or 'key_id'"),
        (json!({"key_id": "0xz"}), "'key_id'"),
        (json!({"mechanism": "0x1085"}), "do not authenticate"),
        (json!({"mechanism": "0x0001", "curve": "P256"}), "'curve' does not fit"),
        (json!({"mechanism": "0x0001", "key_bits": 1024}), "'key_bits' must be"),
        (json!({"curve": "P224"}), "'curve' must be"),
        (json!({"max_parallel": 257}), "'max_parallel'"),
        (json!({"rsa_oaep_hash": "md5"}), "'rsa_oaep_hash'"),
        (json!({"token_label": "other"}), "no token matches"),
        (json!({"library": "absent"}), "/nowhere/absent.so"),
    ] {
        let complaint = site.complaint("key", site.fields("key", fields));
        assert!(complaint.contains(expected), "{expected}: {complaint}");
    }
    site.generate("key", "softhsm");
    for (namespace, library, expected) in [
        ("team", "faulty", Ok(())),
        ("team", "softhsm", Err(r#"this node has "faulty""#)),
        ("other", "faulty", Err("this node has none")),
    ] {
        site.api.request("POST", &format!("sys/namespaces/{namespace}"), json!({}));
        let (api, fields) = (site.api.with_namespace(namespace), json!({"library": library}));
        let (_, body) = api.request("POST", &path("key"), site.fields("key", fields));
        match expected {
            Ok(()) => drop(api.post(&format!("{}/test/sign", path("key")), json!({}))),
            Err(end) => assert!(body["errors"][0].as_str().unwrap().ends_with(end), "{body}"),
        }
    }
}

fn add_transit_key(site: &Site, name: &str) {
    let key = json!({"type": "managed_key", "managed_key_name": name});
    site.api.post(&format!("transit/keys/{name}"), key);
}
