//! The `ssh` secrets engine.

use aws_lc_rs::digest::{SHA256, digest};
use bytes::Bytes;
use conclave_ssh::import::{self, Issuer};
use serde_json::{Value, json};

use super::managed_keys::advice;
use crate::grants::Lease;
use crate::{Error, Fields, Kind, Mount, Result, Rule, View};

pub(super) const KIND: Kind = Kind::new(import).with_lease(lease);

fn import(mount: &Mount) -> Result {
    let source = &mount.source;
    // OpenBao keeps the single CA's records after it has copied them to an issuer.
    if source.get_raw("config/migrationLog")?.is_some() || source.contains("config/issuers") {
        SINGLE_CA.iter().for_each(|key| source.discard(key, "copies of migrated CA keys"));
        issuers(mount)?;
    } else if SINGLE_CA.iter().any(|key| source.contains(key)) {
        source.object("config/ca", || single_ca(mount))?;
    }

    source.one("config/ca_managed_key", |record| {
        source.report_as("config/ca");
        let name = record.text("key_name")?;
        Err(Error::manual(advice(mount, &format!("config/ca managed_key_name={name}"))))
    })?;

    let mut roles = Vec::new();
    source.each("roles/", |name, role| {
        if mount.write_row(&format!("roles/{name}"), &role_body(source, role)?)? {
            roles.push(name.to_owned());
        }
        Ok(())
    })?;
    source.one("config/zeroaddress", |config| {
        let mut listed: Vec<String> = config.get("roles")?;
        listed.retain(|name| roles.contains(name));
        if listed.is_empty() {
            return Err(Error::Discarded("empty lists of SSH roles"));
        }
        mount.write("config/zeroaddress", &json!({"roles": listed}))
    })?;

    source.discard("otp/", "hashes of SSH one-time passwords, which their leases replace");
    source.discard("salt", "salts");
    source.leave_out("keys/", DYNAMIC);
    Ok(())
}

fn single_ca(mount: &Mount) -> Result {
    let [private, old_private, public, old_public] = SINGLE_CA;
    let half = |key: &str, old_key: &str| -> Result<String> {
        let old = mount.source.get_raw(old_key)?.unwrap_or_default();
        match mount.source.get(key)? {
            Some(record) => record.text("key"),
            None if old.starts_with(b"{") => mount.source.parse(&old)?.text("certificate"),
            None => Ok(String::from_utf8_lossy(&old).into()),
        }
    };
    let (private, public) = (half(private, old_private), half(public, old_public));
    let issuer = Issuer::new("", "", &private?, &public?)?;
    mount.store(move |cx| issuer.store(cx, true))
}

fn issuers(mount: &Mount) -> Result {
    let (source, mut default) = (&mount.source, String::new());
    source.one("config/issuers", |config| config.text("default").map(|id| default = id))?;
    source.each("config/issuer/", |id, record| {
        source.report_as(&format!("issuer/{id}"));
        record.ignore(&["id", "version"]);
        let (private, public) = (record.text("private_key")?, record.text("public_key")?);
        let issuer = Issuer::new(id, &record.text("name")?, &private, &public)?;
        let is_default = id == default;
        mount.store(move |cx| issuer.store(cx, is_default))
    })
}

fn role_body(source: &View, role: &Fields) -> Result<Value> {
    let mut body = role.body(ROLE)?;
    if body["key_type"] == "dynamic" {
        return Err(Error::manual(DYNAMIC));
    }
    let lengths = role.either(&["allowed_user_key_types_lengths", "allowed_user_key_lengths"]);
    body["allowed_user_key_lengths"] = role.get(lengths)?;
    let version = role.get::<u32>("role_version")?;
    if body["key_type"] != "ca" {
        return Ok(body);
    }
    if version < 3 {
        body["not_before_duration"] = Value::Null;
    }
    // Only OpenBao has this field. Vault lets every identity value supply several names.
    if body[COMMAS].is_null() && TEMPLATE_FLAGS.iter().any(|flag| body[flag] == true) {
        body[COMMAS] = true.into();
    }
    // The first roles have no algorithm, and an RSA key then signs with SHA-1.
    let is_implied = version < 2 && !role.is_set("algorithm_signer") && has_rsa_ca(source);
    if is_implied || body["algorithm_signer"] == "ssh-rsa" {
        body["algorithm_signer"] = "default".into();
        source.note("it signs with SHA-256 instead of ssh-rsa; hosts need OpenSSH 7.2 or later");
    }
    let has_only_default = role.is_set("default_user") && !role.is_set("allowed_users");
    if has_only_default && body["allow_user_certificates"] == true {
        body["default_user"] = Value::Null;
        source.note(
            "imported without default_user, because Vault refuses that user if allowed_users is \
             empty and Conclave would not; set both fields to use the role",
        );
    }
    Ok(body)
}

