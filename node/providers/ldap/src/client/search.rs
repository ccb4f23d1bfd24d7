//! Searches (RFC 4511, section 4.5) with paged results (RFC 2696). Referrals are not followed.

use std::cell::Cell;

use bytes::BytesMut;
use ldap3::asn1::{ASNTag, write};

use super::ber::{
    self, ENUMERATED, Encoded, Reader, SEQUENCE, STRING, constructed, integer, primitive, string,
};
use super::{Attribute, Client, Error};

#[derive(Clone, Copy)]
pub(crate) enum Scope {
    Base = 0,
    Subtree = 2,
}

pub(crate) struct Filter(Encoded);

pub(crate) struct Entry {
    pub(crate) dn: String,
    pub(crate) attributes: Vec<Attribute>,
}

impl Client {
    /// Returns the matching entries with one attribute; `*` selects all and `1.1` none.
    pub(crate) async fn search(
        &mut self,
        base: &str,
        scope: Scope,
        filter: &Filter,
        attribute: &str,
    ) -> Result<Vec<Entry>, Error> {
        let (no_limit, with_values) = (integer(0), primitive(ber::BOOLEAN, [0]));
        let fields = [
            string(base),
            primitive(ENUMERATED, [scope as u8]),
            primitive(ENUMERATED, [self.dereference]),
            no_limit.clone(),
            no_limit,
            with_values,
            filter.0.clone(),
            constructed(SEQUENCE, &[string(attribute)]),
        ];
        let (mut entries, mut cookie) = (Vec::new(), Vec::new());
        loop {
            let controls = page_control(self.page_size, &cookie);
            let page = self.exchange(constructed(SEARCH, &fields), controls).await?;
            entries.extend(page.entries);
            cookie = next_cookie(&page.controls)?;
            if cookie.is_empty() {
                return Ok(entries);
            }
        }
    }

    /// Returns the entry `dn`, if it exists.
    pub(crate) async fn read(&mut self, dn: &str, attribute: &str) -> Result<Option<Entry>, Error> {
        let any = Filter(primitive(PRESENT, "objectClass"));
        match self.search(dn, Scope::Base, &any, attribute).await {
            Err(error) if error.is(&[Error::NO_SUCH_OBJECT]) => Ok(None),
            entries => Ok(entries?.pop()),
        }
    }
}

impl Filter {
    /// Parses RFC 4515 syntax. Like Vault, it allows extra parentheses around the filter.
    pub(crate) fn parse(mut text: &str) -> Option<Self> {
        while text.starts_with("((") {
            text = text[1..].strip_suffix(')')?;
        }
        // The parser recurses once per operator.
        if ["(&", "(|", "(!"].iter().flat_map(|open| text.matches(open)).count() > OPERATORS_MAX {
            return None;
        }
        let mut encoded = BytesMut::new();
        write::encode_into(&mut encoded, ldap3::parse_filter(text).ok()?.into_structure()).ok()?;
        Some(Self(encoded.to_vec().into()))
    }

    pub(crate) fn equal(attribute: &str, value: &str) -> Self {
        Self(constructed(EQUAL, &[string(attribute), string(value)]))
    }

    pub(crate) fn or(self, other: Self) -> Self {
        Self(constructed(OR, &[self.0, other.0]))
    }
}

impl Entry {
    /// The values of an attribute, or of all for `*`.
    pub(crate) fn values(&self, name: &str) -> impl Iterator<Item = &Vec<u8>> {
        let attributes = self.attributes.iter();
        let named = attributes.filter(move |it| name == "*" || it.name.eq_ignore_ascii_case(name));
        named.flat_map(|attribute| &attribute.values)
    }

    /// Those [values](Entry::values) that are UTF-8.
    pub(crate) fn texts(&self, name: &str) -> impl Iterator<Item = &str> {
        self.values(name).filter_map(|value| str::from_utf8(value).ok())
    }

    pub(super) fn decode(mut entry: Reader<'_>, budget: &Cell<usize>) -> Result<Self, Error> {
        let dn = entry.text()?;
        let attributes = entry.take(SEQUENCE)?.all(budget, |list| {
            let mut attribute = list.take(SEQUENCE)?;
            let name = attribute.text()?;
            let values =
                attribute.take(ber::SET)?.all(budget, |set| Ok(set.take(STRING)?.0.to_vec()))?;
            Ok(Attribute { name, values })
        })?;
        Ok(Self { dn, attributes })
    }
}

fn page_control(size: u32, cookie: &[u8]) -> Encoded {
    if size == 0 {
        return Encoded::default();
    }
    let value = constructed(SEQUENCE, &[integer(size), string(cookie)]);
    constructed(CONTROLS, &[constructed(SEQUENCE, &[string(PAGED_RESULTS), string(value)])])
}

/// Empty after the last page.
fn next_cookie(controls: &[u8]) -> Result<Vec<u8>, Error> {
    if controls.is_empty() {
        return Ok(Vec::new());
    }
    let budget = &Cell::new(CONTROL_ELEMENTS_MAX);
    for mut control in Reader(controls).take(CONTROLS)?.all(budget, |list| list.take(SEQUENCE))? {
        if control.text()? == PAGED_RESULTS {
            // The value follows an optional criticality.
            let (_, mut value) =
                control.all(budget, Reader::any)?.pop().ok_or_else(Error::malformed)?;
            let mut value = value.take(SEQUENCE)?;
            value.take(ber::INTEGER)?;
            return Ok(value.take(STRING)?.0.to_vec());
        }
    }
    Ok(Vec::new())
}

const OPERATORS_MAX: usize = 100;
const CONTROL_ELEMENTS_MAX: usize = 64;

const SEARCH: u8 = 0x63;
const CONTROLS: u8 = 0xa0;
const OR: u8 = 0xa1;
const EQUAL: u8 = 0xa3;
const PRESENT: u8 = 0x87;
const PAGED_RESULTS: &str = "1.2.840.113556.1.4.319";
