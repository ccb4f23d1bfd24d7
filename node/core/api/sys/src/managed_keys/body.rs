//! The fields of a registration: how a request sets them, and how a read shows them.

use std::collections::BTreeSet;

use conclave_kernel::Error;
use conclave_kernel::mounts::{MountRecord, MountTable};
use conclave_mount::Hint;
use conclave_mount::fields::{Boolean, StringList, parse_bool};
use conclave_mount::internal::managed_keys::Fault;
use conclave_x509::{KeyType, pem};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::record::KeyRecord;

/// The types of devices.
pub(super) const KINDS: &[&str] = &[AWS, AZURE, GCP, PKCS11, TRANSIT];

/// The names of the fields of the form [`Form::Secret`].
pub(super) const SECRET_FIELDS: &[&str] = &[
    "access_key",
    "client_secret",
    "credentials",
    "pin",
    "secret_key",
    "session_token",
    "tls_client_key",
    "token",
];

/// A field that is passed to the client of the device.
struct Field {
    name: &'static str,
    form: Form,
    kinds: &'static [&'static str],
}

#[derive(Clone, Copy, PartialEq)]
enum Form {
    Text,
    /// Decimal, or hexadecimal after `0x`. It is stored as written, because Terraform compares that.
    Number,
    /// Stored as `true` or `false`.
    Flag,
    /// Text that is never returned.
    Secret,
}