fn has_rsa_ca(source: &View) -> bool {
    let public = source.peek("config/ca_public_key").ok().flatten();
    public.is_some_and(|record| record.text("key").is_ok_and(|key| key.starts_with("ssh-rsa ")))
}

/// Only its lease has a password in clear. Its own record exists until it is used.
fn lease(mount: &Mount, lease: &Lease<'_>) -> Result<Bytes> {
    let password = lease.internal.text("otp")?;
    if password.is_empty() {
        return Err(Error::manual("a key of the dynamic mode; remove it from its host"));
    }
    let salt = mount.source.get_raw("salt")?.unwrap_or_default();
    let hash = hex::encode(digest(&SHA256, &[&salt[..], password.as_bytes()].concat()));
    let private = import::lease_data(&password).into();
    let unused = mount.source.peek(&format!("otp/{hash}"))?;
    if let Some(record) = unused.filter(|_| lease.expires_ms > mount.namespace.now_ms()) {
        let (user, ip) = (record.text("username")?, record.text("ip")?);
        let role = record.text("role_name")?;
        mount.store(move |cx| import::password(cx, &password, &user, &ip, &role))?;
    }
    Ok(private)
}

/// The private and the public key, each with its path before Vault 0.8.
const SINGLE_CA: [&str; 4] =
    ["config/ca_private_key", "config/ca_bundle", "config/ca_public_key", "public_key"];

const DYNAMIC: &str =
    "not imported, because there is no dynamic mode; use certificates or one-time passwords";

const COMMAS: &str = "allow_commas_in_identity_templates";

const TEMPLATE_FLAGS: [&str; 4] = [
    "allowed_domains_template",
    "allowed_users_template",
    "default_extensions_template",
    "default_user_template",
];

const ROLE: &[Rule] = &[
    Rule::Same(&[COMMAS]),
    Rule::Flags(&TEMPLATE_FLAGS),
    Rule::Flags(&["allow_host_certificates", "allow_user_certificates", "allow_user_key_ids"]),
    Rule::Flags(&["allow_bare_domains", "allow_empty_principals", "allow_subdomains"]),
    Rule::Same(&["key_type", "algorithm_signer", "issuer_ref", "key_id_format"]),
    Rule::Same(&["allowed_domains", "allowed_users", "default_user"]),
    Rule::Same(&["allowed_critical_options", "default_critical_options"]),
    Rule::Same(&["allowed_extensions", "default_extensions"]),
    Rule::Same(&["cidr_list", "exclude_cidr_list", "port"]),
    Rule::NonZero(&["ttl", "max_ttl"]),
    Rule::Nanoseconds(&["not_before_duration"]),
];

#[cfg(test)]
mod tests {
    use conclave_x509::{KeyType, PrivateKey, pem};
    use serde_json::{Value, json};

    use crate::testing::Vault;

    fn private_key() -> String {
        pem::encode("PRIVATE KEY", &PrivateKey::generate(KeyType::P256).unwrap().pkcs8().unwrap())
    }

