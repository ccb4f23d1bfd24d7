//! The names of a certificate, gathered from the request's fields and its CSR.

use std::collections::BTreeSet;
use std::net::IpAddr;

use conclave_mount::Hint;
use conclave_mount::fields::{Boolean, StringList};
use conclave_x509::{
    AltNames, AnyOid, Certificate, CertificateRequest, Extension, Name, OtherName, oid,
};
use schemars::JsonSchema;
use serde::Deserialize;

use crate::error::{Cause, Result, ensure, invalid};
use crate::fields::{enumerate, given, is_set};
use crate::role::Role;
use crate::syntax::{self, is_dns_name, is_email, is_graphic, is_host_name, to_ascii};

const NAMES_MAX: usize = 2000;
const NAME_BYTES_MAX: usize = 2048;

/// Every name that the caller chooses.
#[derive(Default)]
pub(crate) struct Names {
    pub(crate) common_name: String,
    pub(crate) serial_number: String,
    pub(crate) user_ids: Vec<String>,
    /// Without the other names.
    pub(crate) alt: AltNames,
    pub(crate) others: Vec<OtherName>,
    pub(crate) warnings: Vec<String>,
}

#[derive(Clone, Default, Deserialize, JsonSchema)]
#[serde(default)]
pub(crate) struct NameFields {
    /// The subject's common name.
    #[schemars(transform = Hint::Essential(1))]
    pub(crate) common_name: Option<String>,
    /// More host names and email addresses.
    #[schemars(transform = Hint::Essential(2))]
    alt_names: StringList,
    /// IP addresses.
    #[schemars(transform = Hint::Essential(3))]
    ip_sans: StringList,
    /// URIs.
    uri_sans: StringList,
    /// Other names, as `OID;UTF8:value`.
    other_sans: StringList,
    /// The serial number in the subject, not that of the certificate.
    serial_number: Option<String>,
    /// User IDs in the subject. `sign` defaults to the CSR's.
    user_ids: StringList,
    /// Do not repeat the common name as an alternative name.
    exclude_cn_from_sans: Option<Boolean>,
}

impl NameFields {
    /// The same fields, with the CSR's user IDs if the request has none.
    pub(crate) fn or_user_ids_of(&self, csr: &CertificateRequest) -> Self {
        let mut fields = self.clone();
        if fields.user_ids.0.is_empty() {
            fields.user_ids.0 = csr.subject.values(oid::USER_ID);
        }
        fields
    }

    /// Takes each name from the request or from the CSR, as the role specifies.
    pub(crate) fn resolve(&self, role: &Role, csr: Option<&CertificateRequest>) -> Result<Names> {
        let from_csr =
            |attribute, is_used| csr.filter(|_| is_used)?.subject.values(attribute).pop();
        let common_name = from_csr(oid::COMMON_NAME, role.use_csr_common_name);
        let serial_number = from_csr(oid::SERIAL_NUMBER, role.serial_number_source != "json");
        let serial_number = given(&self.serial_number).map(String::from).or(serial_number);
        let mut names = Names {
            common_name: common_name.or_else(|| self.common_name.clone()).unwrap_or_default(),
            serial_number: serial_number.unwrap_or_default(),
            user_ids: self.user_ids.0.clone(),
            others: self.other_names()?,
            ..Names::default()
        };
        match csr.filter(|_| role.use_csr_sans) {
            Some(csr) => names.take_alternatives(csr)?,
            None => names.alt = self.alt_names()?,
        }
        let has_name = !names.common_name.is_empty();
        ensure!(has_name || !role.require_cn, "the common_name field is required");
        names.check_limits()?;
        if !is_set(self.exclude_cn_from_sans) {
            names.repeat_common_name();
        }
        names.normalize()?;
        Ok(names)
    }

    /// Warns of requested names that the certificate lacks, because the CSR's took precedence.
    pub(crate) fn overridden(&self, certificate: &Certificate) -> Vec<String> {
        let (alt, others) = (self.alt_names(), self.other_names());
        let asked = by_field(&alt.unwrap_or_default(), &others.unwrap_or_default());
        let present = alternatives_of(certificate);
        let mut fields = BTreeSet::from_iter(asked.difference(&present).map(|(field, _)| *field));
        for (field, attribute, values) in [
            ("common_name", oid::COMMON_NAME, self.common_name.as_slice()),
            ("serial_number", oid::SERIAL_NUMBER, self.serial_number.as_slice()),
            ("user_ids", oid::USER_ID, &self.user_ids.0),
        ] {
            fields.extend(lacks(&certificate.subject.values(attribute), values).then_some(field));
        }
        fields.into_iter().map(overridden).collect()
    }

