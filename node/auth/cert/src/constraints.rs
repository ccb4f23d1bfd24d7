//! A role's constraints on names and extensions, and the metadata of a login.

use std::collections::BTreeMap;

use conclave_mount::pattern::matches_glob;
use conclave_x509::{Certificate, Oid, colon_hex, oid};
use der::asn1::{AnyRef, BmpString};
use der::{Decode, Tag, Tagged};

use crate::roles::RoleRecord;

/// Every constraint that is set must match at least one value of the certificate.
pub(crate) fn are_met(role: &RoleRecord, leaf: &Certificate) -> bool {
    let Ok(alt) = leaf.alt_names() else { return false };
    let common_name = vec![leaf.subject.common_name()];
    let constraints = [
        (&role.allowed_names, [&common_name[..], &alt.dns, &alt.emails].concat()),
        (&role.allowed_common_names, common_name),
        (&role.allowed_dns_sans, alt.dns),
        (&role.allowed_email_sans, alt.emails),
        (&role.allowed_uri_sans, alt.uris),
        (&role.allowed_organizations, leaf.subject.values(oid::ORGANIZATION)),
        (&role.allowed_organizational_units, leaf.subject.values(oid::ORGANIZATIONAL_UNIT)),
    ];
    let has_names = constraints.iter().all(|(globs, values)| {
        globs.is_empty()
            || globs.iter().any(|glob| values.iter().any(|value| matches_glob(glob, value)))
    });
    has_names
        && role
            .required_extensions
            .iter()
            .all(|text| RequiredExtension::parse(text).is_some_and(|required| required.is_in(leaf)))
}

/// Identifies the certificate, and adds those of the named extensions that it has.
pub(crate) fn metadata(leaf: &Certificate, extensions: &[String]) -> BTreeMap<String, String> {
    let standard = [
        ("common_name", leaf.subject.common_name()),
        ("serial_number", leaf.serial.to_decimal()),
        ("subject_key_id", colon_hex(&leaf.subject_key_id().unwrap_or_default())),
        ("authority_key_id", colon_hex(&leaf.authority_key_id().unwrap_or_default())),
    ];
    // Identity templates separate their parts with dots.
    let custom = extensions
        .iter()
        .filter_map(|id| Some((id.replace('.', "-"), text(value(leaf, Oid::new(id).ok()?)?))));
    custom.chain(standard.map(|(name, value)| (name.to_owned(), value))).collect()
}

/// `OID:GLOB` for a string extension, or `hex:OID:GLOB` for the DER of any other.
pub(crate) struct RequiredExtension<'a> {
    id: Oid,
    glob: &'a str,
    is_hex: bool,
}

impl<'a> RequiredExtension<'a> {
    pub(crate) fn parse(text: &'a str) -> Option<Self> {
        let hex = text.strip_prefix("hex:");
        let (id, glob) = hex.unwrap_or(text).split_once(':')?;
        Some(Self { id: Oid::new(id).ok()?, glob, is_hex: hex.is_some() })
    }

    fn is_in(&self, leaf: &Certificate) -> bool {
        value(leaf, self.id).is_some_and(|der| match self.is_hex {
            true => matches_glob(&self.glob.to_lowercase(), &hex::encode(der)),
            false => matches_glob(self.glob, &text(der)),
        })
    }
}

fn value(leaf: &Certificate, id: Oid) -> Option<&[u8]> {
    Some(leaf.extension(id)?.extn_value.as_bytes())
}

/// Empty if the value is not an ASN.1 string.
fn text(der: &[u8]) -> String {
    let decoded = AnyRef::from_der(der).ok().and_then(|any| match any.tag() {
        Tag::Utf8String
        | Tag::PrintableString
        | Tag::Ia5String
        | Tag::TeletexString
        | Tag::NumericString => String::from_utf8(any.value().to_vec()).ok(),
        _ => BmpString::from_der(der).ok().map(|text| text.to_string()),
    });
    decoded.unwrap_or_default()
}
