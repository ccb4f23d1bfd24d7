//! What roles allow, and what they put into certificates.

use conclave_mount::Operation;
use conclave_x509::{oid, pem};
use serde_json::{Value, json};

use crate::support::{HOUR, Pki, certificate, csr, csr_der, merged, new_key};

/// Checks space-separated values of `field`, sent as a request field and inside a CSR.
fn verdicts(pki: &mut Pki, role: &Value, field: &str, allowed: &str, denied: &str) {
    pki.role("r", merged(json!({"require_cn": false, "ou": "unit"}), role.clone()));
    for name in allowed.split_whitespace() {
        let fields = json!({field: name});
        let signed = certificate(&pki.post("sign/r", json!({"csr": csr(&fields)})));
        let issued = certificate(&pki.post("issue/r", fields));
        assert_eq!(signed.subject, issued.subject);
        assert_eq!(signed.alt_names().ok(), issued.alt_names().ok());
    }
    for name in denied.split_whitespace() {
        pki.rejects("sign/r", json!({"csr": csr(&json!({field: name}))}), "not allowed");
        pki.rejects("issue/r", json!({field: name}), "not allowed");
    }
}

#[test]
fn domain_constraints_apply_alike_to_fields_and_csrs() {
    let mut pki = Pki::new();
    for (role, allowed, denied) in [
        (json!({}), "localhost", "d.test a.d.test a.localhost *.localhost"),
        (json!({"allow_localhost": false}), "", "localhost"),
        (
            json!({"allow_bare_domains": true}),
            "d.test D.Test me@d.test",
            "*.d.test *.D.TEST *d.test a.*.d.test d.test. *.d.test. a.d.test d.test@evil.test",
        ),
        (
            json!({"allow_subdomains": true}),
            "a.d.test a.b.d.test *.d.test w*.d.test me@a.d.test",
            "d.test evild.test a.d.test.evil a.*.d.test **.d.test a_b.d.test a..d.test me@*.d.test",
        ),
        (json!({"allow_subdomains": true, "enforce_hostnames": false}), "a_b.d.test", "a.*.d.test"),
        (json!({"allow_any_name": true, "allow_wildcard_certificates": false}), "x", "*.x *"),
        (json!({"allowed_domains": "w*.test", "allow_glob_domains": true}), "w1.a.test", "a.test"),
        (json!({"allowed_domains": "w*.test"}), "", "w1.test"),
    ] {
        let role = merged(json!({"allowed_domains": "d.test"}), role);
        verdicts(&mut pki, &role, "common_name", allowed, denied);
        verdicts(&mut pki, &role, "alt_names", allowed, denied);
    }
}

#[test]
fn other_constraints_apply_alike_to_fields_and_csrs() {
    let mut pki = Pki::new();
    let idn = json!({"allowed_domains": "bücher.test", "allow_bare_domains": true});
    let others = json!({"allowed_other_sans": "1.2.3.4;UTF8:a*"});
    let emails = json!({"allow_any_name": true, "cn_validations": "email"});
    for (role, field, allowed, denied) in [
        (idn, "common_name", "bücher.test xn--bcher-kva.test", "*.bücher.test ＊.bücher.test"),
        (emails, "common_name", "a@b.test", "b.test"),
        (json!({"cn_validations": "disabled"}), "common_name", "system:admin", "evil.test"),
        (json!({"allow_ip_sans": false}), "ip_sans", "", "192.0.2.1"),
        (
            json!({"allowed_ip_sans_cidr": "192.0.2.0/25"}),
            "ip_sans",
            "192.0.2.1",
            "192.0.2.200 ::1",
        ),
        (json!({}), "uri_sans", "", "spiffe://a/b"),
        (json!({"allowed_uri_sans": "spiffe://a/*"}), "uri_sans", "spiffe://a/b", "spiffe://b/a"),
        (others, "other_sans", "1.2.3.4;UTF8:ab", "1.2.3.4;UTF8:b 1.2.3.5;UTF8:ab"),
        (json!({"allowed_serial_numbers": "x*"}), "serial_number", "x1", "y1"),
    ] {
        verdicts(&mut pki, &role, field, allowed, denied);
    }
}

#[test]
fn an_identity_cannot_widen_a_templated_domain() {
    let mut pki = Pki::new();
    let role = json!({
        "allowed_domains": "{{identity.entity.name}}.test", "allowed_domains_template": true,
        "allow_bare_domains": true, "allow_glob_domains": true,
    });
    for (name, allowed) in [("web", "web.test"), ("*", ""), ("＊", ""), ("db.test,a", "")] {
        pki.0.identity.insert("identity.entity.name".into(), name.into());
        verdicts(&mut pki, &role, "common_name", allowed, "db.test");
    }
}

