//! The names of a certificate, gathered from the request's fields and its CSR.

use std::borrow::Cow;
use std::collections::BTreeSet;

use conclave_mount::fields::{Boolean, StringList};
use conclave_x509::{AltNames, Csr, Oid, oid};
use schemars::JsonSchema;
use serde::Deserialize;

use crate::error::{Cause, Result, ensure, invalid};
use crate::fields::{given, is_set};
use crate::role::Role;

const NAMES_MAX: usize = 2000;
const NAME_BYTES_MAX: usize = 2048;

/// Every name that the caller chooses.
#[derive(Default)]
pub(crate) struct Names {
    pub(crate) common_name: String,
    pub(crate) serial_number: String,
    pub(crate) user_ids: Vec<String>,
    pub(crate) alt: AltNames,
}

#[derive(Default, Deserialize, JsonSchema)]
#[serde(default)]
pub(crate) struct NameFields {
    /// The subject's common name.
    pub(crate) common_name: Option<String>,
    /// More host names and email addresses.
    alt_names: StringList,
    /// IP addresses.
    ip_sans: StringList,
    /// URIs.
    uri_sans: StringList,
    /// Other names, as `OID;UTF8:value`.
    other_sans: StringList,
    /// The serial number in the subject, not that of the certificate.
    serial_number: Option<String>,
    /// User IDs in the subject.
    user_ids: StringList,
    /// Do not repeat the common name as an alternative name.
    exclude_cn_from_sans: Option<Boolean>,
}

impl NameFields {
    /// Takes each name from the request or from the CSR, as the role specifies.
    pub(crate) fn resolve(&self, role: &Role, csr: Option<&Csr>) -> Result<Names> {
        let from_csr =
            |attribute, is_used| csr.filter(|_| is_used)?.subject.values(attribute).pop();
        let common_name = from_csr(oid::COMMON_NAME, role.use_csr_common_name);
        let serial_number = from_csr(oid::SERIAL_NUMBER, role.serial_number_source != "json");
        let serial_number = given(&self.serial_number).map(String::from).or(serial_number);
        let mut names = Names {
            common_name: common_name.or_else(|| self.common_name.clone()).unwrap_or_default(),
            serial_number: serial_number.unwrap_or_default(),
            user_ids: self.user_ids.0.clone(),
            alt: match csr.filter(|_| role.use_csr_sans) {
                Some(csr) => csr.alt_names.clone(),
                None => self.alt_names()?,
            },
        };
        for text in &self.other_sans.0 {
            names.alt.others.push(other_name(text, "other_sans")?);
        }
        let has_name = !names.common_name.is_empty();
        ensure!(has_name || !role.require_cn, "the common_name field is required");
        names.check_syntax()?;
        if !is_set(self.exclude_cn_from_sans) {
            names.repeat_common_name();
        }
        remove_duplicates(&mut names.alt.dns);
        remove_duplicates(&mut names.alt.emails);
        Ok(names)
    }

    /// Warns of requested names that the certificate lacks, because the CSR's took precedence.
    pub(crate) fn overridden(&self, common_name: &str, alt: &AltNames) -> Vec<String> {
        let asked = self.alt_names().unwrap_or_default();
        let fields = [
            ("common_name", given(&self.common_name).is_some_and(|name| name != common_name)),
            ("alt_names", lacks(&alt.dns, &asked.dns) || lacks(&alt.emails, &asked.emails)),
            ("ip_sans", lacks(&alt.ips, &asked.ips)),
            ("uri_sans", lacks(&alt.uris, &asked.uris)),
        ];
        let ignored = fields.into_iter().filter(|(_, is_ignored)| *is_ignored);
        ignored.map(|(field, _)| format!("{field} was ignored in favor of the CSR")).collect()
    }

    fn alt_names(&self) -> Result<AltNames> {
        let names = self.alt_names.0.iter().map(|name| to_ascii(name).into_owned());
        let (emails, dns) = names.partition(|name| name.contains('@'));
        let ips = self.ip_sans.0.iter().map(|ip| ip.parse().field("ip_sans"));
        let (ips, uris) = (ips.collect::<Result<_>>()?, self.uri_sans.0.clone());
        Ok(AltNames { dns, emails, ips, uris, ..AltNames::default() })
    }
}

impl Names {
    fn check_syntax(&self) -> Result<()> {
        let Self { common_name, serial_number, user_ids, alt } = self;
        ensure!(alt.count() + user_ids.len() <= NAMES_MAX, "more than {NAMES_MAX} names");
        ensure!(alt.unsupported == 0, "the CSR has an alternative name of an unsupported kind");
        let ascii = alt.dns.iter().chain(&alt.emails).chain(&alt.uris);
        let others = alt.others.iter().map(|(_, value)| value).chain(user_ids);
        for name in ascii.clone().chain(others).chain([common_name, serial_number]) {
            ensure!(name.len() <= NAME_BYTES_MAX, "a name is longer than {NAME_BYTES_MAX} bytes");
            ensure!(!name.contains(char::is_control), "a name has a control character");
        }
        for name in ascii {
            ensure!(is_graphic(name), "alternative name {name:?} must be ASCII without spaces");
        }
        Ok(())
    }

    fn repeat_common_name(&mut self) {
        let name = to_ascii(&self.common_name).into_owned();
        if name.contains('@') && is_graphic(&name) {
            self.alt.emails.insert(0, name);
        } else if is_host_name(&name) {
            self.alt.dns.insert(0, name);
        }
    }
}

/// Converts an internationalized host name to Punycode. Any other text is returned as it is.
pub(crate) fn to_ascii(name: &str) -> Cow<'_, str> {
    // The URL parser would decode percent escapes.
    match (!name.is_ascii() && !name.contains('%')).then(|| url::Host::parse(name)) {
        Some(Ok(url::Host::Domain(converted))) => converted.into(),
        _ => name.into(),
    }
}

/// RFC 1123 syntax, with an optional final dot and a wildcard in the first label.
pub(crate) fn is_host_name(name: &str) -> bool {
    let name = name.strip_suffix('.').unwrap_or(name);
    let is_label = |(index, label): (usize, &str)| {
        (1..=63).contains(&label.len())
            && label.trim_matches('-') == label
            && label
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || c == '-' || c == '*' && index == 0)
    };
    name.len() <= 253 && name.split('.').enumerate().all(is_label)
}

/// Parses `OID;UTF8:value`.
pub(crate) fn other_name(text: &str, field: &str) -> Result<(Oid, String)> {
    let parsed = text.split_once(';').and_then(|(id, rest)| {
        let (kind, value) = rest.split_once(':')?;
        let is_utf8 = matches!(&*kind.to_ascii_lowercase(), "utf8" | "utf-8");
        is_utf8.then_some((Oid::new(id).ok()?, value.to_owned()))
    });
    parsed.ok_or_else(|| invalid!("{field} must have the form OID;UTF8:value"))
}

fn is_graphic(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_graphic())
}

fn lacks<T: Ord>(present: &[T], wanted: &[T]) -> bool {
    !BTreeSet::from_iter(wanted).is_subset(&BTreeSet::from_iter(present))
}

fn remove_duplicates(names: &mut Vec<String>) {
    let mut seen = BTreeSet::new();
    names.retain(|name| seen.insert(name.clone()));
}
