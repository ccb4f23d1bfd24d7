//! The request fields that limit the names a CA may certify.

use std::net::IpAddr;

use conclave_mount::fields::StringList;
use conclave_x509::Extension;
use conclave_x509::extension::{self, CERT_SIGN, CRL_SIGN, Subtrees};
use schemars::JsonSchema;
use serde::de::Error;
use serde::{Deserialize, Deserializer};
use serde_json::Value;

use crate::error::{Cause, Result, ensure};
use crate::fields;
use crate::syntax::{is_dns_name, is_graphic, to_ascii};

#[derive(Default, Deserialize, JsonSchema)]
#[serde(default)]
pub(super) struct Constraints {
    /// DNS domains that the CA may certify.
    permitted_dns_domains: Bases,
    /// DNS domains that it may not certify; `[""]` excludes all.
    excluded_dns_domains: Bases,
    /// Networks that it may certify.
    permitted_ip_ranges: StringList,
    /// Networks that it may not certify.
    excluded_ip_ranges: StringList,
    /// Email addresses or domains that it may certify.
    permitted_email_addresses: Bases,
    /// Email addresses or domains that it may not certify.
    excluded_email_addresses: Bases,
    /// Domains of URIs that it may certify.
    permitted_uri_domains: Bases,
    /// Domains of URIs that it may not certify.
    excluded_uri_domains: Bases,
}

impl Constraints {
    /// The extensions that make a certificate a CA.
    pub(super) fn extensions(
        &self,
        path_length: Option<u64>,
        usage: u16,
        warnings: &mut Vec<String>,
    ) -> Result<Vec<Extension>> {
        let networks = |list: &StringList, field| -> Result<_> {
            let networks = fields::networks(&list.0, field)?;
            Ok(networks.iter().map(|network| [network.network(), network.netmask()]).collect())
        };
        let permitted = Subtrees {
            dns: self.permitted_dns_domains.checked("permitted_dns_domains", warnings)?,
            emails: self
                .permitted_email_addresses
                .checked("permitted_email_addresses", warnings)?,
            uris: self.permitted_uri_domains.checked("permitted_uri_domains", warnings)?,
            networks: networks(&self.permitted_ip_ranges, "permitted_ip_ranges")?,
        };
        let excluded = Subtrees {
            dns: self.excluded_dns_domains.checked("excluded_dns_domains", warnings)?,
            emails: self.excluded_email_addresses.checked("excluded_email_addresses", warnings)?,
            uris: self.excluded_uri_domains.checked("excluded_uri_domains", warnings)?,
            networks: networks(&self.excluded_ip_ranges, "excluded_ip_ranges")?,
        };
        let mut extensions = vec![extension::ca(path_length).internal()?];
        extensions.extend(extension::key_usage(usage | CERT_SIGN | CRL_SIGN).internal()?);
        extensions
            .extend(extension::name_constraints(permitted, excluded).field("name constraint")?);
        Ok(extensions)
    }
}

/// A list that keeps an empty entry, because that constraint matches every name.
#[derive(Default, JsonSchema)]
#[schemars(transparent)]
struct Bases(StringList);

impl<'de> Deserialize<'de> for Bases {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> std::result::Result<Self, D::Error> {
        let value = Value::deserialize(deserializer)?;
        let mut list = StringList::deserialize(&value).map_err(D::Error::custom)?;
        if value.as_array().is_some_and(|entries| entries.iter().any(|entry| entry == "")) {
            list.0.push(String::new());
        }
        Ok(Self(list))
    }
}

impl Bases {
    /// Rejects what Go cannot parse, and warns of what matches no name.
    fn checked(&self, field: &str, warnings: &mut Vec<String>) -> Result<Vec<String>> {
        let bases = Vec::from_iter(self.0.0.iter().map(|base| to_ascii(base).into_owned()));
        let mut doubtful = Vec::new();
        for base in bases.iter().filter(|base| !base.is_empty()) {
            let mailbox = base.split_once('@').filter(|_| field.ends_with("_email_addresses"));
            let domain = mailbox.map_or(base.strip_prefix('.').unwrap_or(base), |(_, host)| host);
            let is_valid = mailbox.is_none_or(|(local, _)| is_graphic(local))
                && domain.split('.').all(is_graphic)
                && !(field.ends_with("_uri_domains") && domain.parse::<IpAddr>().is_ok());
            ensure!(is_valid, "{field}: {base:?} is not a valid name constraint");
            doubtful.extend((!is_dns_name(domain) || domain.contains('*')).then(|| base.clone()));
        }
        warnings.extend(fields::enumerate(doubtful).map(|bases| {
            format!("{field} takes {bases} literally; write a domain such as example.com")
        }));
        Ok(bases)
    }
}
