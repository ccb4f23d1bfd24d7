//! One certificate of a path, and the checks that need no other.

use std::sync::OnceLock;

use der::asn1::{AnyRef, BitStringRef};
use der::{Any, Tag};
use x509_parser::asn1_rs::{self, FromDer};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{GeneralName, X509Extension};
use x509_parser::x509::{X509Name, X509Version};

use super::rules::{self, ANY_PURPOSE, RESTRICTING, decode};
use super::{Fault, Options, Refusal};
use crate::extension::BasicConstraints;
use crate::policies::Extensions;
use crate::{CanonicalName, Name, Oid, oid};

/// A certificate of any version, as the validator reads it.
///
/// Its parser is lenient, because [`Certificate`](crate::Certificate) refuses the irregular
/// certificates of many devices, whose keys are needed even if verification is off.
pub struct Link<'a> {
    pub(super) parsed: X509Certificate<'a>,
    pub(super) issuer: Name,
    subject: Name,
    canonical_issuer: OnceLock<Option<CanonicalName>>,
}

impl<'a> Link<'a> {
    /// Parses DER. Parsing does not verify it.
    pub fn parse(der: &'a [u8]) -> Result<Self, Fault> {
        let Ok(([], parsed)) = X509Certificate::from_der(der) else { return Err(Fault::Malformed) };
        let names = name(parsed.subject()).zip(name(parsed.issuer()));
        let (subject, issuer) = names.ok_or(Fault::Malformed)?;
        Ok(Self { parsed, issuer, subject, canonical_issuer: OnceLock::new() })
    }

    /// The whole certificate.
    pub fn der(&self) -> &[u8] {
        self.parsed.as_raw()
    }

    /// The subject.
    pub fn subject(&self) -> &Name {
        &self.subject
    }

    /// The `SubjectPublicKeyInfo` in DER.
    pub fn public_key(&self) -> &[u8] {
        self.parsed.public_key().raw
    }

    /// The DNS names among the subject alternative names.
    pub fn dns_names(&self) -> impl Iterator<Item = &str> {
        self.alt_names().iter().filter_map(|name| match name {
            GeneralName::DNSName(text) => Some(*text),
            _ => None,
        })
    }

    /// The encoded IP addresses among the subject alternative names.
    pub fn ip_addresses(&self) -> impl Iterator<Item = &[u8]> {
        self.alt_names().iter().filter_map(|name| match name {
            GeneralName::IPAddress(bytes) => Some(*bytes),
            _ => None,
        })
    }

    /// Whether it predates version 3, and so cannot specify whether it is a CA.
    pub fn is_version_1(&self) -> bool {
        self.parsed.version() != X509Version::V3 && self.parsed.extensions().is_empty()
    }

    /// Checks what a peer's own certificate needs, apart from its dates.
    pub fn check_as_leaf(&self, options: &Options) -> Result<(), Fault> {
        self.check_algorithms_agree()?;
        self.check_extensions(options)?;
        self.check_purpose(options)
    }

    /// Checks what a trusted CA needs, apart from its dates.
    pub fn check_as_anchor(&self, options: &Options) -> Result<(), Fault> {
        self.check_as_issuer(true, options)
    }

    pub(super) fn check_as_issuer(&self, is_anchor: bool, options: &Options) -> Result<(), Fault> {
        let is_inspected = !is_anchor || options.inspects_anchors;
        if is_inspected {
            self.check_extensions(options)?;
        }
        self.check_purpose(options)?;
        let is_ca = match decode::<BasicConstraints>(self, oid::BASIC_CONSTRAINTS)? {
            // Only version 3 has extensions (section 6.1.4, step k).
            Some(basic) => basic.ca && (self.parsed.version() == X509Version::V3 || !is_inspected),
            None => is_anchor && options.trusts_version_1_anchors && self.is_version_1(),
        };
        if is_ca { rules::check_key_usage(self) } else { Err(Fault::NotCa) }
    }

    pub(super) fn check_dates(&self, now: u64) -> Result<(), Fault> {
        let dates = [self.parsed.validity().not_before, self.parsed.validity().not_after];
        match dates.map(|date| u64::try_from(date.timestamp()).unwrap_or(0)) {
            [first, _] if now < first => Err(Fault::NotYetValid(first)),
            [_, last] if now > last => Err(Fault::Expired(last)),
            _ => Ok(()),
        }
    }

    /// Checks the extended key usage and, if they are critical, the application policies.
    pub fn check_purpose(&self, options: &Options) -> Result<(), Fault> {
        let allows = rules::allowed_purposes(self)?;
        if !allows(&options.purpose.into()) {
            return Err(Fault::Purpose("extended key usage"));
        }
        if !self.extension(APPLICATION_POLICIES).is_some_and(|extension| extension.critical) {
            return Ok(());
        }
        let policies = decode::<Vec<Vec<AnyRef<'_>>>>(self, APPLICATION_POLICIES)?;
        let mut ids = policies.iter().flatten().filter_map(|policy| policy.first());
        let sufficient = [options.purpose, ANY_PURPOSE, ANY_APPLICATION];
        let is_allowed = ids.any(|id| sufficient.iter().any(|one| one.as_bytes() == id.value()));
        is_allowed.then_some(()).ok_or(Fault::Purpose("application policies"))
    }

