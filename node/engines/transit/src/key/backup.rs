//! Vault's backup format: JSON with the settings, the usable versions and an archive of all versions.
//!
//! Vault's archive is an array with an entry for every number. A key with skipped numbers has its
//! archive in `sparse_keys`, and a text in place of the array. Vault rejects that text, where it
//! would otherwise allocate millions of entries.

use std::collections::BTreeMap;

use aws_lc_rs::encoding::AsBigEndian;
use aws_lc_rs::signature::EcdsaKeyPair;
use conclave_mount::fields::nullable;
use conclave_mount::{EngineError, format_time};
use num_bigint::BigUint;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use zeroize::Zeroizing;

use super::record::Gap;
use super::store::{CHAIN_BYTES_MAX, VERSIONS_MAX};
use super::{Event, KeyRecord, Kind, Settings, VersionRecord, material};
use crate::crypto::ecdsa::Curve;
use crate::crypto::{Secret, der};
use crate::text;

/// The contents of a backup.
pub(crate) struct Restored {
    pub(crate) name: String,
    pub(crate) key: KeyRecord,
    pub(crate) older: Vec<VersionRecord>,
}

/// Encodes a key with all of its stored `versions`.
pub(crate) fn write(
    name: &str,
    key: &KeyRecord,
    versions: &[VersionRecord],
) -> Result<Secret, EngineError> {
    let (settings, kind) = (&key.settings, key.settings.kind()?);
    let unwritable = || EngineError::internal("transit: cannot encode a backup");
    let mut policy = Policy::new(name, key, kind);
    let mut archive = BTreeMap::new();
    for version in versions {
        let entry = Entry::new(kind, settings, version).ok_or_else(unwritable)?;
        if version.number >= settings.min_decryption_version {
            policy.keys.insert(version.number, entry.clone());
        }
        archive.insert(version.number, entry);
    }
    let json = if consecutive_from(key).is_some() {
        let archived_keys = Some("only Conclave restores a key with skipped versions");
        serde_json::to_vec(&Backup { policy, archived_keys, sparse_keys: Some(archive) })
    } else {
        // The archive starts at `min_available_version`, which is 0 before the first trim.
        let zero = (settings.min_available_version == 0).then(Entry::default);
        let keys = Some(zero.into_iter().chain(archive.into_values()).collect());
        let archived_keys = Some(Archive { keys });
        serde_json::to_vec(&Backup { policy, archived_keys, sparse_keys: None })
    };
    json.map(Zeroizing::new).map_err(|_| unwritable())
}

/// If the key has skipped numbers that are not trimmed, the version after the last of them.
pub(crate) fn consecutive_from(KeyRecord { settings, .. }: &KeyRecord) -> Option<u64> {
    settings.gaps.last().map(|gap| gap.last + 1).filter(|first| *first > settings.oldest())
}

