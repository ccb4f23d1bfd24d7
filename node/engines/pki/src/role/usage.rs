//! The key usages and policies that a role puts into certificates.

use std::collections::BTreeSet;

use conclave_x509::extension::{self, Policy};
use conclave_x509::{AnyOid, Extension, KeyType, Oid, oid};
use serde::{Deserialize, Serialize};

use super::Role;
use crate::error::{Cause, Result, ensure};
use crate::fields::{check_new_url, enumerate};

impl Role {
    /// All but the key usage, which depends on the key.
    pub(crate) fn extensions(&self) -> Result<Vec<Extension>> {
        let (mut policies, mut seen) = (self.policies()?, BTreeSet::new());
        policies.retain(|policy| seen.insert(policy.id.clone()));
        let not_a_ca = || extension::basic_constraints(false, None);
        let extensions = [
            extension::any_extended_key_usage(self.purposes()?).internal()?,
            self.basic_constraints_valid_for_non_ca.then(not_a_ca).transpose().internal()?,
            extension::any_policies(policies).field("policy_identifiers")?,
        ];
        Ok(extensions.into_iter().flatten().collect())
    }

    pub(crate) fn key_usage_bits(&self) -> u16 {
        self.key_usage.iter().filter_map(|name| key_usage(name)).fold(0, |bits, bit| bits | bit)
    }

    /// The default usages cover every type of key, so a certificate gets only those that fit.
    pub(crate) fn key_usage_for(&self, key: Option<KeyType>) -> u16 {
        match self.key_usage_bits() {
            DEFAULT_USAGES => DEFAULT_USAGES & !impossible_usages(key),
            bits => bits,
        }
    }

    pub(crate) fn unfit_usages(&self, key: Option<KeyType>) -> Option<String> {
        let unfit = self.key_usage_for(key) & impossible_usages(key);
        let names = KEY_USAGES.iter().enumerate().filter(|(bit, _)| unfit & (1 << bit) != 0);
        let names = enumerate(names.map(|(_, name)| (*name).to_owned()).collect())?;
        Some(format!("key_usage {names} does not fit a key of type {}", key?.name()))
    }

    /// Vault skips unknown usages, so existing roles have them. They get a warning.
    pub(super) fn unknown_usages(&self) -> Option<String> {
        let basic = self.key_usage.iter().filter(|name| key_usage(name).is_none());
        let extended = self.ext_key_usage.iter().filter(|name| purpose(name).is_none());
        let names = enumerate(basic.chain(extended).cloned().collect())?;
        Some(format!("unknown key usages are ignored: {names}"))
    }

    pub(super) fn check_policies(&self) -> Result<()> {
        let mut seen = BTreeSet::new();
        for Policy { id, cps, .. } in self.policies()? {
            ensure!(seen.insert(id.clone()), "policy_identifiers lists {id} twice");
            if !cps.is_empty() {
                check_new_url(&cps, "policy_identifiers")?;
            }
        }
        Ok(())
    }

    fn policies(&self) -> Result<Vec<Policy<AnyOid>>> {
        self.policy_identifiers.iter().map(|text| policy(text)).collect()
    }

