//! Keys and issuers, and the single CA bundle of releases before 1.11.

use conclave_kernel::ids;
use conclave_pki::import;
use conclave_x509::{Certificate, Hash, PrivateKey};
use serde_json::{Value, json};

use super::revoked_ms;
use super::settings::URL_LISTS;
use crate::engines::managed_keys::advice;
use crate::{Error, Fields, Mount, Result, Rule};

#[derive(Default)]
struct Defaults {
    issuer: String,
    key: String,
    follow_latest_issuer: bool,
}

pub(super) fn import(mount: &Mount) -> Result {
    let (source, mut defaults) = (&mount.source, Defaults::default());
    source.one("config/keys", |config| config.text("default").map(|id| defaults.key = id))?;
    source.one("config/issuers", |config| {
        defaults.issuer = config.text("default")?;
        defaults.follow_latest_issuer = config.flag("default_follows_latest_issuer")?;
        Ok(())
    })?;
    source.each("config/key/", |id, record| {
        source.report_as(&format!("key/{id}"));
        record.ignore(&["id"]);
        key(mount, id.into(), record.text("name")?, record).map(drop)
    })?;
    let mut updates = Vec::new();
    source.each("config/issuer/", |id, record| {
        source.report_as(&format!("issuer/{id}"));
        issuer(mount, id, record).map(|update| updates.push((format!("issuer/{id}"), update)))
    })?;
    source.one(BUNDLE, |record| bundle(mount, record, &mut defaults))?;
    source.discard("config/ca_bundle.bak", BUNDLE_COPIES);
    source.discard("ca", BUNDLE_COPIES);
    source.discard(BUNDLE_LOG, "logs of storage migrations");

    source.object("issuers", || {
        let Defaults { issuer, key, follow_latest_issuer } = defaults;
        mount.store(move |cx| import::defaults(cx, &issuer, &key, follow_latest_issuer))?;
        mount.store(import::finish_catalog)
    })?;
    for (path, update) in updates {
        source.object(&path, || mount.patch(&path, &update))?;
    }
    Ok(())
}

fn key(mount: &Mount, id: String, name: String, record: &Fields) -> Result<String> {
    if record.text("private_key_type")? == "ManagedPrivateKey" || record.is_set("external_key_ref")
    {
        let name = if name.is_empty() { name } else { format!(" key_name={name}") };
        let advice = advice(mount, &format!("keys/generate/kms managed_key_name=NAME{name}"));
        return Err(Error::manual(format!("{advice}, after which its issuers sign again")));
    }
    record.ignore(&["public_key"]);
    let key = PrivateKey::from_pem(&record.text("private_key")?).map_err(failed)?;
    mount.store(move |cx| import::key(cx, &id, &name, &key))
}

/// Stores an issuer with its restrictions. Returns its other settings, which need the whole catalog.
fn issuer(mount: &Mount, id: &str, record: &Fields) -> Result<Value> {
    record.ignore(&["id", "key_id", "ca_chain", "serial_number", "last_modified"]);
    let behavior = BEHAVIORS.get(record.get::<usize>("not_after_behavior")?);
    let restrictions = json!({
        "issuer_name": record.text("name")?,
        "usage": usage(record)?,
        "leaf_not_after_behavior": behavior.ok_or_else(|| record.malformed("not_after_behavior"))?,
    });
    let templating = Rule::Flags(&["enable_templating -> enable_aia_url_templating"]);
    let mut update = record.object("aia_uris")?.body(&[URL_LISTS, templating])?;
    update["manual_chain"] = json!(record.get::<Vec<String>>("manual_chain")?);
    update["revocation_signature_algorithm"] = algorithm(record)?.into();

    let certificate = Certificate::from_pem(&record.text("certificate")?).map_err(failed)?;
    let (id, time_ms) = (id.to_owned(), revoked_ms(record)?);
    let time_ms = if record.flag("revoked")? { time_ms } else { 0 };
    mount.store_object_in(None, "", &restrictions, move |cx| {
        import::issuer(cx, &id, &certificate, time_ms)
    })?;
    Ok(update)
}

fn usage(record: &Fields) -> Result<Vec<&'static str>> {
    let mut bits: u64 = record.get("usage")?;
    // Before version 1, an issuer that signed CRLs also signed OCSP responses.
    if record.get::<u64>("version")? == 0 && bits & CRL_SIGNING != 0 {
        bits |= OCSP_SIGNING;
    }
    let usages = USAGES.iter().filter(|(bit, _)| bits & bit == *bit);
    Ok(usages.map(|(_, name)| *name).collect())
}

/// The numbers are those of Go's `x509.SignatureAlgorithm`.
fn algorithm(record: &Fields) -> Result<&'static str> {
    Ok(match record.get::<u64>("revocation_signature_algorithm")? {
        0 => "",
        4 => "SHA256WithRSA",
        5 => "SHA384WithRSA",
        6 => "SHA512WithRSA",
        10 => "ECDSAWithSHA256",
        11 => "ECDSAWithSHA384",
        12 => "ECDSAWithSHA512",
        13 => "SHA256WithRSAPSS",
        14 => "SHA384WithRSAPSS",
        15 => "SHA512WithRSAPSS",
        16 => "Ed25519",
        _ => return Err(record.malformed("revocation_signature_algorithm")),
    })
}

/// Makes the bundle the default issuer, as Vault does at its first start with several issuers. The
/// record stays after that, even if its issuer is deleted, so a log tells whether it is current.
fn bundle(mount: &Mount, record: &Fields, defaults: &mut Defaults) -> Result {
    let (own, chain) = (record.text("certificate")?, record.get::<Vec<String>>("ca_chain")?);
    let hash = hex::encode(Hash::Sha256.digest((own.clone() + &chain.concat()).as_bytes()));
    if let Some(log) = mount.source.peek(BUNDLE_LOG)?
        && log.is_set("migrationVersion")
        && log.text("hash")? == hash
    {
        return Err(Error::Discarded(BUNDLE_COPIES));
    }
    record.ignore(&["serial_number", "private_key_type"]);
    let make_id = || ids::make_id(&mount.namespace.kernel().ports);
    let key_id = record.is_set("private_key").then(|| key(mount, make_id(), String::new(), record));
    if let Some(Ok(id)) = &key_id {
        defaults.key.clone_from(id);
    }
    // A bundle for which a CSR is pending has only a key.
    let all = [own.clone(), record.text("issuing_ca")?].into_iter().chain(chain);
    for text in all.filter(|text| !text.is_empty()) {
        let (id, certificate) = (make_id(), Certificate::from_pem(&text).map_err(failed)?);
        let id = mount.store(move |cx| import::issuer(cx, &id, &certificate, 0))?;
        if text == own {
            defaults.issuer = id;
        }
    }
    key_id.transpose().map(drop)
}

fn failed(error: conclave_x509::Error) -> Error {
    Error::failed(error.to_string())
}

const BUNDLE: &str = "config/ca_bundle";
const BUNDLE_LOG: &str = "config/legacyMigrationBundleLog";
const BUNDLE_COPIES: &str = "copies of migrated CA keys";

const CRL_SIGNING: u64 = 4;
const OCSP_SIGNING: u64 = 8;

const USAGES: [(u64, &str); 4] = [
    (CRL_SIGNING, "crl-signing"),
    (2, "issuing-certificates"),
    (OCSP_SIGNING, "ocsp-signing"),
    (0, "read-only"),
];

/// By their stored numbers.
const BEHAVIORS: [&str; 4] = ["err", "truncate", "permit", "always_enforce_err"];
