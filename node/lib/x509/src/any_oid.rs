//! Object identifiers and extensions beyond the range of [`Oid`].
//!
//! [`Oid`] can be a constant, but holds at most 39 bytes, arcs of 32 bits, and second arcs below 40.
//! Active Directory's identifiers are longer, those below `2.25` are UUIDs, and examples use `2.999`.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use der::asn1::OctetString;
use der::{DecodeValue, EncodeValue, FixedTag, Header, Length, Reader, Sequence, Tag, Writer};

use crate::{Error, Extension, Oid, Result};

/// An object identifier of up to 255 bytes, with arcs of up to 128 bits.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct AnyOid(Vec<u8>);

impl AnyOid {
    /// The same identifier as an [`Oid`], if it fits.
    pub fn to_oid(&self) -> Option<Oid> {
        Oid::from_bytes(&self.0).ok()
    }

    pub(crate) fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// The base-128 numbers of X.690, section 8.19. The first one combines two arcs.
    fn numbers(&self) -> Option<Vec<u128>> {
        let number = |digits: &[u8]| {
            let is_valid = digits.first() != Some(&MORE) && digits.last() < Some(&MORE);
            let add = |sum: u128, digit: &u8| {
                sum.checked_mul(128).map(|sum| sum + u128::from(digit & !MORE))
            };
            digits.iter().try_fold(0, add).filter(|_| is_valid)
        };
        self.0.split_inclusive(|digit| *digit < MORE).map(number).collect()
    }
}

impl From<Oid> for AnyOid {
    fn from(oid: Oid) -> Self {
        Self(oid.as_bytes().to_vec())
    }
}

impl FromStr for AnyOid {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let invalid = || Error::new("not an OID such as 1.3.6.1");
        let arcs = text.split('.').take(BYTES_MAX + 2).map(|arc| arc.parse::<u128>().ok());
        let arcs = arcs.collect::<Option<Vec<_>>>().ok_or_else(invalid)?;
        let first = match arcs[..] {
            [root @ 0..2, second @ 0..40, ..] => Some(root * 40 + second),
            [2, second, ..] => second.checked_add(80),
            _ => None,
        };
        let mut bytes = Vec::new();
        for number in [first.ok_or_else(invalid)?].iter().chain(&arcs[2..]) {
            for place in (0..=number.checked_ilog(128).unwrap_or(0)).rev() {
                let digit = (number >> (7 * place)) as u8 & !MORE;
                bytes.push(if place == 0 { digit } else { digit | MORE });
            }
        }
        if bytes.len() > BYTES_MAX {
            return Err(Error::new(format!("an OID is longer than {BYTES_MAX} bytes")));
        }
        Ok(Self(bytes))
    }
}

impl fmt::Display for AnyOid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut numbers = self.numbers().unwrap_or_default().into_iter();
        let first = numbers.next().unwrap_or(0);
        let root = (first / 40).min(2);
        write!(f, "{root}.{}", first - root * 40)?;
        numbers.try_for_each(|arc| write!(f, ".{arc}"))
    }
}

impl FixedTag for AnyOid {
    const TAG: Tag = Tag::ObjectIdentifier;
}

impl<'a> DecodeValue<'a> for AnyOid {
    type Error = der::Error;

    fn decode_value<R: Reader<'a>>(reader: &mut R, header: Header) -> der::Result<Self> {
        let oid = Self(reader.read_slice(header.length())?.to_vec());
        let is_valid = (1..=BYTES_MAX).contains(&oid.0.len()) && oid.numbers().is_some();
        if is_valid { Ok(oid) } else { Err(reader.error(der::ErrorKind::OidMalformed)) }
    }
}

impl EncodeValue for AnyOid {
    fn value_len(&self) -> der::Result<Length> {
        Length::try_from(self.0.len())
    }

    fn encode_value(&self, writer: &mut impl Writer) -> der::Result<()> {
        writer.write(&self.0)
    }
}

/// An extension with any identifier.
#[derive(Debug, Clone, PartialEq, Eq, Sequence)]
pub struct AnyExtension {
    /// The extension's type.
    pub id: AnyOid,
    #[asn1(default = "Default::default")]
    critical: bool,
    /// The encoded value.
    pub value: OctetString,
}

impl From<Extension> for AnyExtension {
    fn from(extension: Extension) -> Self {
        let Extension { extn_id, critical, extn_value } = extension;
        Self { id: extn_id.into(), critical, value: extn_value }
    }
}

impl AnyExtension {
    /// Separates the extensions whose identifiers fit an [`Oid`] from the others.
    ///
    /// None of the others may be critical, because callers that ignore them would accept too much.
    /// Parsers disagree on which copy of a repeated extension counts, so none is accepted.
    pub(crate) fn split(all: Vec<Self>) -> Result<(Vec<Extension>, Vec<Self>)> {
        let (mut seen, mut fitting, mut others) = (BTreeSet::new(), Vec::new(), Vec::new());
        for Self { id, critical, value } in all {
            if !seen.insert(id.clone()) {
                return Err(Error::new(format!("extension {id} is repeated")));
            }
            match id.to_oid() {
                Some(extn_id) => fitting.push(Extension { extn_id, critical, extn_value: value }),
                None if !critical => others.push(Self { id, critical, value }),
                None => return Err(Error::new(format!("critical extension {id} is unsupported"))),
            }
        }
        Ok((fitting, others))
    }
}

/// Set in every digit of a number except the last.
const MORE: u8 = 0x80;
const BYTES_MAX: usize = 255;

#[cfg(test)]
mod tests {
    use der::{Decode, Encode};

    use super::*;

    #[test]
    fn identifiers_keep_their_arcs() {
        let uuid = format!("2.25.{}", u128::MAX);
        for text in
            ["0.0", "1.2.840.113549", "2.999.0", &uuid, &format!("1.3{}", ".200".repeat(99))]
        {
            let oid: AnyOid = text.parse().unwrap();
            assert_eq!(AnyOid::from_der(&oid.to_der().unwrap()).unwrap().to_string(), text);
            assert_eq!(oid.to_oid(), Oid::new(text).ok());
        }
        assert_eq!("2.999.3".parse::<AnyOid>().unwrap().0, [0x88, 0x37, 3]);
    }

    #[test]
    fn malformed_identifiers_are_errors() {
        for text in ["", "1", "1.", "1..2", "3.1", "1.40", "1.x", &format!("1{}", ".1".repeat(256))]
        {
            assert!(text.parse::<AnyOid>().is_err(), "{text}");
        }
        for der in [&[6, 0][..], &[6, 2, 0x2a, 0x81], &[6, 3, 0x2a, 0x80, 1]] {
            assert!(AnyOid::from_der(der).is_err(), "{der:?}");
        }
    }
}