    fn purposes(&self) -> Result<Vec<AnyOid>> {
        let flags = [
            self.server_flag.then_some(oid::SERVER_AUTH),
            self.client_flag.then_some(oid::CLIENT_AUTH),
            self.code_signing_flag.then_some(oid::CODE_SIGNING),
            self.email_protection_flag.then_some(oid::EMAIL_PROTECTION),
        ];
        let named = self.ext_key_usage.iter().map(|name| purpose(name));
        let named = BTreeSet::from_iter(flags.into_iter().chain(named).flatten());
        let ordered = PURPOSES.iter().map(|(_, id)| *id).filter(|id| named.contains(id));
        let (mut purposes, mut seen) = (Vec::from_iter(ordered.map(AnyOid::from)), BTreeSet::new());
        for text in &self.ext_key_usage_oids {
            purposes.push(text.parse().field("ext_key_usage_oids")?);
        }
        purposes.retain(|id| seen.insert(id.clone()));
        Ok(purposes)
    }
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct QualifiedPolicy {
    oid: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    cps: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    notice: String,
}

/// Splits a JSON list of policies into one JSON object per policy, which is how a role holds them.
pub(crate) fn split_policies(json: &str) -> Option<Vec<String>> {
    let policies: Vec<QualifiedPolicy> = serde_json::from_str(json).ok()?;
    policies.iter().map(|policy| serde_json::to_string(policy).ok()).collect()
}

fn policy(text: &str) -> Result<Policy<AnyOid>> {
    let plain = |_| QualifiedPolicy { oid: text.into(), ..QualifiedPolicy::default() };
    let QualifiedPolicy { oid, cps, notice } = serde_json::from_str(text).unwrap_or_else(plain);
    Ok(Policy { id: oid.parse().field("policy_identifiers")?, cps, notice })
}

fn key_usage(name: &str) -> Option<u16> {
    let name = without_prefix(name, "KeyUsage");
    KEY_USAGES.iter().position(|known| known.eq_ignore_ascii_case(name)).map(|bit| 1 << bit)
}

fn purpose(name: &str) -> Option<Oid> {
    let name = without_prefix(name, "ExtKeyUsage");
    PURPOSES.iter().find(|(known, _)| known.eq_ignore_ascii_case(name)).map(|(_, oid)| *oid)
}

/// The names are those of Go's constants, which people often copy in full.
fn without_prefix<'a>(name: &'a str, prefix: &str) -> &'a str {
    let parts = name.split_at_checked(prefix.len());
    parts.filter(|(start, _)| start.eq_ignore_ascii_case(prefix)).map_or(name, |(_, rest)| rest)
}

/// RFC 4055, section 1.2; RFC 8813, section 3; RFC 9295, section 3.
fn impossible_usages(key: Option<KeyType>) -> u16 {
    match key {
        Some(KeyType::Rsa(_)) => KEY_AGREEMENT,
        Some(KeyType::Ed25519) => KEY_ENCIPHERMENT | DATA_ENCIPHERMENT | KEY_AGREEMENT,
        Some(_) => KEY_ENCIPHERMENT | DATA_ENCIPHERMENT,
        None => 0,
    }
}

const DIGITAL_SIGNATURE: u16 = 1;
const KEY_ENCIPHERMENT: u16 = 1 << 2;
const DATA_ENCIPHERMENT: u16 = 1 << 3;
const KEY_AGREEMENT: u16 = 1 << 4;
const DEFAULT_USAGES: u16 = DIGITAL_SIGNATURE | KEY_ENCIPHERMENT | KEY_AGREEMENT;

/// In the order of their bits.
const KEY_USAGES: [&str; 9] = [
    "DigitalSignature",
    "ContentCommitment",
    "KeyEncipherment",
    "DataEncipherment",
    "KeyAgreement",
    "CertSign",
    "CRLSign",
    "EncipherOnly",
    "DecipherOnly",
];

const PURPOSES: [(&str, Oid); 14] = [
    ("Any", Oid::new_unwrap("2.5.29.37.0")),
    ("ServerAuth", oid::SERVER_AUTH),
    ("ClientAuth", oid::CLIENT_AUTH),
    ("CodeSigning", oid::CODE_SIGNING),
    ("EmailProtection", oid::EMAIL_PROTECTION),
    ("IPSECEndSystem", Oid::new_unwrap("1.3.6.1.5.5.7.3.5")),
    ("IPSECTunnel", Oid::new_unwrap("1.3.6.1.5.5.7.3.6")),
    ("IPSECUser", Oid::new_unwrap("1.3.6.1.5.5.7.3.7")),
    ("TimeStamping", oid::TIME_STAMPING),
    ("OCSPSigning", oid::OCSP_SIGNING),
    ("MicrosoftServerGatedCrypto", Oid::new_unwrap("1.3.6.1.4.1.311.10.3.3")),
    ("NetscapeServerGatedCrypto", Oid::new_unwrap("2.16.840.1.113730.4.1")),
    ("MicrosoftCommercialCodeSigning", Oid::new_unwrap("1.3.6.1.4.1.311.2.1.22")),
    ("MicrosoftKernelCodeSigning", Oid::new_unwrap("1.3.6.1.4.1.311.61.1.1")),
];
