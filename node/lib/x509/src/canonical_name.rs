//! Comparison of distinguished names (RFC 5280, section 7.1).

use der::asn1::AnyRef;
use der::{Any, Decode, Reader, SliceReader};

use crate::{Name, name};

/// A name in which string types, letter case and insignificant spaces make no difference.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CanonicalName(Vec<Vec<Attribute>>);

/// An attribute's type and value.
type Attribute = (Vec<u8>, Value);

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Value {
    Text(String),
    Bytes(Vec<u8>),
}

impl CanonicalName {
    /// Parses relative names, as [`Name::as_bytes`] returns them.
    pub fn parse(relative_names: &[u8]) -> Option<Self> {
        let sets = elements(relative_names)?.into_iter().map(|set| {
            let attributes = elements(set.value())?.into_iter().map(attribute);
            let mut attributes = attributes.collect::<Option<Vec<_>>>()?;
            attributes.sort_unstable();
            Some(attributes)
        });
        sets.collect::<Option<_>>().map(Self)
    }

    pub(crate) fn is_within(&self, base: &Self) -> bool {
        self.0.starts_with(&base.0)
    }
}

impl Name {
    /// The form for comparisons, unless the name is malformed.
    pub fn canonical(&self) -> Option<CanonicalName> {
        CanonicalName::parse(self.as_bytes())
    }

    /// Whether both name the same party, even if their encodings differ.
    pub fn matches(&self, other: &Self) -> bool {
        self == other || self.canonical().is_some_and(|this| Some(this) == other.canonical())
    }
}

fn attribute(pair: AnyRef<'_>) -> Option<Attribute> {
    let [id, value] = elements(pair.value())?[..] else { return None };
    let value = match name::text(&Any::from(value)) {
        Some(text) => Value::Text(Vec::from_iter(text.split_whitespace()).join(" ").to_lowercase()),
        None => Value::Bytes(value.value().to_vec()),
    };
    Some((id.value().to_vec(), value))
}

/// Splits the content of a constructed value.
pub(crate) fn elements(content: &[u8]) -> Option<Vec<AnyRef<'_>>> {
    let (mut reader, mut elements) = (SliceReader::new(content).ok()?, Vec::new());
    while !reader.is_finished() {
        elements.push(AnyRef::decode(&mut reader).ok()?);
    }
    Some(elements)
}
