//! Certificates (RFC 5280, section 4).

use std::ops::RangeInclusive;

use der::asn1::{BitString, Int, OctetString};
use der::{Any, Decode, DecodeOwned, Encode, Sequence, Tag, Tagged};
use x509_cert::Version;
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::ext::pkix::{AccessDescription, AuthorityKeyIdentifier, KeyUsage, NameConstraints};
use x509_cert::spki::{AlgorithmIdentifierOwned, SubjectPublicKeyInfoOwned};
use x509_cert::time::Time;

use crate::extension::{BasicConstraints, Subtrees};
use crate::signed::{Signatory, Signed, Unsigned};
use crate::{
    Algorithm, AltNames, AnyExtension, AnyOid, Error, Extension, Hash, Name, Oid, PublicKey,
    Result, Serial, Signer, date_time, extension, oid, pem,
};

/// A parsed certificate. Parsing does not verify it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Certificate {
    /// The whole certificate.
    pub der: Vec<u8>,
    /// The serial number.
    pub serial: Serial,
    /// The subject.
    pub subject: Name,
    /// The issuer's subject.
    pub issuer: Name,
    /// The first second of validity; 0 if that lies before 1970.
    pub not_before: u64,
    /// The last second of validity.
    pub not_after: u64,
    /// The subject's key.
    pub public_key: PublicKey,
    /// The extensions, each at most once, except for the [`other_extensions`](Self::other_extensions).
    pub extensions: Vec<Extension>,
}

/// A certificate to be signed.
#[non_exhaustive]
pub struct CertificateTemplate {
    /// The serial number.
    pub serial: Serial,
    /// The subject.
    pub subject: Name,
    /// The first second of validity.
    pub not_before: u64,
    /// The last second of validity.
    pub not_after: u64,
    /// The subject's key.
    pub public_key: PublicKey,
    /// The extensions whose identifiers fit an [`Oid`]. Signing adds none.
    pub extensions: Vec<Extension>,
    /// The remaining extensions.
    pub other_extensions: Vec<AnyExtension>,
}

impl CertificateTemplate {
    /// Creates a template that is valid during the seconds in `validity`.
    pub fn new(
        serial: Serial,
        subject: Name,
        validity: RangeInclusive<u64>,
        public_key: PublicKey,
        extensions: Vec<Extension>,
    ) -> Self {
        let (not_before, not_after) = validity.into_inner();
        let other_extensions = Vec::new();
        Self { serial, subject, not_before, not_after, public_key, extensions, other_extensions }
    }

    /// Signs the certificate.
    pub fn sign(self, signer: &Signer<'_>) -> Result<Certificate> {
        signer.sign(|signer| self.unsigned(signer))
    }

    /// Encodes the certificate for a signature that is made elsewhere.
    pub(crate) fn unsigned(self, signer: &Signatory<'_>) -> Result<Unsigned<Certificate>> {
        let time = |seconds| Any::from_der(&Time::from(date_time(seconds)?).to_der()?);
        let extensions =
            self.extensions.into_iter().map(AnyExtension::from).chain(self.other_extensions);
        let content = Content {
            version: Version::V3,
            serial: self.serial.to_int()?,
            algorithm: signer.algorithm.identifier()?,
            issuer: signer.name.0.clone(),
            validity: Validity { start: time(self.not_before)?, end: time(self.not_after)? },
            subject: self.subject.0,
            public_key: self.public_key.0,
            issuer_unique_id: None,
            subject_unique_id: None,
            extensions: extension::non_empty(extensions.collect()),
        };
        Ok(signer.unsigned(content.to_der()?, |der| Certificate::new(der, content)))
    }
}

impl Certificate {
    /// Parses DER.
    pub fn from_der(der: &[u8]) -> Result<Self> {
        let content: Content = Signed::from_der(der)?.content.decode_as()?;
        Name::parse(content.subject.clone())?;
        Self::new(der.to_vec(), content)
    }

    /// Parses the first certificate in `text`.
    pub fn from_pem(text: &str) -> Result<Self> {
        Self::from_der(&pem::first(text, LABEL)?.der)
    }

    /// Parses every certificate in `text`, which must hold at least one.
    pub fn all_from_pem(text: &str) -> Result<Vec<Self>> {
        let blocks = pem::blocks(text)?.into_iter().filter(|block| block.label.ends_with(LABEL));
        let all = blocks.map(|block| Self::from_der(&block.der)).collect::<Result<_>>()?;
        extension::non_empty(all).ok_or_else(|| Error::new("no PEM certificate was found"))
    }

    fn new(der: Vec<u8>, content: Content) -> Result<Self> {
        Ok(Self {
            der,
            serial: Serial::from_int(&content.serial)?,
            subject: Name(content.subject),
            issuer: Name(content.issuer),
            not_before: seconds(&content.validity.start)?,
            not_after: seconds(&content.validity.end)?,
            public_key: PublicKey(content.public_key),
            extensions: AnyExtension::split(content.extensions.unwrap_or_default())?.0,
        })
    }

    /// PEM, without a final line break.
    pub fn to_pem(&self) -> String {
        pem::encode(LABEL, &self.der)
    }

    /// The algorithm of the signature, if it is supported.
    pub fn algorithm(&self) -> Option<Algorithm> {
        Signed::from_der(&self.der).ok()?.algorithm()
    }

    /// Whether `issuer`'s name and key signed this certificate, with a hash other than SHA-1.
    pub fn is_signed_by(&self, issuer: &Self) -> bool {
        use Algorithm::{Ecdsa, Rsa};
        self.has_signature_of(issuer)
            && !matches!(self.algorithm(), Some(Rsa(Hash::Sha1) | Ecdsa(Hash::Sha1)))
    }