/// Decodes a backup and checks every version.
pub(crate) fn read(json: &[u8]) -> Result<Restored, EngineError> {
    let malformed = |_| EngineError::invalid("backup data does not contain a valid policy");
    let Backup::<&RawValue> { mut policy, archived_keys, sparse_keys } =
        serde_json::from_slice(json).map_err(malformed)?;
    policy.upgrade();
    let mut settings = policy.settings()?;
    let (kind, range) = (settings.kind()?, settings.oldest()..policy.latest_version);
    let (numbers, archive): (Vec<u64>, _) = if let Some(archive) = sparse_keys {
        (archive.range(range).map(|(number, _)| *number).collect(), archive)
    } else {
        let archive = archived_keys.map(|raw| serde_json::from_str::<Archive>(raw.get()));
        let entries = archive.transpose().map_err(malformed)?.and_then(|archive| archive.keys);
        let archive = (policy.min_available_version..).zip(entries.unwrap_or_default());
        (range.take(VERSIONS_MAX).collect(), archive.collect())
    };
    let lower = std::iter::once(settings.oldest() - 1).chain(numbers.iter().copied());
    let upper = numbers.iter().copied().chain([policy.latest_version]);
    settings.gaps = lower.zip(upper).filter_map(|(low, high)| Gap::between(low, high)).collect();
    if numbers.len() >= VERSIONS_MAX {
        return Err(too_many_versions());
    }
    if settings.gaps.len() > GAPS_MAX {
        return Err(EngineError::invalid(format!(
            "it skips more than {GAPS_MAX} ranges of versions"
        )));
    }
    let version = |number: u64| {
        // Vault updates a version's certificates and private key in `keys` only.
        let entry = policy.keys.get(&number).or_else(|| archive.get(&number));
        let mut version = entry
            .ok_or_else(|| EngineError::invalid("it is missing"))
            .and_then(|entry| entry.version(kind, &policy))
            .map_err(|error| {
                EngineError::invalid(format!("version {number}: {}", error.message))
            })?;
        version.number = number;
        Ok::<_, EngineError>(version)
    };
    let older = numbers.into_iter().map(version).collect::<Result<_, _>>()?;
    let mut key = KeyRecord { latest: version(policy.latest_version)?, settings };
    if kind == Kind::Hmac {
        key.settings.key_size = key.latest.secret.len() as u64;
    }
    Ok(Restored { name: policy.name, key, older })
}

#[derive(Serialize, Deserialize)]
struct Backup<A> {
    policy: Policy,
    archived_keys: Option<A>,
    #[serde(skip_serializing_if = "Option::is_none")]
    sparse_keys: Option<BTreeMap<u64, Entry>>,
}

#[derive(Serialize, Deserialize)]
struct Archive {
    keys: Option<Vec<Entry>>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Policy {
    name: String,
    /// The only version of a key from before Vault had rotation.
    #[serde(skip_serializing)]
    key: Option<String>,
    key_size: u64,
    #[serde(deserialize_with = "nullable")]
    keys: BTreeMap<u64, Entry>,
    derived: bool,
    kdf: u32,
    convergent_encryption: bool,
    /// -1 if each version has its own.
    convergent_version: i32,
    exportable: bool,
    min_decryption_version: u64,
    min_encryption_version: u64,
    latest_version: u64,
    archive_version: u64,
    archive_min_version: u64,
    min_available_version: u64,
    deletion_allowed: bool,
    #[serde(rename = "type")]
    kind: u32,
    backup_info: Option<Info>,
    #[serde(skip_serializing)]
    restore_info: Option<Info>,
    allow_plaintext_backup: bool,
    version_template: String,
    /// Nanoseconds.
    auto_rotate_period: u64,
    #[serde(rename = "Imported")]
    imported: bool,
    #[serde(rename = "AllowImportedKeyRotation")]
    allow_imported_rotation: bool,
    #[serde(rename = "ParameterSet")]
    parameter_set: String,
    /// Only OpenBao's backups have this field.
    #[serde(skip_serializing)]
    soft_deleted: Option<bool>,
}

#[derive(Serialize, Deserialize)]
struct Info {
    time: String,
    version: u64,
}

/// One version. Byte strings are base64.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
struct Entry {
    key: Option<String>,
    hmac_key: Option<String>,
    time: Option<String>,
    creation_time: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    convergent_version: Option<i32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    ec_x: Option<Number>,
    #[serde(skip_serializing_if = "Option::is_none")]
    ec_y: Option<Number>,
    #[serde(skip_serializing_if = "Option::is_none")]
    ec_d: Option<Number>,
    #[serde(skip_serializing_if = "Option::is_none")]
    rsa_key: Option<RsaKey>,
    #[serde(skip_serializing_if = "Option::is_none")]
    rsa_public_key: Option<RsaKey>,
    #[serde(skip_serializing_if = "Option::is_none")]
    public_key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    certificate_chain: Option<Vec<String>>,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct RsaKey {
    n: Number,
    e: Number,
    #[serde(skip_serializing_if = "Option::is_none")]
    d: Option<Number>,
    #[serde(skip_serializing_if = "Option::is_none")]
    primes: Option<[Number; 2]>,
}

/// A JSON integer of any length.
type Number = Box<RawValue>;

impl Policy {
    fn new(name: &str, KeyRecord { settings, latest }: &KeyRecord, kind: Kind) -> Self {
        let info = |event: Event| Info { time: format_time(event.time_ms), version: event.version };
        Self {
            name: name.into(),
            key: None,
            key_size: settings.key_size,
            keys: BTreeMap::new(),
            derived: settings.derived,
            kdf: if settings.derived && !settings.counter_derivation { KDF_HKDF } else { 0 },
            convergent_encryption: settings.convergent,
            convergent_version: settings.convergent_version().unwrap_or(0),
            exportable: settings.exportable,
            min_decryption_version: settings.min_decryption_version,
            min_encryption_version: settings.min_encryption_version,
            latest_version: latest.number,
            archive_version: latest.number,
            archive_min_version: settings.min_available_version,
            min_available_version: settings.min_available_version,
            deletion_allowed: settings.deletion_allowed,
            kind: kind.number(),
            backup_info: settings.backed_up.map(info),
            restore_info: None,
            allow_plaintext_backup: settings.allow_plaintext_backup,
            version_template: String::new(),
            auto_rotate_period: settings.auto_rotate_period_ms.saturating_mul(1_000_000),
            imported: settings.imported,
            allow_imported_rotation: settings.allow_imported_rotation,
            parameter_set: kind.parameter_set().unwrap_or_default().into(),
            soft_deleted: None,
        }
    }

