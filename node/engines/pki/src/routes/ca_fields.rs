//! The request fields that describe a CA.

use conclave_mount::fields::{Boolean, DurationMs, Integer, StringList};
use conclave_mount::internal::Meaning;
use conclave_x509::{KeyType, Name, oid};
use schemars::JsonSchema;
use serde::Deserialize;

use crate::fields::{self, is_set};
use crate::issuance::names::{lacks, overridden};
use crate::issuance::{Lifetime, NameFields, Output, keys};
use crate::role::Role;
use crate::settings::Setting;

#[derive(Default, Deserialize, JsonSchema)]
#[serde(default)]
pub(super) struct CaFields {
    #[serde(flatten)]
    pub(super) names: NameFields,
    #[serde(flatten)]
    pub(super) lifetime: Lifetime,
    #[serde(flatten)]
    pub(super) output: Output,
    /// The subject's countries.
    #[schemars(transform = Meaning::Other)]
    country: StringList,
    /// The subject's states or provinces.
    #[schemars(transform = Meaning::Other)]
    province: StringList,
    /// The subject's localities.
    #[schemars(transform = Meaning::Other)]
    locality: StringList,
    /// The subject's street addresses.
    #[schemars(transform = Meaning::Other)]
    street_address: StringList,
    /// The subject's postal codes.
    #[schemars(transform = Meaning::Other)]
    postal_code: StringList,
    /// The subject's organizations.
    #[schemars(transform = Meaning::Other)]
    organization: StringList,
    /// The subject's organizational units.
    #[schemars(transform = Meaning::Other)]
    ou: StringList,
    /// Key usages. A CA certificate always has `CertSign` and `CRLSign`.
    key_usage: StringList,
    /// How far the start of validity is backdated. Defaults to 30 seconds.
    not_before_duration: Option<DurationMs>,
    /// The hash size for an RSA signature: 256, 384 or 512.
    signature_bits: Option<Integer>,
    /// Use PSS padding for an RSA signature.
    use_pss: Option<Boolean>,
}

impl CaFields {
    /// For a CA, the request supplies what a role supplies for a leaf.
    pub(super) fn role(&self) -> Role {
        Role {
            country: self.country.0.clone(),
            province: self.province.0.clone(),
            locality: self.locality.0.clone(),
            street_address: self.street_address.0.clone(),
            postal_code: self.postal_code.0.clone(),
            organization: self.organization.0.clone(),
            ou: self.ou.0.clone(),
            key_usage: self.key_usage.0.clone(),
            not_before_duration: self.not_before_duration.map_or(0, Setting::value),
            signature_bits: self.signature_bits.map_or(0, |bits| bits.0 as i64),
            use_pss: is_set(self.use_pss),
            use_csr_common_name: fields::given(&self.names.common_name).is_none(),
            ..Role::default()
        }
    }

    /// The warnings for a certificate or CSR with the key `key` that `signing_key` signs.
    pub(super) fn warnings(&self, key: KeyType, signing_key: KeyType) -> Vec<String> {
        let role = self.role();
        let (unfit, unused) =
            (role.unfit_usages(Some(key)), keys::unused_choices(signing_key, &role));
        role.warnings().into_iter().chain(unfit).chain(unused).collect()
    }

    /// Warns of the subject fields that `subject` lacks, because it is the CSR's.
    pub(super) fn overridden(&self, subject: &Name) -> Vec<String> {
        let fields = [
            ("country", oid::COUNTRY, &self.country),
            ("province", oid::PROVINCE, &self.province),
            ("locality", oid::LOCALITY, &self.locality),
            ("street_address", oid::STREET_ADDRESS, &self.street_address),
            ("postal_code", oid::POSTAL_CODE, &self.postal_code),
            ("organization", oid::ORGANIZATION, &self.organization),
            ("ou", oid::ORGANIZATIONAL_UNIT, &self.ou),
        ];
        let ignored = fields.iter().filter(|(_, id, list)| lacks(&subject.values(*id), &list.0));
        ignored.map(|(field, ..)| overridden(field)).collect()
    }
}

/// A negative `max_path_length` sets no limit.
pub(super) fn path_length(field: Option<i64>) -> Option<u64> {
    field.and_then(|length| length.try_into().ok())
}
