//! Logs in with each path of the validator's table, and with the certificates that a role pins.

use super::table::Case;
use super::*;

#[test]
fn a_login_needs_a_valid_path() {
    for case in table::cases(NOW) {
        let (mut mount, path) = (mount_for(&case), case.path);
        if let Some((der, key)) = &case.revoked {
            follow_crl(&mut mount, der, key, true).unwrap();
        }
        match (block_on(mount.respond(Operation::Write, "login", &Value::Null)), case.expected[0]) {
            (Ok(_), expected) => assert_eq!(expected, "valid", "{path}"),
            (Err(EngineError { message, .. }), expected) => {
                assert_ne!(expected, "valid", "{path}: {message}");
                assert!(
                    message.starts_with("failed to match all constraints"),
                    "{path}: {message}"
                );
                assert_eq!(message.ends_with("revoked"), expected == "revoked", "{path}");
            }
        }
    }
}

#[test]
fn a_forged_crl_is_refused_or_reported_as_unchecked() {
    let stranger = PrivateKey::generate(KeyType::P256).unwrap();
    for case in table::cases(NOW) {
        let Some((der, key)) = &case.revoked else { continue };
        let mut mount = mount_for(&case);
        let genuine = follow_crl(&mut mount, der, key, true).unwrap();
        let forged = follow_crl(&mut mount, der, &stranger, false);
        let mut trusted = case.trusted.iter().map(|der| Certificate::from_der(der).unwrap());
        if trusted.any(|ca| ca.public_key == *key.public_key()) {
            assert_eq!(genuine, "", "{}", case.path);
            assert!(forged.unwrap_err().message.ends_with("signature is invalid"), "{}", case.path);
        } else {
            assert!(genuine.contains("is not checked"), "{}", case.path);
            assert_eq!(forged.unwrap(), genuine);
        }
    }
}

#[test]
fn a_role_limits_what_its_cas_admit() {
    for line in [
        "no role | root > pinned v1 basic=none trusted > other unrelated trusted > leaf",
        "no role | root > pinned self v1 basic=none trusted > other unrelated trusted > leaf",
        "no role | pinned basic=none > root unrelated trusted > leaf",
        "revoked | root > leaf trusted revoked",
        "revoked | root > ca trusted unsent revoked > sub trusted > leaf",
    ] {
        let case = table::case(line, NOW);
        let mut mount = mount_for(&case);
        if let Some((der, key)) = &case.revoked {
            follow_crl(&mut mount, der, key, true).unwrap();
        }
        let refusal = block_on(mount.write("login", &Value::Null)).unwrap_err();
        assert!(refusal.message.contains(case.expected[0]), "{line}: {refusal}");
    }
}

#[test]
fn an_upgrade_does_not_enable_the_cas_beside_a_version_1_root() {
    use prost::Message as _;
    let case = table::case("valid | old v1 basic=none > root unrelated trusted unsent > leaf", NOW);
    let mut mount = mount_for(&case);
    let row = mount.mount.rows.rows.get_mut("certs/web").unwrap();
    let mut role = crate::roles::RoleRecord::decode(row.clone()).unwrap();
    role.allows_version_1_roots = false;
    *row = role.encode_to_vec().into();
    for (update, is_trusted) in
        [(json!({}), false), (json!({"certificate": role.certificate}), true)]
    {
        block_on(mount.write("certs/web", &update)).unwrap();
        let login = block_on(mount.respond(Operation::Write, "login", &Value::Null));
        assert_eq!(login.is_ok(), is_trusted);
    }
}

/// A mount with a role that holds the trusted certificates, and a client that sends the others.
fn mount_for(case: &Case) -> Harness<Router> {
    let mut mount = Harness::new(crate::auth());
    let bundle = String::from_iter(case.trusted.iter().map(|der| pem::encode("CERTIFICATE", der)));
    block_on(mount.write("certs/web", &json!({"certificate": bundle}))).expect(case.path);
    mount.client.certificates = case.sent.clone();
    mount
}

/// Serves a CRL in the name of a certificate's issuer, writes its URL, and returns the warnings.
fn follow_crl(
    mount: &mut Harness<Router>,
    der: &[u8],
    key: &PrivateKey,
    is_listed: bool,
) -> Result<String, EngineError> {
    let Certificate { serial, issuer, .. } = Certificate::from_der(der).unwrap();
    let entry = is_listed.then_some(CrlEntry { serial, revoked_at: NOW, extensions: Vec::new() });
    let (this_update, next_update, extensions) = (NOW, NOW + 60, Vec::new());
    let crl = CrlTemplate { number: 1, base_number: None, this_update, next_update, extensions };
    let signer = Signer { name: &issuer, key, algorithm: key.key_type().algorithm() };
    mount.services.network = Arc::new(Serves(crl.sign(entry, &signer).unwrap()));
    let body = json!({"url": "http://127.0.0.1/crl"});
    Ok(block_on(mount.respond(Operation::Write, "crls/c", &body))?.warnings.concat())
}