    /// Whether its own name and key signed it.
    pub fn is_self_signed(&self) -> bool {
        self.has_signature_of(self)
    }

    /// Whether `issuer`'s name and key signed this certificate, with any hash. Returns `None` if the
    /// names match, but the key or the algorithm is not supported.
    pub fn check_signature(&self, issuer: &Self) -> Option<bool> {
        let is_supported = self.algorithm().is_some() && issuer.public_key.can_verify();
        let is_decided = is_supported || !self.issuer.matches(&issuer.subject);
        is_decided.then(|| self.has_signature_of(issuer))
    }

    fn has_signature_of(&self, issuer: &Self) -> bool {
        self.issuer.matches(&issuer.subject)
            && Signed::from_der(&self.der).is_ok_and(|this| this.is_signed_by(&issuer.public_key))
    }

    /// Whether its basic constraints mark it as a CA.
    pub fn is_ca(&self) -> bool {
        self.decode::<BasicConstraints>(oid::BASIC_CONSTRAINTS).is_some_and(|value| value.ca)
    }

    /// [`max_path_length`](Self::max_path_length), capped at 255.
    pub fn path_length(&self) -> Option<u8> {
        self.max_path_length().map(|length| length.try_into().unwrap_or(u8::MAX))
    }

    /// How many CAs may follow it in a path, if that is limited.
    pub fn max_path_length(&self) -> Option<u64> {
        extension::path_length(&self.extensions)
    }

    /// The bits of [`extension::key_usage`], if it has that extension.
    pub fn key_usage(&self) -> Option<u16> {
        self.decode::<KeyUsage>(oid::KEY_USAGE).map(|usage| usage.0.bits())
    }

    /// The extended key usages that fit an [`Oid`]. [`extension::purposes`] returns all.
    pub fn extended_key_usage(&self) -> Vec<Oid> {
        extension::purposes(&self.extensions).iter().filter_map(AnyOid::to_oid).collect()
    }

    /// The subject alternative names.
    pub fn alt_names(&self) -> Result<AltNames> {
        AltNames::parse(&self.extensions)
    }

    /// The permitted and the excluded names, if it has well-formed name constraints.
    pub fn name_constraints(&self) -> Option<(Subtrees, Subtrees)> {
        let value: NameConstraints = self.decode(oid::NAME_CONSTRAINTS)?;
        Subtrees::parse(value.permitted_subtrees).zip(Subtrees::parse(value.excluded_subtrees))
    }

    /// The subject key identifier.
    pub fn subject_key_id(&self) -> Option<Vec<u8>> {
        Some(self.decode::<OctetString>(oid::SUBJECT_KEY_ID)?.as_bytes().to_vec())
    }

    /// The authority key identifier.
    pub fn authority_key_id(&self) -> Option<Vec<u8>> {
        let value: AuthorityKeyIdentifier = self.decode(oid::AUTHORITY_KEY_ID)?;
        Some(value.key_identifier?.as_bytes().to_vec())
    }

    /// The URLs of its OCSP responders.
    pub fn ocsp_urls(&self) -> Vec<String> {
        let entries = self.decode::<Vec<AccessDescription>>(oid::AUTHORITY_INFO_ACCESS);
        let url = |entry: AccessDescription| match (entry.access_method, entry.access_location) {
            (oid::OCSP, GeneralName::UniformResourceIdentifier(url)) => Some(url.to_string()),
            _ => None,
        };
        entries.into_iter().flatten().filter_map(url).collect()
    }

    /// One extension.
    pub fn extension(&self, id: Oid) -> Option<&Extension> {
        self.extensions.iter().find(|extension| extension.extn_id == id)
    }

    /// The extensions whose identifiers do not fit an [`Oid`]. None is critical.
    pub fn other_extensions(&self) -> Result<Vec<AnyExtension>> {
        let content: Content = Signed::from_der(&self.der)?.content.decode_as()?;
        Ok(AnyExtension::split(content.extensions.unwrap_or_default())?.1)
    }

    fn decode<T: DecodeOwned<Error = der::Error>>(&self, id: Oid) -> Option<T> {
        extension::decode(&self.extensions, id).ok()?
    }
}

/// `TBSCertificate`. The type in `x509-cert` re-sorts names, which would change an imported CA's.
#[derive(Sequence)]
struct Content {
    #[asn1(context_specific = "0", default = "Default::default")]
    version: Version,
    serial: Int,
    algorithm: AlgorithmIdentifierOwned,
    issuer: Any,
    validity: Validity,
    subject: Any,
    public_key: SubjectPublicKeyInfoOwned,
    #[asn1(context_specific = "1", tag_mode = "IMPLICIT", optional = "true")]
    issuer_unique_id: Option<BitString>,
    #[asn1(context_specific = "2", tag_mode = "IMPLICIT", optional = "true")]
    subject_unique_id: Option<BitString>,
    #[asn1(context_specific = "3", optional = "true")]
    extensions: Option<Vec<AnyExtension>>,
}

#[derive(Sequence)]
struct Validity {
    start: Any,
    end: Any,
}

/// The `der` crate rejects years before 1970, which some devices use for "always".
fn seconds(time: &Any) -> Result<u64> {
    match (time.tag(), time.value()) {
        (Tag::UtcTime, [b'5' | b'6', ..]) => Ok(0),
        (Tag::GeneralizedTime, text) if text < &b"1970"[..] => Ok(0),
        _ => Ok(Time::from_der(&time.to_der()?)?.to_unix_duration().as_secs()),
    }
}

const LABEL: &str = "CERTIFICATE";
