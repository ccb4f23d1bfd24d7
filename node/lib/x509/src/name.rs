//! Distinguished names.

use std::fmt;

use der::asn1::{BmpString, PrintableStringRef};
use der::{Any, Sequence, Tag, Tagged};
use x509_cert::attr::AttributeTypeAndValue;
use x509_cert::name::RdnSequence;

use crate::canonical_name::elements;
use crate::{AnyOid, Error, Oid, Result, oid};

/// A subject or issuer. It keeps its encoding, because verifiers compare names byte by byte.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Name(pub(crate) Any);

impl Name {
    /// Builds a name with one relative name per attribute. Empty values are left out.
    pub fn new<'a>(attributes: impl IntoIterator<Item = (Oid, &'a [String])>) -> Result<Self> {
        let mut sequence = RdnSequence::default();
        for (oid, values) in attributes {
            let mut set = Vec::new();
            for value in values.iter().filter(|value| !value.is_empty()) {
                let is_printable = PrintableStringRef::new(value).is_ok();
                let tag = if is_printable { Tag::PrintableString } else { Tag::Utf8String };
                let member = AttributeTypeAndValue { oid, value: Any::new(tag, value.as_bytes())? };
                if !set.contains(&member) {
                    set.push(member);
                }
            }
            if !set.is_empty() {
                sequence.push(set.try_into()?);
            }
        }
        Ok(Self(Any::encode_from(&sequence)?))
    }

    pub(crate) fn parse(encoded: Any) -> Result<Self> {
        let name = Self(encoded);
        name.members().ok_or_else(|| Error::new("a distinguished name is malformed"))?;
        Ok(name)
    }

    /// The encoded relative names; empty if there are none.
    pub fn as_bytes(&self) -> &[u8] {
        self.0.value()
    }

    /// The last common name, or an empty string.
    pub fn common_name(&self) -> String {
        self.values(oid::COMMON_NAME).pop().unwrap_or_default()
    }

    /// Every value of an attribute.
    pub fn values(&self, attribute: Oid) -> Vec<String> {
        let wanted = AnyOid::from(attribute);
        let members = self.members().into_iter().flatten();
        members.filter(|one| one.id == wanted).filter_map(|one| text(&one.value)).collect()
    }

    /// Every attribute, in order. A value that is not a string is in hexadecimal, after `#`.
    pub fn attributes(&self) -> Vec<(AnyOid, String)> {
        let members = self.members().into_iter().flatten();
        let show =
            |any: &Any| text(any).unwrap_or_else(|| format!("#{}", hex::encode(any.value())));
        members.map(|Attribute { id, value }| (id, show(&value))).collect()
    }

    fn members(&self) -> Option<Vec<Attribute>> {
        let mut members = Vec::new();
        for set in self.0.decode_as::<Vec<Any>>().ok()? {
            for member in elements(set.value()).filter(|_| set.tag() == Tag::Set)? {
                members.push(member.decode_as().ok()?);
            }
        }
        Some(members)
    }
}

/// RFC 4514.
impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Ok(sequence) = self.0.decode_as::<RdnSequence>() {
            return sequence.fmt(f);
        }
        let pairs = self.attributes().into_iter().rev().map(|(id, value)| format!("{id}={value}"));
        f.write_str(&Vec::from_iter(pairs).join(","))
    }
}

#[derive(Sequence)]
struct Attribute {
    id: AnyOid,
    value: Any,
}

/// The content of any ASN.1 string type.
pub(crate) fn text(value: &Any) -> Option<String> {
    match value.tag() {
        Tag::BmpString => value.decode_as::<BmpString>().ok().map(|text| text.to_string()),
        Tag::TeletexString => Some(value.value().iter().copied().map(char::from).collect()),
        Tag::Utf8String | Tag::PrintableString | Tag::Ia5String | Tag::NumericString => {
            String::from_utf8(value.value().to_vec()).ok()
        }
        _ => None,
    }
}
