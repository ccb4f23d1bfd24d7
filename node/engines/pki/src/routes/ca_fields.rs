//! The request fields that describe a CA.

use conclave_mount::fields::{Boolean, DurationMs, Integer, StringList};
use conclave_x509::Extension;
use conclave_x509::extension::{self, CERT_SIGN, CRL_SIGN, Subtrees};
use schemars::JsonSchema;
use serde::Deserialize;

use crate::error::{Cause, Result, invalid};
use crate::fields::{self, is_set};
use crate::issuance::{Lifetime, NameFields, Output};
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
    country: StringList,
    /// The subject's states or provinces.
    province: StringList,
    /// The subject's localities.
    locality: StringList,
    /// The subject's street addresses.
    street_address: StringList,
    /// The subject's postal codes.
    postal_code: StringList,
    /// The subject's organizations.
    organization: StringList,
    /// The subject's organizational units.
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
            not_before_duration: self.not_before_duration.map_or(30, Setting::value),
            signature_bits: self.signature_bits.map_or(0, |bits| bits.0 as i64),
            use_pss: is_set(self.use_pss),
            use_csr_common_name: fields::given(&self.names.common_name).is_none(),
            ..Role::default()
        }
    }
}

#[derive(Default, Deserialize, JsonSchema)]
#[serde(default)]
pub(super) struct Constraints {
    /// DNS domains that the CA may certify.
    permitted_dns_domains: StringList,
    /// DNS domains that it may not certify.
    excluded_dns_domains: StringList,
    /// Networks that it may certify.
    permitted_ip_ranges: StringList,
    /// Networks that it may not certify.
    excluded_ip_ranges: StringList,
    /// Email addresses or domains that it may certify.
    permitted_email_addresses: StringList,
    /// Email addresses or domains that it may not certify.
    excluded_email_addresses: StringList,
    /// Domains of URIs that it may certify.
    permitted_uri_domains: StringList,
    /// Domains of URIs that it may not certify.
    excluded_uri_domains: StringList,
}

impl Constraints {
    /// The extensions that make a certificate a CA.
    pub(super) fn extensions(self, path_length: Option<u8>, usage: u16) -> Result<Vec<Extension>> {
        let networks = |list: StringList, field| -> Result<_> {
            let networks = fields::networks(&list.0, field)?;
            Ok(networks.iter().map(|network| [network.network(), network.netmask()]).collect())
        };
        let permitted = Subtrees {
            dns: self.permitted_dns_domains.0,
            emails: self.permitted_email_addresses.0,
            uris: self.permitted_uri_domains.0,
            networks: networks(self.permitted_ip_ranges, "permitted_ip_ranges")?,
        };
        let excluded = Subtrees {
            dns: self.excluded_dns_domains.0,
            emails: self.excluded_email_addresses.0,
            uris: self.excluded_uri_domains.0,
            networks: networks(self.excluded_ip_ranges, "excluded_ip_ranges")?,
        };
        let mut extensions = vec![extension::basic_constraints(true, path_length).internal()?];
        extensions.extend(extension::key_usage(usage | CERT_SIGN | CRL_SIGN).internal()?);
        extensions
            .extend(extension::name_constraints(permitted, excluded).field("name constraint")?);
        Ok(extensions)
    }
}

/// A negative `max_path_length` sets no limit.
pub(super) fn path_length(field: Option<i64>) -> Result<Option<u8>> {
    let length = field.filter(|length| *length >= 0).map(u8::try_from).transpose();
    length.map_err(|_| invalid!("max_path_length must be at most 255"))
}