#[test]
fn bad_input_names_its_cause() {
    let mut pki = Pki::new();
    assert_eq!(pki.0.undocumented_fields(), [""; 0]);
    for (field, value, cause) in [
        ("common_name", "", "common_name"),
        ("common_name", "a\0.test", "control character"),
        ("alt_names", "a b", "without spaces"),
        ("ip_sans", "1.2.3", "ip_sans"),
        ("other_sans", "x", "other_sans"),
        ("user_ids", "me", "user_id"),
        ("format", "jks", "format"),
        ("ttl", "soon", "ttl"),
        ("ttl", "400d", "beyond the expiration"),
        ("not_after", "2001-01-01T00:00:00Z", "past"),
    ] {
        pki.rejects("issue/any", merged(json!({"common_name": "a"}), json!({field: value})), cause);
    }
    let fields = "key_type key_bits signature_bits not_after cn_validations policy_identifiers \
                  ext_key_usage_oids allowed_other_sans allowed_ip_sans_cidr serial_number_source";
    for field in fields.split(' ') {
        pki.rejects("roles/bad", json!({field: "7"}), field);
    }
    pki.role("large", json!({"key_bits": 384}));
    pki.rejects("sign/large", json!({"csr": csr(&json!({}))}), "384-bit");
    pki.role("rsa", json!({"key_type": "rsa"}));
    pki.rejects("sign/rsa", json!({"csr": csr(&json!({}))}), "type rsa");
}

#[test]
fn a_csr_with_any_damaged_byte_is_rejected() {
    let mut pki = Pki::new();
    let der = csr_der(&new_key(), &json!({"common_name": "a", "alt_names": "b"}));
    for index in 0..der.len() {
        let mut flipped = der.clone();
        flipped[index] ^= 0x41;
        for damaged in [&flipped, &der[..index]] {
            let csr = pem::encode("CERTIFICATE REQUEST", damaged);
            pki.rejects("sign/any", json!({"csr": csr}), "invalid csr");
        }
    }
}

#[test]
fn no_leaf_route_issues_a_ca() {
    let mut pki = Pki::new();
    let request =
        json!({"common_name": "a", "key_type": "ec", "add_basic_constraints": true, "ou": "x"});
    let csr = pki.post("intermediate/generate/internal", request)["csr"].take();
    for (path, units) in [("sign/any", 0), ("sign-verbatim", 1)] {
        let leaf = certificate(&pki.post(path, json!({"csr": csr})));
        assert!(!leaf.is_ca());
        assert_eq!(leaf.subject.values(oid::ORGANIZATIONAL_UNIT).len(), units);
    }
}

#[test]
fn lifetimes_obey_the_role_and_the_issuer() {
    let mut pki = Pki::new();
    let end = certificate(&pki.get("cert/ca")).not_after;
    pki.post("issuer/default", json!({"leaf_not_after_behavior": "truncate"}));
    assert_eq!(pki.issue("400d").not_after, end);
    pki.post("issuer/default", json!({"leaf_not_after_behavior": "permit"}));
    let forever = json!({"common_name": "a", "not_after": "9999-12-31T23:59:59Z"});
    assert_eq!(certificate(&pki.post("issue/any", forever.clone())).not_after, 253_402_300_799);

    let role = pki.call(Operation::Patch, "roles/any", json!({"max_ttl": "2h", "ttl": null}));
    assert_eq!((&role["ttl"], &role["allow_any_name"]), (&json!(0), &json!(true)));
    let leaf = pki.issue("9h");
    assert_eq!((leaf.not_before, leaf.not_after), (pki.now() - 30, pki.now() + 2 * HOUR));
    pki.rejects("issue/any", forever, "max_ttl");
}

#[test]
fn not_after_bound_limits_the_requested_expiry() {
    let mut pki = Pki::new();
    let times = [1, 2, 3, 4]
        .map(|hours| conclave_mount::format_time((pki.now() + hours * HOUR - 600) * 1000));
    let csr = csr(&json!({"common_name": "localhost"}));
    for (allowed, bound) in ["forbid", "ttl-limited", "", &times[2], "permit"].iter().enumerate() {
        pki.role("r", json!({"ttl": "1h", "max_ttl": "2h", "not_after_bound": bound}));
        for path in ["sign/r", "sign-verbatim/r"] {
            for (index, time) in times.iter().enumerate() {
                let body = json!({"csr": csr, "not_after": time});
                match index < allowed {
                    true => drop(pki.post(path, body)),
                    false => pki.rejects(path, body, "not_after_bound"),
                }
            }
        }
    }
    pki.rejects("roles/r", json!({"not_after_bound": "never"}), "not_after_bound");
}

#[test]
fn a_p224_role_issues_p256_keys_as_the_detailed_list_shows() {
    let mut pki = Pki::new();
    pki.warns("roles/r", json!({"key_type": "ec", "key_bits": 224}), "P-256");
    let leaf = certificate(&pki.post("issue/r", json!({"common_name": "localhost", "ttl": "1h"})));
    let list = pki.call(Operation::List, "certs/detailed/", Value::Null);
    assert_eq!(list["keys"], pki.call(Operation::List, "certs/", Value::Null)["keys"]);
    let details = &list["key_info"][leaf.serial.to_string()];
    assert_eq!([&details["key_bits"], &details["dns_names"]], [&json!(256), &json!(["localhost"])]);
}