    /// Refuses unknown critical extensions, and the repeated or damaged ones that the parser accepts.
    fn check_extensions(&self, options: &Options) -> Result<(), Fault> {
        self.parsed.extensions_map().map_err(|_| Fault::Malformed)?;
        decode::<BasicConstraints>(self, oid::BASIC_CONSTRAINTS)?;
        decode::<BitStringRef<'_>>(self, oid::KEY_USAGE)?;
        let is_known = |id: &Oid| {
            rules::is_processed(*id) || (options.knows_more_extensions && MORE.contains(id))
        };
        for extension in self.parsed.extensions() {
            let is_damaged =
                options.is_syntax_strict && extension.parsed_extension().error().is_some();
            let id = Oid::from_bytes(extension.oid.as_bytes()).ok();
            match id.filter(is_known) {
                Some(id) if is_damaged && (extension.critical || RESTRICTING.contains(&id)) => {
                    return Err(Fault::MalformedExtension(id));
                }
                None if extension.critical => {
                    let id = id.map_or("with an oversized identifier".into(), |id| id.to_string());
                    return Err(Fault::UnknownExtension(id));
                }
                _ => {}
            }
        }
        if options.is_syntax_strict && !self.alt_names().iter().all(is_readable) {
            return Err(Fault::MalformedExtension(oid::SUBJECT_ALT_NAME));
        }
        Ok(())
    }

    pub(super) fn is_self_issued(&self, options: &Options) -> bool {
        issued_by(&self.subject, options)(self)
    }

    pub(super) fn alt_names(&self) -> &[GeneralName<'_>] {
        let extension = self.parsed.subject_alternative_name().ok().flatten();
        extension.map(|names| names.value.general_names.as_slice()).unwrap_or_default()
    }

    pub(super) fn extension(&self, id: Oid) -> Option<&X509Extension<'a>> {
        self.parsed.extensions().iter().find(|one| one.oid.as_bytes() == id.as_bytes())
    }

    pub(super) fn refuse(&self, fault: Fault) -> Refusal {
        Refusal { subject: self.subject.clone(), fault }
    }
}

impl Extensions for Link<'_> {
    fn value(&self, id: Oid) -> Option<&[u8]> {
        self.extension(id).map(|extension| extension.value)
    }
}

/// Returns a test of whether a certificate's issuer is `name`. Each name is normalized only once.
pub(super) fn issued_by(name: &Name, options: &Options) -> impl Fn(&Link<'_>) -> bool {
    let canonical = options.normalizes_names.then(|| name.canonical()).flatten();
    move |link| {
        link.issuer == *name
            || (canonical.is_some()
                && canonical == *link.canonical_issuer.get_or_init(|| link.issuer.canonical()))
    }
}

fn name(parsed: &X509Name<'_>) -> Option<Name> {
    let (_, sequence) = asn1_rs::Any::from_der(parsed.as_raw()).ok()?;
    Any::new(Tag::Sequence, sequence.data).ok().map(Name)
}

/// Whether a name is well formed, if it is of a form that a TLS client uses.
fn is_readable(name: &GeneralName<'_>) -> bool {
    use GeneralName::*;
    match name {
        DNSName(text) | RFC822Name(text) | URI(text) => text.is_ascii(),
        IPAddress(bytes) => matches!(bytes.len(), 4 | 16),
        // The tags of the three kinds of text.
        Invalid(tag, _) => !matches!(tag.0, 1 | 2 | 6),
        _ => true,
    }
}

/// Active Directory's counterpart of the extended key usage, encoded like certificate policies.
const APPLICATION_POLICIES: Oid = Oid::new_unwrap("1.3.6.1.4.1.311.21.10");
const ANY_APPLICATION: Oid = Oid::new_unwrap("1.3.6.1.4.1.311.10.12.1");
const ISSUER_ALT_NAME: Oid = Oid::new_unwrap("2.5.29.18");
const SUBJECT_INFO_ACCESS: Oid = Oid::new_unwrap("1.3.6.1.5.5.7.1.11");

/// The extensions of [`Options::knows_more_extensions`].
const MORE: [Oid; 7] = [
    APPLICATION_POLICIES,
    ISSUER_ALT_NAME,
    SUBJECT_INFO_ACCESS,
    oid::SUBJECT_KEY_ID,
    oid::AUTHORITY_KEY_ID,
    oid::AUTHORITY_INFO_ACCESS,
    oid::FRESHEST_CRL,
];
