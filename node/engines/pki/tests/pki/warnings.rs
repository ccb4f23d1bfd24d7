//! No field of a request and no part of a CSR is ignored silently.

use serde_json::json;

use crate::support::{Pki, csr, merged};

#[test]
fn a_field_without_effect_is_named_in_a_warning() {
    let mut pki = Pki::new();
    pki.root("other", json!({}));
    let (leaf, ca) = (json!({"common_name": "a"}), json!({"common_name": "a", "key_type": "ec"}));
    let (sign, none) = (json!({"csr": csr(&leaf)}), json!({}));
    let copy = merged(sign.clone(), json!({"use_csr_values": true}));
    for (path, base, fields) in [
        ("issue/any", &leaf, json!({"issuer_ref": "other"})),
        ("sign/any", &sign, json!({"alt_names": "b", "private_key_format": "pkcs8"})),
        ("sign-verbatim", &sign, json!({"serial_number": "7", "user_ids": "u", "use_pss": true})),
        ("sign-verbatim/any", &sign, json!({"issuer_ref": "other", "signature_bits": 512})),
        ("root/sign-intermediate", &copy, json!({"common_name": "b", "ou": "b", "ip_sans": "::1"})),
        ("root/generate/internal", &ca, json!({"key_ref": "k", "managed_key_id": "k"})),
        ("root/generate/internal", &ca, json!({"permitted_dns_domains": "*.a.test"})),
        ("root/generate/existing", &leaf, json!({"key_name": "k", "key_type": "rsa"})),
        ("intermediate/generate/internal", &ca, json!({"ttl": "1h", "not_before_duration": 5})),
        ("roles/a", &json!({"key_type": "any"}), json!({"key_bits": 4096, "use_pss": true})),
        ("roles/a", &none, json!({"key_usage": "KeyAgreement", "country": "Germany"})),
        ("config/auto-tidy", &none, json!({"min_startup_backoff_duration": 7})),
        ("tidy", &none, json!({"tidy_revocation_queue": true, "tidy_cert_metadata": true})),
    ] {
        let warnings = pki.warnings(path, merged(base.clone(), fields.clone()));
        for field in fields.as_object().unwrap().keys() {
            assert!(warnings.contains(field), "{path} does not warn of {field}: {warnings}");
        }
    }
    pki.rejects("issue/any", merged(leaf, json!({"cert_metadata": "YQ=="})), "cert_metadata");
}

#[test]
fn the_empty_fields_that_clients_send_cause_no_warning() {
    let mut pki = Pki::new();
    let empty = json!({
        "common_name": "a", "csr": csr(&json!({"common_name": "a"})), "ttl": "", "alt_names": "",
        "cert_metadata": "", "issuer_ref": "default", "private_key_format": "der", "use_pss": false,
        "managed_key_name": "", "key_type": "ec", "signature_bits": 0, "excluded_dns_domains": "",
    });
    for path in ["issue/any", "sign/any", "sign-verbatim", "root/sign-intermediate"] {
        assert_eq!(pki.warnings(path, empty.clone()), "", "{path}");
    }
    assert_eq!(pki.warnings("intermediate/generate/internal", empty), "");
}

#[test]
fn the_parts_of_a_csr_that_are_not_copied_are_named_in_a_warning() {
    let mut pki = Pki::new();
    let request = json!({
        "common_name": "a", "key_type": "ec", "organization": "Acme", "alt_names": "b.test",
        "key_usage": "ContentCommitment", "add_basic_constraints": true,
    });
    let body = json!({"csr": pki.post("intermediate/generate/internal", request)["csr"]});
    for (path, omitted) in [
        ("sign/any", &["O=Acme", "keyUsage", "basicConstraints"][..]),
        ("sign-verbatim", &["basicConstraints"]),
        ("root/sign-intermediate", &["O=Acme", "b.test", "keyUsage"]),
    ] {
        let warnings = pki.warnings(path, body.clone());
        for part in ["O=Acme", "b.test", "keyUsage", "basicConstraints"] {
            assert_eq!(warnings.contains(part), omitted.contains(&part), "{path}: {warnings}");
        }
    }
    let two = csr(&json!({"common_name": "a"})).repeat(2);
    pki.warns("sign/any", json!({"csr": two}), "ignored PEM blocks");
}