    /// Fills in what old releases did not store. Vault does that when it first uses a key.
    fn upgrade(&mut self) {
        if let Some(key) = self.key.take().filter(|key| !key.is_empty()) {
            self.keys = [(1, Entry { key: Some(key), ..Entry::default() })].into();
        }
        if self.latest_version == 0 {
            self.latest_version = self.keys.len() as u64;
        }
        if self.convergent_encryption && self.convergent_version == 0 {
            self.convergent_version = 1;
        }
    }

    /// From 10 on, OpenBao numbers the types differently: its XChaCha20 is Vault's HMAC.
    fn kind(&self) -> Option<Kind> {
        match (self.soft_deleted, self.kind) {
            (None, number) | (_, number @ ..10) => Kind::from_number(number, &self.parameter_set),
            (_, 10) => Some(Kind::Hmac),
            (_, 12) => Kind::from_id("ml-dsa-44"),
            (_, 13) => Kind::from_id("ml-dsa-65"),
            (_, 14) => Kind::from_id("ml-dsa-87"),
            _ => None,
        }
    }

    fn settings(&self) -> Result<Settings, EngineError> {
        let kind =
            self.kind().ok_or_else(|| EngineError::invalid("its key type is not supported"))?;
        if kind == Kind::Managed {
            return Err(EngineError::invalid(
                "a copy of a managed key is not supported; register the key on its device, and \
                 create this one with type=managed_key",
            ));
        }
        if self.soft_deleted == Some(true) {
            return Err(EngineError::invalid("the key is soft-deleted"));
        }
        if self.derived && !matches!(self.kdf, KDF_COUNTER | KDF_HKDF) {
            return Err(EngineError::invalid("its key derivation is not supported"));
        }
        if !self.version_template.is_empty() {
            return Err(EngineError::invalid("a custom version template is not supported"));
        }
        let event =
            |info: &Info| Some(Event { time_ms: parse_time(&info.time)?, version: info.version });
        let settings = Settings {
            exportable: self.exportable,
            allow_plaintext_backup: self.allow_plaintext_backup,
            deletion_allowed: self.deletion_allowed,
            min_decryption_version: self.min_decryption_version.max(1),
            min_encryption_version: self.min_encryption_version,
            min_available_version: self.min_available_version,
            auto_rotate_period_ms: self.auto_rotate_period / 1_000_000,
            imported: self.imported,
            allow_imported_rotation: self.allow_imported_rotation,
            backed_up: self.backup_info.as_ref().and_then(event),
            restored: self.restore_info.as_ref().and_then(event),
            // Vault cannot sign with the counter derivation, so no such signature exists.
            counter_derivation: self.derived && self.kdf == KDF_COUNTER && kind.encrypts(),
            first_scheme: match self.convergent_version {
                scheme @ (1 | 2) if self.convergent_encryption => scheme,
                _ => 0,
            },
            ..Settings::new(kind, self.derived, self.convergent_encryption)?
        };
        settings.check(self.latest_version)?;
        if self.latest_version > u32::MAX.into() {
            return Err(too_many_versions());
        }
        Ok(settings)
    }
}

impl Entry {
    fn new(kind: Kind, settings: &Settings, version: &VersionRecord) -> Option<Self> {
        let has_scheme = settings.convergent && !settings.takes_nonce();
        let secret = Some(&version.secret).filter(|secret| !secret.is_empty());
        let chain = version.certificates.iter().map(|certificate| text::encode(certificate));
        let mut entry = Self {
            hmac_key: Some(text::encode(&version.hmac_key)),
            time: (version.created_ms > 0).then(|| format_time(version.created_ms)),
            creation_time: version.created_ms / 1000,
            convergent_version: has_scheme.then_some(if version.legacy_convergent { 2 } else { 3 }),
            public_key: kind.signs().then(|| material::public_text(kind, version)),
            certificate_chain: (chain.len() > 0).then(|| chain.collect()),
            ..Self::default()
        };
        match kind {
            Kind::Ecdsa(curve) => {
                let point = der::public_key_bytes(&version.public)?;
                let (x, y) = point.get(1..)?.split_at_checked(curve.length())?;
                (entry.ec_x, entry.ec_y) = (Some(number(x)?), Some(number(y)?));
                if let Some(secret) = secret {
                    let pair = EcdsaKeyPair::from_pkcs8(curve.signing(), secret).ok()?;
                    entry.ec_d = Some(number(pair.private_key().as_be_bytes().ok()?.as_ref())?);
                }
            }
            Kind::Rsa(_) => {
                let [n, e] = der::read_integers(&der::public_key_bytes(&version.public)?)?;
                let public = RsaKey { n: number(&n)?, e: number(&e)?, d: None, primes: None };
                if let Some(secret) = secret {
                    let [_, _, _, d, p, q, ..] =
                        der::read_integers::<9>(&der::private_key_bytes(secret)?)?;
                    let (d, primes) = (Some(number(&d)?), Some([number(&p)?, number(&q)?]));
                    entry.rsa_key = Some(RsaKey { d, primes, ..public.clone() });
                }
                (entry.rsa_public_key, entry.public_key) = (Some(public), None);
            }
            _ => entry.key = secret.map(|secret| text::encode(secret)),
        }
        Some(entry)
    }

