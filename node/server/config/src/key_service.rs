//! The keys and variables of the `seal` blocks that name a key service.

use conclave_seal::KeyServiceConfig;

use crate::section::Section;
use crate::{ConfigError, Overrides};

/// Reads the block, or returns `None` if `label` is not a key service.
pub(crate) fn read(
    label: &str,
    section: &mut Section,
    warnings: &mut Vec<String>,
) -> Result<Option<KeyServiceConfig>, ConfigError> {
    let Some(service) = SERVICES.iter().find(|service| service.kind == label) else {
        return Ok(None);
    };
    let mut config = KeyServiceConfig::new(service.kind);
    for key in service.strings.split_whitespace() {
        config.set(key, read_indirect(section, key)?);
    }
    for key in service.files.split_whitespace() {
        let path = section.input_file(key)?.unwrap_or_default().display().to_string();
        // Errors name the path, so it must not be a pasted credential.
        if path.contains(['\n', '"']) {
            return Err(section.invalid(key, "the path of a file, not its content"));
        }
        config.set(key, path);
    }
    for key in service.booleans.split_whitespace() {
        config.set(key, section.boolean(key)?.map(|flag| flag.to_string()).unwrap_or_default());
    }
    for (keys, reason) in service.ignored {
        keys.split_whitespace().for_each(|key| section.ignore(key, Some(reason), warnings));
    }
    Ok(Some(config))
}

/// A string, or the content of `file://PATH` or `env://NAME`.
fn read_indirect(section: &mut Section, key: &str) -> Result<String, ConfigError> {
    let text = section.string(key)?.unwrap_or_default();
    let content = if let Some(path) = text.strip_prefix("file://") {
        let bytes = std::fs::read(section.location(key).base().join(path));
        let unreadable = |error| section.invalid(key, format!("a readable file ({error})"));
        conclave_system::text::decode(&bytes.map_err(unreadable)?)
    } else if let Some(name) = text.strip_prefix("env://") {
        std::env::var(name).map_err(|_| section.invalid(key, "a variable that is set"))?
    } else {
        return Ok(text);
    };
    Ok(content.trim_start_matches('\u{feff}').trim().to_owned())
}

/// Applies environment variables to a block. If `shared`, several blocks have this type, and
/// variables only fill in missing keys.
pub(crate) fn apply_variables(
    label: &str,
    section: &mut Section,
    overrides: &Overrides,
    shared: bool,
) {
    let prefix = format!("seal.{label}.");
    let mut applicable = overrides.clone();
    if shared {
        applicable
            .retain(|key| key.strip_prefix(&prefix).is_some_and(|key| !section.has_any(&[key])));
    }
    section.apply(&applicable, &prefix);
}

/// The keys of one seal type, separated by spaces.
struct Service {
    kind: &'static str,
    strings: &'static str,
    files: &'static str,
    booleans: &'static str,
    /// Keys that have no effect, and the reason to give in the warning.
    ignored: &'static [(&'static str, &'static str)],
}

const SERVICES: [Service; 5] = [
    Service {
        kind: "awskms",
        strings: "kms_key_id region endpoint access_key secret_key session_token \
                  shared_creds_profile role_arn role_session_name",
        files: "shared_creds_filename web_identity_token_file",
        booleans: "",
        ignored: &[],
    },
    Service {
        kind: "azurekeyvault",
        strings: "vault_name key_name tenant_id client_id client_secret environment resource endpoint",
        files: "",
        booleans: "",
        ignored: &[],
    },
    Service {
        kind: "gcpckms",
        strings: "project region key_ring crypto_key endpoint",
        files: "credentials",
        booleans: "",
        ignored: &[],
    },
    Service {
        kind: "pkcs11",
        strings: "lib slot token_label pin key_label key_id mechanism rsa_oaep_hash",
        files: "",
        booleans: "generate_key force_rw_session",
        ignored: &[
            (
                "hmac_key_label hmac_key_id hmac_mechanism default_hmac_key_label",
                "the seal record is authenticated without an HMAC key",
            ),
            ("default_key_label", "the seal record always names its key"),
            ("max_parallel", "the seal uses one session at a time"),
            ("rsa_encrypt_local", "the HSM always encrypts"),
        ],
    },
    Service {
        kind: "transit",
        strings: "address token key_name mount_path namespace key_id_prefix tls_server_name",
        files: "tls_ca_cert tls_client_cert tls_client_key",
        booleans: "disable_renewal tls_skip_verify",
        ignored: &[],
    },
];

/// Environment variables, without their `VAULT_`, `BAO_` or `CONCLAVE_` prefix, and their keys.
pub(crate) const VARIABLES: [(&str, &str); 19] = [
    ("AWSKMS_SEAL_KEY_ID", "seal.awskms.kms_key_id"),
    ("AZUREKEYVAULT_VAULT_NAME", "seal.azurekeyvault.vault_name"),
    ("AZUREKEYVAULT_KEY_NAME", "seal.azurekeyvault.key_name"),
    ("GCPCKMS_SEAL_KEY_RING", "seal.gcpckms.key_ring"),
    ("GCPCKMS_SEAL_CRYPTO_KEY", "seal.gcpckms.crypto_key"),
    ("HSM_LIB", "seal.pkcs11.lib"),
    ("HSM_SLOT", "seal.pkcs11.slot"),
    ("HSM_TOKEN_LABEL", "seal.pkcs11.token_label"),
    ("HSM_PIN", "seal.pkcs11.pin"),
    ("HSM_KEY_LABEL", "seal.pkcs11.key_label"),
    ("HSM_KEY_ID", "seal.pkcs11.key_id"),
    ("HSM_MECHANISM", "seal.pkcs11.mechanism"),
    ("HSM_RSA_OAEP_HASH", "seal.pkcs11.rsa_oaep_hash"),
    ("HSM_GENERATE_KEY", "seal.pkcs11.generate_key"),
    ("HSM_FORCE_RW_SESSION", "seal.pkcs11.force_rw_session"),
    ("TRANSIT_SEAL_TOKEN", "seal.transit.token"),
    ("TRANSIT_SEAL_KEY_NAME", "seal.transit.key_name"),
    ("TRANSIT_SEAL_MOUNT_PATH", "seal.transit.mount_path"),
    ("TRANSIT_SEAL_DISABLE_RENEWAL", "seal.transit.disable_renewal"),
];
