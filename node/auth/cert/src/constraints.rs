//! A role's constraints on names and extensions, and the metadata of a login.

use std::collections::BTreeMap;

use conclave_mount::pattern::matches_glob;
use conclave_x509::{AnyOid, Certificate, colon_hex, oid};
use der::asn1::{AnyRef, BmpString};
use der::{Decode, Tag, Tagged};

use crate::roles::RoleRecord;

/// Every constraint that is set must match at least one value of the certificate. The error is a
/// cause for the log.
pub(crate) fn check(role: &RoleRecord, leaf: &Certificate) -> Result<(), String> {
    let alt = leaf.alt_names().map_err(|error| format!("invalid alternative names: {error}"))?;
    let common_name = vec![leaf.subject.common_name()];
    let names = [&common_name[..], &alt.dns, &alt.emails].concat();
    let [organizations, units] =
        [oid::ORGANIZATION, oid::ORGANIZATIONAL_UNIT].map(|id| leaf.subject.values(id));
    let unmet = |field| Err(format!("the certificate does not match the role's '{field}'"));
    for (field, globs, values) in [
        ("allowed_names", &role.allowed_names, names),
        ("allowed_common_names", &role.allowed_common_names, common_name),
        ("allowed_dns_sans", &role.allowed_dns_sans, alt.dns),
        ("allowed_email_sans", &role.allowed_email_sans, alt.emails),
        ("allowed_uri_sans", &role.allowed_uri_sans, alt.uris),
        ("allowed_organizations", &role.allowed_organizations, organizations),
        ("allowed_organizational_units", &role.allowed_organizational_units, units),
    ] {
        let matches = |glob: &String| values.iter().any(|value| matches_glob(glob, value));
        if !globs.is_empty() && !globs.iter().any(matches) {
            return unmet(field);
        }
    }
    let is_present =
        |text: &String| RequiredExtension::parse(text).is_some_and(|it| it.is_in(leaf));
    match role.required_extensions.iter().all(is_present) {
        true => Ok(()),
        false => unmet("required_extensions"),
    }
}

/// The name of the entity alias: the common name, or else the first alternative name that the role
/// lists. The role does not vouch for the other names.
pub(crate) fn alias(role: &RoleRecord, leaf: &Certificate) -> Option<String> {
    let common_name = leaf.subject.common_name();
    if !common_name.is_empty() {
        return Some(common_name);
    }
    let alt = leaf.alt_names().ok()?;
    let lists = [
        (&role.allowed_uri_sans, alt.uris),
        (&role.allowed_dns_sans, alt.dns),
        (&role.allowed_email_sans, alt.emails),
    ];
    lists.into_iter().find_map(|(globs, names)| {
        let is_listed = |name: &String| globs.iter().any(|glob| matches_glob(glob, name));
        names.into_iter().filter(|name| !name.is_empty()).find(is_listed)
    })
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
        .filter_map(|id| Some((id.replace('.', "-"), text(&value(leaf, &id.parse().ok()?)?))));
    custom.chain(standard.map(|(name, value)| (name.to_owned(), value))).collect()
}

/// `OID:GLOB` for a string extension, or `hex:OID:GLOB` for the DER of any other.
pub(crate) struct RequiredExtension<'a> {
    id: AnyOid,
    glob: &'a str,
    is_hex: bool,
}

impl<'a> RequiredExtension<'a> {
    pub(crate) fn parse(text: &'a str) -> Option<Self> {
        let hex = text.strip_prefix("hex:");
        let (id, glob) = hex.unwrap_or(text).split_once(':')?;
        Some(Self { id: id.parse().ok()?, glob, is_hex: hex.is_some() })
    }

    fn is_in(&self, leaf: &Certificate) -> bool {
        value(leaf, &self.id).is_some_and(|der| match self.is_hex {
            true => matches_glob(&self.glob.to_lowercase(), &hex::encode(der)),
            false => matches_glob(self.glob, &text(&der)),
        })
    }
}

fn value(leaf: &Certificate, id: &AnyOid) -> Option<Vec<u8>> {
    let value = match id.to_oid() {
        Some(id) => leaf.extension(id)?.extn_value.clone(),
        None => leaf.other_extensions().ok()?.into_iter().find(|other| other.id == *id)?.value,
    };
    Some(value.as_bytes().to_vec())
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