    fn version(&self, kind: Kind, policy: &Policy) -> Result<VersionRecord, EngineError> {
        let mut version = self.material(kind)?;
        let hmac_key = text::decode("hmac_key", self.hmac_key.as_deref())?;
        if kind != Kind::Hmac && !hmac_key.is_empty() {
            material::check_hmac_size(hmac_key.len() as u64)?;
            version.hmac_key = hmac_key;
        }
        let created_ms = self.time.as_deref().and_then(parse_time);
        version.created_ms = created_ms.unwrap_or(self.creation_time.saturating_mul(1000));
        for certificate in self.certificate_chain.iter().flatten() {
            version.certificates.push(text::decode("certificate_chain", Some(certificate))?);
        }
        if version.certificates.iter().map(Vec::len).sum::<usize>() > CHAIN_BYTES_MAX {
            return Err(EngineError::invalid("its certificate chain is too large"));
        }
        let own = self.convergent_version.filter(|scheme| *scheme != 0);
        version.legacy_convergent = match own.unwrap_or(policy.convergent_version) {
            _ if !policy.convergent_encryption => false,
            1 if policy.convergent_version == 1 => false,
            2 if policy.convergent_version != 1 => true,
            3 if policy.convergent_version != 1 => false,
            _ => return Err(EngineError::invalid("its convergent scheme is not supported")),
        };
        Ok(version)
    }

