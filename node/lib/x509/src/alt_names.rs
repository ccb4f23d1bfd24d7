//! Subject alternative names.

use std::net::IpAddr;

use der::asn1::{AnyRef, Ia5String};
use der::{Any, Decode, Encode, Tag, TagNumber, Tagged};
use x509_cert::ext::pkix::name::{self as pkix, GeneralName};

use crate::canonical_name::elements;
use crate::{AnyOid, Error, Extension, Name, Oid, Result, extension, name, oid};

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
    /// The number of other parsed entries, such as an [`OtherName`] whose type exceeds [`Oid`]. They
    /// are never encoded.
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
        for entry in entries(extensions)? {
            let text = || Ia5String::new(entry.value()).map(|text| text.to_string());
            let Tag::ContextSpecific { number: TagNumber(number), constructed } = entry.tag()
            else {
                return Err(malformed());
            };
            match (number, constructed) {
                (0, true) => match OtherName::parse(&entry)?.map(|one| (one.id.to_oid(), one.text))
                {
                    Some((Some(id), text)) => names.others.push((id, text)),
                    _ => names.unsupported += 1,
                },
                (1, false) => names.emails.push(text()?),
                (2, false) => names.dns.push(text()?),
                (6, false) => names.uris.push(text()?),
                (7, false) => names.ips.push(ip_address(entry.value())?),
                (3..=5, true) | (8, false) => names.unsupported += 1,
                _ => return Err(malformed()),
            }
        }
        Ok(names)
    }

    fn general_names(&self) -> Result<Vec<GeneralName>> {
        let others = self.others.iter().map(|(type_id, text)| {
            let value = Any::new(Tag::Utf8String, text.as_bytes())?;
            Ok(GeneralName::OtherName(pkix::OtherName { type_id: *type_id, value }))
        });
        others
            .chain(self.dns.iter().map(|name| ascii(name).map(GeneralName::DnsName)))
            .chain(self.emails.iter().map(|name| ascii(name).map(GeneralName::Rfc822Name)))
            .chain(self.ips.iter().map(|address| Ok((*address).into())))
            .chain(self.uris.iter().map(|text| uri(text)))
            .collect()
    }
}

/// An `otherName` that holds a string. A parsed one keeps its string type.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OtherName {
    id: AnyOid,
    text: String,
    value: Any,
}

impl OtherName {
    /// A name with a UTF-8 string.
    pub fn new(id: AnyOid, text: &str) -> Result<Self> {
        Ok(Self { id, text: text.into(), value: Any::new(Tag::Utf8String, text.as_bytes())? })
    }

    /// Those among the alternative names in `extensions`.
    pub fn all(extensions: &[Extension]) -> Result<Vec<Self>> {
        let entries = entries(extensions)?.into_iter().filter(|entry| entry.tag() == ZERO);
        entries.filter_map(|entry| Self::parse(&entry).transpose()).collect()
    }

    /// An extension with `names`, followed by the alternative names in `extensions`. It is critical
    /// if `subject` is empty or the existing one is critical.
    pub fn prepend(
        names: &[Self],
        extensions: &[Extension],
        subject: &Name,
    ) -> Result<Option<Extension>> {
        let mut all = names.iter().map(Self::encode).collect::<Result<Vec<_>>>()?;
        all.extend(entries(extensions)?);
        let is_critical = subject.as_bytes().is_empty()
            || extensions.iter().any(|one| one.extn_id == oid::SUBJECT_ALT_NAME && one.critical);
        extension::list(oid::SUBJECT_ALT_NAME, is_critical, all)
    }

    /// The name's type.
    pub fn id(&self) -> &AnyOid {
        &self.id
    }

    /// The string.
    pub fn text(&self) -> &str {
        &self.text
    }

    fn parse(entry: &Any) -> Result<Option<Self>> {
        let fields = elements(entry.value()).unwrap_or_default();
        let [id, wrapped] = fields[..] else { return Err(malformed()) };
        let (id, value) = (id.decode_as()?, Any::from(AnyRef::from_der(wrapped.value())?));
        Ok(name::text(&value).map(|text| Self { id, text, value }))
    }

    fn encode(&self) -> Result<Any> {
        let wrapped = Any::new(ZERO, self.value.to_der()?)?;
        Ok(Any::new(ZERO, [self.id.to_der()?, wrapped.to_der()?].concat())?)
    }
}

fn entries(extensions: &[Extension]) -> Result<Vec<Any>> {
    Ok(extension::decode(extensions, oid::SUBJECT_ALT_NAME)?.unwrap_or_default())
}

fn malformed() -> Error {
    Error::new("an alternative name is malformed")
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

/// The tag of an `otherName`, and of its value.
const ZERO: Tag = Tag::ContextSpecific { constructed: true, number: TagNumber(0) };