    pub(super) fn other_names(&self) -> Result<Vec<OtherName>> {
        ensure!(self.other_sans.0.len() <= NAMES_MAX, "more than {NAMES_MAX} names");
        let names = self.other_sans.0.iter().map(|text| {
            let (id, value) = other_name(text, "other_sans")?;
            OtherName::new(id, &value).field("other_sans")
        });
        names.collect()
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
    /// The extension with the alternative names.
    pub(crate) fn extension(&self, subject: &Name) -> Result<Option<Extension>> {
        check_host_names(&self.alt)?;
        let extension = self.alt.to_extension(subject).field("alternative name")?;
        if self.others.is_empty() {
            return Ok(extension);
        }
        OtherName::prepend(&self.others, extension.as_slice(), subject).field("other_sans")
    }

    fn take_alternatives(&mut self, csr: &CertificateRequest) -> Result<()> {
        let (alt, others) = (csr.alt_names.clone(), OtherName::all(&csr.extensions).field("csr")?);
        let is_complete = others.len() == alt.others.len() + alt.unsupported;
        ensure!(is_complete, "the CSR has an alternative name that only sign-verbatim can copy");
        self.alt = AltNames { others: Vec::new(), unsupported: 0, ..alt };
        self.others.extend(others);
        Ok(())
    }

    fn check_limits(&self) -> Result<()> {
        let Self { common_name, serial_number, user_ids, alt, others, .. } = self;
        let count = alt.count() + others.len() + user_ids.len();
        ensure!(count <= NAMES_MAX, "more than {NAMES_MAX} names");
        let hosts = alt.dns.iter().chain(&alt.emails);
        let texts = hosts.clone().chain(&alt.uris).chain(user_ids);
        let texts = texts.chain([common_name, serial_number]).map(String::as_str);
        for name in texts.chain(others.iter().map(OtherName::text)) {
            ensure!(name.len() <= NAME_BYTES_MAX, "a name is longer than {NAME_BYTES_MAX} bytes");
            ensure!(!name.contains(char::is_control), "a name has a control character");
        }
        for name in hosts {
            ensure!(is_graphic(name), "alternative name {name:?} must be ASCII without spaces");
        }
        Ok(())
    }

    fn repeat_common_name(&mut self) {
        let name = to_ascii(&self.common_name).into_owned();
        if is_email(&name) {
            self.alt.emails.push(name);
        } else if is_host_name(&name) {
            self.alt.dns.push(name);
        }
    }

    fn normalize(&mut self) -> Result<()> {
        let Self { alt, warnings, .. } = self;
        for names in [&mut alt.dns, &mut alt.emails] {
            names.sort();
            names.dedup();
        }
        alt.ips = alt.ips.iter().map(IpAddr::to_canonical).collect();
        let (mut changed, mut relative) = (Vec::new(), Vec::new());
        for uri in &mut alt.uris {
            let encoded = checked_uri(uri)?;
            changed.extend((encoded != *uri).then(|| encoded.clone()));
            relative.extend(syntax::split_scheme(uri).is_none().then(|| encoded.clone()));
            *uri = encoded;
        }
        warnings
            .extend(enumerate(changed).map(|uris| format!("URIs were percent-encoded: {uris}")));
        warnings.extend(enumerate(relative).map(|uris| format!("URIs lack a scheme: {uris}")));
        Ok(())
    }
}

pub(super) fn check_host_names(alt: &AltNames) -> Result<()> {
    for name in &alt.dns {
        ensure!(is_dns_name(name), "subject alternate name {name} is not a valid DNS name");
    }
    for name in &alt.emails {
        ensure!(is_email(name), "subject alternate name {name} is not a valid email address");
    }
    Ok(())
}

pub(super) fn checked_uri(text: &str) -> Result<String> {
    syntax::uri(text).ok_or_else(|| invalid!("URI alternative name {text:?} is not a valid URI"))
}

/// Parses `OID;UTF8:value`.
pub(crate) fn other_name(text: &str, field: &str) -> Result<(AnyOid, String)> {
    let parsed = text.split_once(';').and_then(|(id, rest)| {
        let (kind, value) = rest.split_once(':')?;
        let is_utf8 = matches!(&*kind.to_ascii_lowercase(), "utf8" | "utf-8");
        is_utf8.then_some((id.parse().ok()?, value.to_owned()))
    });
    parsed.ok_or_else(|| invalid!("{field} must have the form OID;UTF8:value"))
}

/// Alternative names in a comparable form, each with the request field for its kind.
pub(super) type ByField = BTreeSet<(&'static str, String)>;

pub(super) fn by_field(alt: &AltNames, others: &[OtherName]) -> ByField {
    let hosts = alt.dns.iter().chain(&alt.emails).map(|name| ("alt_names", name.clone()));
    hosts
        .chain(alt.ips.iter().map(|ip| ("ip_sans", ip.to_canonical().to_string())))
        .chain(alt.uris.iter().map(|uri| ("uri_sans", syntax::escape(uri))))
        .chain(others.iter().map(|one| ("other_sans", format!("{};{}", one.id(), one.text()))))
        .collect()
}

pub(super) fn alternatives_of(certificate: &Certificate) -> ByField {
    let others = OtherName::all(&certificate.extensions).unwrap_or_default();
    by_field(&certificate.alt_names().unwrap_or_default(), &others)
}

/// Whether a non-empty value of `wanted` is not `present`.
pub(crate) fn lacks(present: &[String], wanted: &[String]) -> bool {
    let present = BTreeSet::from_iter(present);
    wanted.iter().any(|value| !value.is_empty() && !present.contains(value))
}

pub(crate) fn overridden(field: &str) -> String {
    format!("{field} was ignored in favor of the CSR")
}