macro_rules! body {
    ($($(#[$meta:meta])* $name:ident: $form:ident in $kinds:expr,)*) => {
        /// An update changes only the fields that it has, and an empty value removes one.
        #[derive(Deserialize, JsonSchema)]
        #[schemars(transform = Hint::Parameter("type", KINDS))]
        pub(super) struct Body {
            /// Generate the key if the device does not have it.
            #[schemars(transform = Hint::Essential(1))]
            allow_generate_key: Option<Boolean>,
            /// Let every mount of the namespace use the key, whatever its `allowed_managed_keys`.
            any_mount: Option<Boolean>,
            /// The paths or accessors of the only mounts that may use the key. It overrides `any_mount`
            /// and the mounts' `allowed_managed_keys`.
            allowed_mounts: Option<StringList>,
            /// Any of `sign`, `verify`, `encrypt` and `decrypt`. Defaults to all that the key can do.
            usages: Option<StringList>,
            /// Causes a warning: no key on a device is ever replaced.
            allow_replace_key: Option<Boolean>,
            /// Causes a warning: no key is ever imported into a device.
            allow_store_key: Option<Boolean>,
            $($(#[$meta])* $name: Option<String>,)*
        }

        const FIELDS: &[Field] =
            &[$(Field { name: stringify!($name), form: Form::$form, kinds: &$kinds },)*];

        impl Body {
            /// In the order of [`FIELDS`].
            fn take_fields(&mut self) -> Vec<Option<String>> {
                vec![$(self.$name.take(),)*]
            }
        }
    };
}

body! {
    /// PKCS#11: the name of a `kms_library` block in the nodes' configuration.
    library: Text in [PKCS11],
    /// PKCS#11: the slot's number. Set it or `token_label`.
    slot: Number in [PKCS11],
    /// PKCS#11: the token's label.
    token_label: Text in [PKCS11],
    /// PKCS#11: the user PIN.
    #[schemars(transform = Hint::Secret)]
    pin: Secret in [PKCS11],
    /// PKCS#11: the key's `CKA_LABEL`. Set it or `key_id`.
    key_label: Text in [PKCS11],
    /// PKCS#11: the key's `CKA_ID`, as text, or in hexadecimal after `0x`.
    key_id: Text in [PKCS11],
    /// PKCS#11: the mechanism's number, such as `0x1041` for ECDSA or `0x0001` for RSA.
    mechanism: Number in [PKCS11],
    /// PKCS#11: open only read-write sessions.
    force_rw_session: Flag in [PKCS11],
    /// PKCS#11: the most sessions that one node uses at once.
    max_parallel: Number in [PKCS11],
    /// PKCS#11: the hash function of RSA encryption.
    rsa_oaep_hash: Text in [PKCS11],
    /// AWS, Azure and transit: the type of the key.
    key_type: Text in [AWS, AZURE, TRANSIT],
    /// PKCS#11, AWS and Azure: the size of an RSA or AES key.
    key_bits: Number in [PKCS11, AWS, AZURE],
    /// PKCS#11, AWS and Azure: `P256`, `P384` or `P521`.
    curve: Text in [PKCS11, AWS, AZURE],
    /// AWS, Azure and Google Cloud: another address of the service.
    endpoint: Text in [AWS, AZURE, GCP],
    /// AWS and Google Cloud: the key's region.
    region: Text in [AWS, GCP],
    /// AWS: the key's alias, ID or ARN.
    kms_key: Text in [AWS],
    /// AWS: the access key ID.
    #[schemars(transform = Hint::Secret)]
    access_key: Secret in [AWS],
    /// AWS: the secret access key.
    #[schemars(transform = Hint::Secret)]
    secret_key: Secret in [AWS],
    /// AWS: the token of temporary credentials.
    #[schemars(transform = Hint::Secret)]
    session_token: Secret in [AWS],
    /// AWS: a role to assume.
    role_arn: Text in [AWS],
    /// Azure: the key vault or managed HSM.
    vault_name: Text in [AZURE],
    /// Azure and transit: the key's name there.
    key_name: Text in [AZURE, TRANSIT],
    /// Azure and transit: the version to pin. Defaults to the newest.
    key_version: Text in [AZURE, TRANSIT],
    /// Azure: the tenant of the application.
    tenant_id: Text in [AZURE],
    /// Azure: the application's ID.
    client_id: Text in [AZURE],
    /// Azure: the application's secret.
    #[schemars(transform = Hint::Secret)]
    client_secret: Secret in [AZURE],
    /// Azure: the cloud, such as `AZUREPUBLICCLOUD`.
    environment: Text in [AZURE],
    /// Azure: the DNS suffix of the vault, such as `managedhsm.azure.net`.
    resource: Text in [AZURE],
    /// Google Cloud: a service account's key in JSON.
    #[schemars(transform = Hint::Secret)]
    credentials: Secret in [GCP],
    /// Google Cloud: the project.
    project: Text in [GCP],
    /// Google Cloud: the key ring.
    key_ring: Text in [GCP],
    /// Google Cloud: the key's name.
    crypto_key: Text in [GCP],
    /// Google Cloud: the version to pin.
    crypto_key_version: Text in [GCP],
    /// Google Cloud: the key's algorithm, such as `ec_sign_p256_sha256`.
    algorithm: Text in [GCP],
    /// Google Cloud: the protection level of a generated key.
    protection_level: Text in [GCP],
    /// Transit: the other cluster's URL.
    address: Text in [TRANSIT],
    /// Transit: a token of that cluster.
    #[schemars(transform = Hint::Secret)]
    token: Secret in [TRANSIT],
    /// Transit: the namespace there.
    namespace: Text in [TRANSIT],
    /// Transit: the engine's path there.
    mount_path: Text in [TRANSIT],
    /// Transit: do not renew the token.
    disable_renewal: Flag in [TRANSIT],
    /// Transit: the CAs to trust, in PEM.
    #[schemars(transform = Hint::Pem)]
    tls_ca_cert: Text in [TRANSIT],
    /// Transit: a client certificate, in PEM.
    #[schemars(transform = Hint::Pem)]
    tls_client_cert: Text in [TRANSIT],
    /// Transit: its private key, in PEM.
    #[schemars(transform = Hint::Secret, transform = Hint::Pem)]
    tls_client_key: Secret in [TRANSIT],
    /// Transit: the name that the server's certificate must have.
    tls_server_name: Text in [TRANSIT],
    /// Transit: accept any server certificate.
    tls_skip_verify: Flag in [TRANSIT],
}

impl Body {
    /// Changes a record, and returns warnings.
    pub(super) fn apply(
        mut self,
        record: &mut KeyRecord,
        mounts: &MountTable,
    ) -> Result<Vec<String>, Error> {
        let (before, mut warnings, mut resent) = (record.clone(), Vec::new(), Vec::new());
        for (field, value) in FIELDS.iter().zip(self.take_fields()) {
            // A client may write back what it has read.
            let Some(value) = value.filter(|value| value != REDACTED) else { continue };
            resent.push(field.name);
            match field.stored_form(value)? {
                None => drop(record.fields.remove(field.name)),
                Some(value) if field.kinds.contains(&&*record.kind) => {
                    drop(record.fields.insert(field.name.into(), value));
                }
                Some(_) => warnings.push(format!(
                    "{:?} was ignored: it is not a field of the type {}",
                    field.name, record.kind
                )),
            }
        }
        check_destination(&before, record, &resent)?;
        for (slot, flag) in [
            (&mut record.allow_generate_key, self.allow_generate_key),
            (&mut record.any_mount, self.any_mount),
            (&mut record.allow_replace_key, self.allow_replace_key),
            (&mut record.allow_store_key, self.allow_store_key),
        ] {
            *slot = flag.map_or(*slot, |Boolean(flag)| flag);
        }
        if let Some(StringList(entries)) = self.allowed_mounts {
            if entries.len() > ALLOWED_MOUNTS_MAX {
                return Err(Error::invalid(format!(
                    "'allowed_mounts' can have at most {ALLOWED_MOUNTS_MAX} entries"
                )));
            }
            let accessors = entries.iter().map(|entry| accessor(entry, mounts, &before));
            record.allowed_mounts = Vec::from_iter(accessors.collect::<Result<BTreeSet<_>, _>>()?);
        }
        if let Some(StringList(usages)) = self.usages {
            record.usages = usages.iter().map(|usage| usage.to_lowercase()).collect();
            warnings.extend(check_usages(&record.usages)?);
        }
        let is_on = |flag| flag == Some(Boolean(true));
        warnings.extend(crate::no_effect([
            ("allow_replace_key", is_on(self.allow_replace_key), "no key on a device is replaced"),
            ("allow_store_key", is_on(self.allow_store_key), "no key is imported into a device"),
            (
                "any_mount",
                is_on(self.any_mount) && !record.allowed_mounts.is_empty(),
                "'allowed_mounts' decides",
            ),
        ]));
        Ok(warnings)
    }
}

impl Field {
    /// `None` if the value leaves the field unset.
    fn stored_form(&self, mut value: String) -> Result<Option<String>, Error> {
        let invalid = |form: &str| Error::invalid(format!("'{}' must be {form}", self.name));
        if value.len() > FIELD_BYTES_MAX {
            return Err(invalid(&format!("at most {FIELD_BYTES_MAX} bytes long")));
        }
        Ok(match self.form {
            _ if value.is_empty() => None,
            // Spaces can be part of a PIN, but the line break that ends its file is not.
            Form::Secret => {
                value.truncate(value.trim_end_matches(['\r', '\n']).len());
                Some(value).filter(|secret| !secret.is_empty())
            }
            Form::Text => Some(value.trim().to_owned()).filter(|text| !text.is_empty()),
            Form::Flag => {
                Some(parse_bool(&value).ok_or_else(|| invalid("true or false"))?.to_string())
            }
            Form::Number => {
                let text = value.trim().to_ascii_lowercase();
                let (digits, radix) = text.strip_prefix("0x").map_or((&*text, 10), |hex| (hex, 16));
                let number = u64::from_str_radix(digits, radix);
                number.map_err(|_| invalid("a number, in decimal or after 0x"))?;
                Some(value.trim().to_owned())
            }
        })
    }
}

/// Resolves an entry of `allowed_mounts`. A path would pass to the next mount that is enabled there.
fn accessor(entry: &str, mounts: &MountTable, stored: &KeyRecord) -> Result<String, Error> {
    let is_named = |mount: &&MountRecord| {
        mount.accessor == entry || mount.path.trim_matches('/') == entry.trim_matches('/')
    };
    let found = mounts.mounts().find(is_named).map(|mount| &mount.accessor);
    // A mount in the trash keeps its accessor.
    let found = found.or_else(|| stored.allowed_mounts.iter().find(|it| *it == entry));
    found.cloned().ok_or_else(|| {
        Error::invalid(format!(
            "'allowed_mounts' has \"{entry:.128}\", which is no mount of this namespace; enable it first"
        ))
    })
}

/// Refuses to send a stored credential to a new address, where the caller could read it. Until the key
/// is pinned, any other field could also turn the credential on another key.
fn check_destination(before: &KeyRecord, after: &KeyRecord, resent: &[&str]) -> Result<(), Error> {
    let guarded = FIELDS.iter().filter(|field| {
        field.form != Form::Secret
            && (before.pin.is_none() || DESTINATION_FIELDS.contains(&field.name))
    });
    let changed = guarded
        .map(|field| field.name)
        .find(|name| before.fields.get(*name) != after.fields.get(*name));
    let kept = SECRET_FIELDS
        .iter()
        .find(|name| before.fields.contains_key(**name) && !resent.contains(name));
    match changed.zip(kept) {
        Some((changed, kept)) => Err(Error::invalid(format!(
            "changing '{changed}' would use the stored '{kept}' elsewhere; write '{kept}' again too"
        ))),
        None => Ok(()),
    }
}

/// Whether a field that selects a key's version has a new value.
pub(super) fn selects_anew(before: &KeyRecord, after: &KeyRecord) -> bool {
    let is_new = |name: &&str| {
        after.fields.get(*name).is_some_and(|new| before.fields.get(*name) != Some(new))
    };
    VERSION_FIELDS.iter().any(is_new)
}

/// Returns a warning of the usages that only Vault has.
fn check_usages(usages: &[String]) -> Result<Option<String>, Error> {
    let mut unused = Vec::new();
    for usage in usages {
        match usage.as_str() {
            known if USAGES.contains(&known) => {}
            "wrap" | "unwrap" | "generate_random" | "mac" => unused.push(usage.as_str()),
            _ => return Err(Error::invalid("'usages' may have sign, verify, encrypt and decrypt")),
        }
    }
    Ok((!unused.is_empty()).then(|| format!("no route has these usages: {}", unused.join(", "))))
}

/// The settings as `name=value`, without secrets and certificates.
pub(super) fn public_settings(record: &KeyRecord) -> String {
    let is_shown = |(name, value): &(&String, &String)| {
        !SECRET_FIELDS.contains(&name.as_str()) && !value.contains('\n')
    };
    let own =
        record.fields.iter().filter(is_shown).map(|(name, value)| format!("{name}={value:.200}"));
    let lists = [("allowed_mounts", &record.allowed_mounts), ("usages", &record.usages)];
    let lists = lists.into_iter().filter(|(_, list)| !list.is_empty());
    let lists = lists.map(|(name, list)| format!("{name}={:.200}", list.join(",")));
    Vec::from_iter(own.chain(lists).chain([format!("any_mount={}", record.any_mount)])).join(" ")
}

/// The response to a read. `fault` is that of this node's last call to the device.
pub(super) fn view(record: &KeyRecord, mounts: &MountTable, fault: Option<Fault>) -> Value {
    let allowed_mounts = Vec::from_iter(record.allowed_mounts.iter().map(|accessor| {
        mounts
            .mounts()
            .find(|mount| mount.accessor == *accessor)
            .map_or(accessor, |mount| &mount.path)
    }));
    let mut view = Map::new();
    for field in FIELDS.iter().filter(|field| field.kinds.contains(&&*record.kind)) {
        let stored = record.fields.get(field.name);
        let shown = stored.map(|text| if field.form == Form::Secret { REDACTED } else { text });
        view.insert(field.name.into(), shown.unwrap_or_default().into());
    }
    let pin = record.pin.as_ref();
    let der = pin.map(|pin| &pin.binding.public_key).filter(|der| !der.is_empty());
    let pinned_type =
        pin.map(|pin| match pin.binding.public_key().and_then(|key| key.key_type()) {
            None => "symmetric".into(),
            Some(KeyType::Ed25519) => "ed25519".into(),
            Some(KeyType::Rsa(bits)) => format!("rsa-{bits}"),
            Some(curve) => format!("ecdsa-p{}", curve.bits()),
        });
    let common = [
        ("UUID", json!(record.id)),
        ("name", json!(record.name)),
        ("type", json!(record.kind)),
        ("usages", if record.usages.is_empty() { json!(USAGES) } else { json!(record.usages) }),
        ("allowed_mounts", json!(allowed_mounts)),
        ("any_mount", json!(record.any_mount)),
        ("allow_generate_key", json!(record.allow_generate_key)),
        ("allow_replace_key", json!(record.allow_replace_key)),
        ("allow_store_key", json!(record.allow_store_key)),
        ("device_error", json!(fault.map(|fault| fault.to_string()).unwrap_or_default())),
        ("pinned_type", json!(pinned_type.unwrap_or_default())),
        ("pinned_version", json!(pin.map_or("", |pin| &pin.version))),
        ("public_key", json!(der.map(|der| pem::encode("PUBLIC KEY", der)).unwrap_or_default())),
    ];
    view.extend(common.map(|(name, value)| (name.to_owned(), value)));
    view.into()
}

const AWS: &str = "awskms";
const AZURE: &str = "azurekeyvault";
const GCP: &str = "gcpckms";
const PKCS11: &str = "pkcs11";
const TRANSIT: &str = "transit";

const USAGES: [&str; 4] = ["sign", "verify", "encrypt", "decrypt"];

/// The fields that decide who receives a credential.
const DESTINATION_FIELDS: [&str; 13] = [
    "mount_path",
    "namespace",
    "slot",
    "token_label",
    "address",
    "endpoint",
    "environment",
    "library",
    "resource",
    "tls_ca_cert",
    "tls_server_name",
    "tls_skip_verify",
    "vault_name",
];
/// A device ignores these once it is given the pinned version. For AWS, that is the key's ID.
const VERSION_FIELDS: [&str; 3] = ["crypto_key_version", "key_version", "kms_key"];
/// What a read shows for a secret. Vault's clients expect this text.
const REDACTED: &str = "redacted";
const ALLOWED_MOUNTS_MAX: usize = 1000;
const FIELD_BYTES_MAX: usize = 64 << 10;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lists_of_fields_agree_with_their_table() {
        let secrets = FIELDS.iter().filter(|field| field.form == Form::Secret);
        let mut names = Vec::from_iter(secrets.map(|field| field.name));
        names.sort_unstable();
        assert_eq!(names, SECRET_FIELDS);
        assert!(
            DESTINATION_FIELDS
                .iter()
                .chain(&VERSION_FIELDS)
                .all(|name| FIELDS.iter().any(|it| it.name == *name))
        );
    }
}
