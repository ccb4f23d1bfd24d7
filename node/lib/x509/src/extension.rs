//! Builders for the extensions of RFC 5280. Those that hold a list return `None` for an empty one.

use std::collections::BTreeSet;
use std::net::IpAddr;

use der::asn1::OctetString;
use der::flagset::FlagSet;
use der::{Any, DecodeOwned, Encode, Sequence};
use x509_cert::ext::pkix::certpolicy::PolicyQualifierInfo;
use x509_cert::ext::pkix::constraints::name::GeneralSubtree;
use x509_cert::ext::pkix::crl::dp::DistributionPoint;
use x509_cert::ext::pkix::name::{DistributionPointName, GeneralName};
use x509_cert::ext::pkix::{AccessDescription, AuthorityKeyIdentifier, KeyUsage, NameConstraints};

use crate::alt_names::{ascii, ip_address, uri};
use crate::{AnyOid, Error, Extension, Oid, Result, oid};

/// The `keyCertSign` bit of [`key_usage`].
pub const CERT_SIGN: u16 = 1 << 5;
/// The `cRLSign` bit of [`key_usage`].
pub const CRL_SIGN: u16 = 1 << 6;

/// An extension with a value that is already encoded.
pub fn raw(id: Oid, critical: bool, value: Vec<u8>) -> Result<Extension> {
    Ok(Extension { extn_id: id, critical, extn_value: OctetString::new(value)? })
}

/// Basic constraints.
pub fn basic_constraints(ca: bool, path_length: Option<u8>) -> Result<Extension> {
    let value = BasicConstraints { ca, path_length: path_length.map(u64::from) };
    encode(oid::BASIC_CONSTRAINTS, true, &value)
}

/// The basic constraints of a CA with any path length.
pub fn ca(path_length: Option<u64>) -> Result<Extension> {
    encode(oid::BASIC_CONSTRAINTS, true, &BasicConstraints { ca: true, path_length })
}

/// The path length in the basic constraints among `extensions`.
pub fn path_length(extensions: &[Extension]) -> Option<u64> {
    decode::<BasicConstraints>(extensions, oid::BASIC_CONSTRAINTS).ok()??.path_length
}

/// The type in `x509-cert` limits the path length to 255.
#[derive(Sequence)]
pub(crate) struct BasicConstraints {
    #[asn1(default = "Default::default")]
    pub(crate) ca: bool,
    pub(crate) path_length: Option<u64>,
}

/// Key usage. `1 << n` is bit `n` of the ASN.1 definition.
pub fn key_usage(bits: u16) -> Result<Option<Extension>> {
    let usage = KeyUsage(FlagSet::new_truncated(bits));
    (bits != 0).then(|| encode(oid::KEY_USAGE, true, &usage)).transpose()
}

/// Extended key usage.
pub fn extended_key_usage(purposes: Vec<Oid>) -> Result<Option<Extension>> {
    list(oid::EXTENDED_KEY_USAGE, false, purposes)
}

/// Extended key usage with any identifiers. Time stamping makes it critical (RFC 3161, section 2.3).
pub fn any_extended_key_usage(purposes: Vec<AnyOid>) -> Result<Option<Extension>> {
    list(oid::EXTENDED_KEY_USAGE, purposes.contains(&oid::TIME_STAMPING.into()), purposes)
}

/// The extended key usages among `extensions`.
pub fn purposes(extensions: &[Extension]) -> Vec<AnyOid> {
    decode(extensions, oid::EXTENDED_KEY_USAGE).ok().flatten().unwrap_or_default()
}

/// The subject key identifier.
pub fn subject_key_id(id: &[u8]) -> Result<Extension> {
    encode(oid::SUBJECT_KEY_ID, false, &OctetString::new(id)?)
}

/// The authority key identifier.
pub fn authority_key_id(id: &[u8]) -> Result<Extension> {
    let key_identifier = Some(OctetString::new(id)?);
    let value = AuthorityKeyIdentifier { key_identifier, ..Default::default() };
    encode(oid::AUTHORITY_KEY_ID, false, &value)
}

/// Authority information access.
pub fn authority_info_access(ocsp: &[String], issuers: &[String]) -> Result<Option<Extension>> {
    let mut entries = Vec::new();
    for (access_method, urls) in [(oid::OCSP, ocsp), (oid::CA_ISSUERS, issuers)] {
        for url in urls {
            entries.push(AccessDescription { access_method, access_location: uri(url)? });
        }
    }
    list(oid::AUTHORITY_INFO_ACCESS, false, entries)
}

/// [`oid::CRL_DISTRIBUTION_POINTS`] or [`oid::FRESHEST_CRL`].
pub fn distribution_points(id: Oid, urls: &[String]) -> Result<Option<Extension>> {
    let points = urls.iter().map(|url| {
        let distribution_point = Some(DistributionPointName::FullName(vec![uri(url)?]));
        Ok(DistributionPoint { distribution_point, reasons: None, crl_issuer: None })
    });
    list(id, false, points.collect::<Result<_>>()?)
}

/// A certificate policy.
pub struct Policy<Id = Oid> {
    /// The policy's identifier.
    pub id: Id,
    /// The URL of the practice statement, or an empty string.
    pub cps: String,
    /// A notice for users, or an empty string.
    pub notice: String,
}

