//! The key usages and policies that a role puts into certificates.

use conclave_x509::extension::{self, Policy};
use conclave_x509::{Extension, Oid, oid};
use serde::{Deserialize, Serialize};

use super::Role;
use crate::error::{Cause, Result};

impl Role {
    pub(crate) fn extensions(&self) -> Result<Vec<Extension>> {
        let policies = self.policy_identifiers.iter().map(|text| policy(text));
        let not_a_ca = || extension::basic_constraints(false, None);
        let extensions = [
            extension::key_usage(self.key_usage_bits()).internal()?,
            extension::extended_key_usage(self.purposes()?).internal()?,
            self.basic_constraints_valid_for_non_ca.then(not_a_ca).transpose().internal()?,
            extension::policies(policies.collect::<Result<_>>()?).field("policy_identifiers")?,
        ];
        Ok(extensions.into_iter().flatten().collect())
    }

    pub(crate) fn key_usage_bits(&self) -> u16 {
        self.key_usage.iter().filter_map(|name| key_usage(name)).fold(0, |bits, bit| bits | bit)
    }

    /// Vault skips unknown usages, so existing roles have them. Each gets a warning.
    pub(crate) fn unknown_usages(&self) -> Vec<String> {
        let basic = self.key_usage.iter().filter(|name| key_usage(name).is_none());
        let extended = self.ext_key_usage.iter().filter(|name| purpose(name).is_none());
        basic.chain(extended).map(|name| format!("unknown key usage {name:?} is ignored")).collect()
    }

    fn purposes(&self) -> Result<Vec<Oid>> {
        let flags = [
            self.server_flag.then_some(oid::SERVER_AUTH),
            self.client_flag.then_some(oid::CLIENT_AUTH),
            self.code_signing_flag.then_some(oid::CODE_SIGNING),
            self.email_protection_flag.then_some(oid::EMAIL_PROTECTION),
        ];
        let named = self.ext_key_usage.iter().map(|name| purpose(name));
        let mut purposes: Vec<Oid> = flags.into_iter().chain(named).flatten().collect();
        for text in &self.ext_key_usage_oids {
            purposes.push(Oid::new(text).field("ext_key_usage_oids")?);
        }
        purposes.sort();
        purposes.dedup();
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

fn policy(text: &str) -> Result<Policy> {
    let plain = |_| QualifiedPolicy { oid: text.into(), ..QualifiedPolicy::default() };
    let QualifiedPolicy { oid, cps, notice } = serde_json::from_str(text).unwrap_or_else(plain);
    Ok(Policy { id: Oid::new(&oid).field("policy_identifiers")?, cps, notice })
}

fn key_usage(name: &str) -> Option<u16> {
    KEY_USAGES.iter().position(|known| known.eq_ignore_ascii_case(name)).map(|bit| 1 << bit)
}

fn purpose(name: &str) -> Option<Oid> {
    PURPOSES.iter().find(|(known, _)| known.eq_ignore_ascii_case(name)).map(|(_, oid)| *oid)
}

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
    ("TimeStamping", Oid::new_unwrap("1.3.6.1.5.5.7.3.8")),
    ("OCSPSigning", oid::OCSP_SIGNING),
    ("MicrosoftServerGatedCrypto", Oid::new_unwrap("1.3.6.1.4.1.311.10.3.3")),
    ("NetscapeServerGatedCrypto", Oid::new_unwrap("2.16.840.1.113730.4.1")),
    ("MicrosoftCommercialCodeSigning", Oid::new_unwrap("1.3.6.1.4.1.311.2.1.22")),
    ("MicrosoftKernelCodeSigning", Oid::new_unwrap("1.3.6.1.4.1.311.61.1.1")),
];