    #[test]
    fn an_old_ca_and_old_roles_sign_what_they_did() {
        let mut vault = Vault::default();
        let prefix = vault.mount("ssh/", "ssh");
        vault.put_raw(&format!("{prefix}config/ca_bundle"), private_key().as_bytes());
        let old = json!({
            "key_type": "ca", "allow_user_certificates": true, "allowed_users": "a", "ttl": "1h0m0s",
            "max_ttl": "", "algorithm_signer": "ssh-rsa", "allowed_user_key_lengths": {"ec": 384},
            "allowed_users_template": true,
        });
        vault.put(&format!("{prefix}roles/old"), old);
        let unusable =
            json!({"key_type": "ca", "allow_user_certificates": true, "default_user": "a"});
        vault.put(&format!("{prefix}roles/unusable"), unusable);
        vault.put(&format!("{prefix}roles/dynamic"), json!({"key_type": "dynamic", "key": "k"}));
        vault.put(&format!("{prefix}config/zeroaddress"), json!({"roles": ["dynamic"]}));
        let imported = vault.import();

        let role = imported.read("ssh/roles/old");
        assert_eq!([&role["ttl"], &role["not_before_duration"]], [3600, 30]);
        assert_eq!(role["allow_commas_in_identity_templates"], true);
        let issue = |role: &str, bits: u32| {
            let request = json!({"key_type": "ec", "key_bits": bits, "valid_principals": "a"});
            imported.write(&format!("ssh/issue/{role}"), request).is_ok()
        };
        assert!(issue("old", 384) && !issue("old", 256) && !issue("unusable", 384));
        let mut findings = imported.findings();
        findings.sort();
        assert_eq!(findings.len(), 3, "{findings:?}");
        for (finding, cause) in findings.iter().zip(["dynamic mode", "SHA-256", "default_user"]) {
            assert!(finding.contains(cause), "{finding}");
        }
    }

    #[test]
    fn an_old_role_that_signed_with_sha1_by_default_is_reported() {
        let mut vault = Vault::default();
        let prefix = vault.mount("ssh/", "ssh");
        vault.put(&format!("{prefix}config/ca_public_key"), json!({"key": "ssh-rsa AAAA"}));
        for version in [0, 3] {
            let role =
                json!({"key_type": "ca", "allow_host_certificates": true, "role_version": version});
            vault.put(&format!("{prefix}roles/v{version}"), role);
        }
        let mut findings = vault.import().findings();
        findings.retain(|finding| finding.contains("instead of ssh-rsa"));
        assert!(matches!(&findings[..], [only] if only.starts_with("ssh/roles/v0: ")));
    }

    #[test]
    fn a_ca_with_a_managed_key_is_reported_and_its_mount_may_still_use_the_key() {
        let mut vault = Vault::default();
        let tuning = json!({"config": {"allowed_managed_keys": ["hsm"]}});
        let prefix = vault.mount_with("ssh/", "ssh", tuning);
        let record = json!({"key_id": "id", "key_name": "hsm", "public_key": "ssh-rsa AAAA"});
        vault.put(&format!("{prefix}config/ca_managed_key"), record);
        let imported = vault.import();
        let findings = imported.findings();
        let [listed, finding] = &findings[..] else { panic!("{findings:?}") };
        assert!(listed.ends_with("not registered yet: hsm"), "{listed}");
        assert!(finding.starts_with("ssh/config/ca: "), "{finding}");
        assert!(finding.contains("`conclave write ssh/config/ca managed_key_name=hsm`"));
        assert_eq!(imported.read("sys/mounts/ssh/tune")["allowed_managed_keys"], json!(["hsm"]));
    }

    #[test]
    fn the_issuers_of_openbao_keep_their_ids_and_roles() {
        let mut vault = Vault::default();
        let prefix = vault.mount("ssh/", "ssh");
        vault.put(&format!("{prefix}config/migrationLog"), json!({"migrationVersion": 1}));
        vault.put(&format!("{prefix}config/ca_private_key"), json!({"key": private_key()}));
        vault.put(&format!("{prefix}config/issuers"), json!({"default": "id-b"}));
        for name in ["a", "b"] {
            let issuer = json!({"name": name, "private_key": private_key(), "version": 1});
            vault.put(&format!("{prefix}config/issuer/id-{name}"), issuer);
        }
        let role = json!({
            "key_type": "ca", "allow_user_certificates": true, "role_version": 4, "issuer_ref": "a",
        });
        vault.put(&format!("{prefix}roles/r"), role);
        let imported = vault.import();

        let key = |path: &str| -> Value { imported.read(path)["public_key"].take() };
        assert_eq!(key("ssh/config/ca"), key("ssh/issuer/id-b"));
        assert_ne!(key("ssh/config/ca"), key("ssh/issuer/a"));
        assert_eq!(imported.read("ssh/roles/r")["issuer_ref"], "a");
        assert_eq!(imported.findings(), [""; 0]);
    }
}