    fn material(&self, kind: Kind) -> Result<VersionRecord, EngineError> {
        let malformed = || EngineError::invalid("it has a malformed number");
        let private = match (kind, &self.ec_d, &self.rsa_key) {
            (Kind::Ecdsa(curve), Some(d), _) => ec_private_key(curve, d).ok_or_else(malformed)?,
            (Kind::Rsa(_), _, Some(key)) => key.private_key().ok_or_else(malformed)?,
            _ => text::decode("key", self.key.as_deref())?,
        };
        let private = Zeroizing::new(private);
        if !private.is_empty() || !kind.signs() {
            return material::from_private(kind, &private);
        }
        match &self.rsa_public_key {
            Some(key) => material::from_public(kind, &key.public_key().ok_or_else(malformed)?),
            None => {
                material::from_public_text(kind, self.public_key.as_deref().unwrap_or_default())
            }
        }
    }
}

impl RsaKey {
    /// `RSAPublicKey`, RFC 8017, appendix A.1.1.
    fn public_key(&self) -> Option<Vec<u8>> {
        Some(der::write_integers(&[
            &integer(&self.n)?.to_bytes_be(),
            &integer(&self.e)?.to_bytes_be(),
        ]))
    }

    /// `RSAPrivateKey`, RFC 8017, appendix A.1.2. A backup need not contain the CRT values.
    fn private_key(&self) -> Option<Vec<u8>> {
        let [p, q] = self.primes.as_ref()?;
        let (d, p, q) = (integer(self.d.as_ref()?)?, integer(p)?, integer(q)?);
        if p.bits() < 2 || q.bits() < 2 {
            return None;
        }
        let (dp, dq, inverse) = (&d % (&p - 1_u8), &d % (&q - 1_u8), q.modinv(&p)?);
        let numbers =
            [BigUint::ZERO, integer(&self.n)?, integer(&self.e)?, d, p, q, dp, dq, inverse]
                .map(|number| Zeroizing::new(number.to_bytes_be()));
        Some(der::write_integers(&numbers.each_ref().map(|number| number.as_slice())))
    }
}

/// `ECPrivateKey`, RFC 5915, without its optional fields.
fn ec_private_key(curve: Curve, scalar: &RawValue) -> Option<Vec<u8>> {
    let scalar = Zeroizing::new(der::left_pad(&integer(scalar)?.to_bytes_be(), curve.length())?);
    Some(der::sequence(|key| {
        key.next().write_u8(1);
        key.next().write_bytes(&scalar);
    }))
}

fn number(bytes: &[u8]) -> Option<Number> {
    RawValue::from_string(BigUint::from_bytes_be(bytes).to_string()).ok()
}

fn integer(number: &RawValue) -> Option<BigUint> {
    Some(number.get()).filter(|digits| digits.len() <= DIGITS_MAX)?.parse().ok()
}

fn parse_time(time: &str) -> Option<u64> {
    time.parse::<jiff::Timestamp>().ok()?.as_millisecond().try_into().ok()
}

fn too_many_versions() -> EngineError {
    EngineError::invalid(format!("it has more than {VERSIONS_MAX} versions"))
}

/// Each gap can add a page, and one log entry must be able to delete all pages.
const GAPS_MAX: usize = 1000;

const KDF_COUNTER: u32 = 0;
const KDF_HKDF: u32 = 1;

/// The decimal digits of a 4096-bit number.
const DIGITS_MAX: usize = 1234;