/// Certificate policies.
pub fn policies(policies: Vec<Policy>) -> Result<Option<Extension>> {
    any_policies(policies)
}

/// Certificate policies with either type of identifier.
pub fn any_policies(policies: Vec<Policy<impl Into<AnyOid>>>) -> Result<Option<Extension>> {
    let qualifier = |id, any| PolicyQualifierInfo { policy_qualifier_id: id, qualifier: Some(any) };
    let mut entries = Vec::new();
    for Policy { id, cps, notice } in policies {
        let mut qualifiers = Vec::new();
        if !cps.is_empty() {
            qualifiers.push(qualifier(oid::POLICY_CPS, Any::encode_from(&ascii(&cps)?)?));
        }
        if !notice.is_empty() {
            qualifiers.push(qualifier(oid::POLICY_NOTICE, Any::encode_from(&vec![notice])?));
        }
        entries.push(PolicyInformation { id: id.into(), qualifiers: non_empty(qualifiers) });
    }
    list(oid::CERTIFICATE_POLICIES, false, entries)
}

#[derive(Sequence)]
struct PolicyInformation {
    id: AnyOid,
    qualifiers: Option<Vec<PolicyQualifierInfo>>,
}

/// The permitted or excluded half of name constraints.
#[derive(Default)]
pub struct Subtrees {
    /// DNS domains.
    pub dns: Vec<String>,
    /// Email addresses or domains.
    pub emails: Vec<String>,
    /// Domains of URIs.
    pub uris: Vec<String>,
    /// Addresses with their masks.
    pub networks: Vec<[IpAddr; 2]>,
}

impl Subtrees {
    /// Skips other kinds of name.
    pub(crate) fn parse(subtrees: Option<Vec<GeneralSubtree>>) -> Option<Self> {
        let mut parsed = Self::default();
        for subtree in subtrees.unwrap_or_default() {
            match subtree.base {
                GeneralName::DnsName(text) => parsed.dns.push(text.to_string()),
                GeneralName::Rfc822Name(text) => parsed.emails.push(text.to_string()),
                GeneralName::UniformResourceIdentifier(text) => parsed.uris.push(text.to_string()),
                GeneralName::IpAddress(octets) => {
                    let (address, mask) = octets.as_bytes().split_at(octets.as_bytes().len() / 2);
                    parsed.networks.push([ip_address(address).ok()?, ip_address(mask).ok()?]);
                }
                _ => {}
            }
        }
        Some(parsed)
    }

    fn encode(self) -> Result<Option<Vec<GeneralSubtree>>> {
        let Self { dns, emails, uris, networks } = self;
        let mut names = Vec::new();
        for domain in &dns {
            names.push(GeneralName::DnsName(ascii(domain)?));
        }
        for network in networks {
            let octets = network.map(|address| match address {
                IpAddr::V4(v4) => v4.octets().to_vec(),
                IpAddr::V6(v6) => v6.octets().to_vec(),
            });
            names.push(GeneralName::IpAddress(OctetString::new(octets.concat())?));
        }
        for email in &emails {
            names.push(GeneralName::Rfc822Name(ascii(email)?));
        }
        for domain in &uris {
            names.push(uri(domain)?);
        }
        let subtree = |base| GeneralSubtree { base, minimum: 0, maximum: None };
        Ok(non_empty(names.into_iter().map(subtree).collect()))
    }
}

/// Name constraints.
pub fn name_constraints(permitted: Subtrees, excluded: Subtrees) -> Result<Option<Extension>> {
    match (permitted.encode()?, excluded.encode()?) {
        (None, None) => Ok(None),
        (permitted_subtrees, excluded_subtrees) => {
            let value = NameConstraints { permitted_subtrees, excluded_subtrees };
            encode(oid::NAME_CONSTRAINTS, true, &value).map(Some)
        }
    }
}

pub(crate) fn encode(id: Oid, critical: bool, value: &impl Encode) -> Result<Extension> {
    raw(id, critical, value.to_der()?)
}

pub(crate) fn list<T: Encode>(id: Oid, critical: bool, items: Vec<T>) -> Result<Option<Extension>> {
    non_empty(items).map(|items| encode(id, critical, &items)).transpose()
}

pub(crate) fn decode<T>(extensions: &[Extension], id: Oid) -> Result<Option<T>>
where
    T: DecodeOwned<Error = der::Error>,
{
    let found = extensions.iter().find(|extension| extension.extn_id == id);
    Ok(found.map(|extension| T::from_der(extension.extn_value.as_bytes())).transpose()?)
}

/// Parsers disagree on which copy of a repeated extension counts, so none is accepted.
pub(crate) fn unique(extensions: Vec<Extension>) -> Result<Vec<Extension>> {
    let mut seen = BTreeSet::new();
    match extensions.iter().find(|extension| !seen.insert(extension.extn_id)) {
        Some(repeated) => Err(Error::new(format!("extension {} is repeated", repeated.extn_id))),
        None => Ok(extensions),
    }
}

pub(crate) fn non_empty<T>(items: Vec<T>) -> Option<Vec<T>> {
    (!items.is_empty()).then_some(items)
}
