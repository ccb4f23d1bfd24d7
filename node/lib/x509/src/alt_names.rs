//! Subject alternative names.

use std::net::IpAddr;

use der::asn1::Ia5String;
use der::{Any, Tag};
use x509_cert::ext::pkix::name::{GeneralName, OtherName};

use crate::{Error, Extension, Name, Oid, Result, extension, name, oid};

/// The subject alternative names of a certificate or CSR.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AltNames {
    /// Host names.
    pub dns: Vec<String>,
    /// Email addresses.
    pub emails: Vec<String>,
    /// IP addresses.
    pub ips: Vec<IpAddr>,
    /// URIs.
    pub uris: Vec<String>,
    /// `otherName` entries that hold a string.
    pub others: Vec<(Oid, String)>,
    /// The number of parsed entries of any other kind. They are never encoded.
    pub unsupported: usize,
}

impl AltNames {
    /// The number of names.
    pub fn count(&self) -> usize {
        let texts = self.dns.len() + self.emails.len() + self.uris.len();
        texts + self.ips.len() + self.others.len() + self.unsupported
    }

    /// The extension, unless there are no names. It is critical if `subject` is empty.
    pub fn to_extension(&self, subject: &Name) -> Result<Option<Extension>> {
        let is_critical = subject.as_bytes().is_empty();
        extension::list(oid::SUBJECT_ALT_NAME, is_critical, self.general_names()?)
    }

    pub(crate) fn parse(extensions: &[Extension]) -> Result<Self> {
        let mut names = Self::default();
        let all: Option<Vec<GeneralName>> = extension::decode(extensions, oid::SUBJECT_ALT_NAME)?;
        for entry in all.unwrap_or_default() {
            match entry {
                GeneralName::DnsName(text) => names.dns.push(text.to_string()),
                GeneralName::Rfc822Name(text) => names.emails.push(text.to_string()),
                GeneralName::UniformResourceIdentifier(text) => names.uris.push(text.to_string()),
                GeneralName::IpAddress(bytes) => names.ips.push(ip_address(bytes.as_bytes())?),
                GeneralName::OtherName(other) => match name::text(&other.value) {
                    Some(text) => names.others.push((other.type_id, text)),
                    None => names.unsupported += 1,
                },
                _ => names.unsupported += 1,
            }
        }
        Ok(names)
    }

    pub(crate) fn general_names(&self) -> Result<Vec<GeneralName>> {
        let others = self.others.iter().map(|(type_id, text)| {
            let value = Any::new(Tag::Utf8String, text.as_bytes())?;
            Ok(GeneralName::OtherName(OtherName { type_id: *type_id, value }))
        });
        others
            .chain(self.dns.iter().map(|name| ascii(name).map(GeneralName::DnsName)))
            .chain(self.emails.iter().map(|name| ascii(name).map(GeneralName::Rfc822Name)))
            .chain(self.ips.iter().map(|address| Ok((*address).into())))
            .chain(self.uris.iter().map(|text| uri(text)))
            .collect()
    }
}

pub(crate) fn uri(text: &str) -> Result<GeneralName> {
    ascii(text).map(GeneralName::UniformResourceIdentifier)
}

pub(crate) fn ascii(text: &str) -> Result<Ia5String> {
    Ia5String::new(text)
        .map_err(|_| Error::new("host names, email addresses and URIs must be ASCII"))
}

pub(crate) fn ip_address(bytes: &[u8]) -> Result<IpAddr> {
    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from))
        .map_err(|_| Error::new("an IP address has neither 4 nor 16 bytes"))
}
