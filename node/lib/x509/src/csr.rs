//! Certificate signing requests (RFC 2986).

use der::{Any, Decode, Encode, Sequence};
use x509_cert::attr::Attributes;
use x509_cert::ext::pkix::KeyUsage;
use x509_cert::request::ExtensionReq;
use x509_cert::spki::SubjectPublicKeyInfoOwned;

use crate::extension::BasicConstraints;
use crate::signed::{Signatory, Signed, Unsigned};
use crate::{AltNames, AnyExtension, Error, Extension, KeyType, Name, PublicKey, Result, Signer};
use crate::{extension, oid, pem};

/// A CSR with a valid signature.
#[non_exhaustive]
pub struct CertificateRequest {
    /// The requested subject.
    pub subject: Name,
    /// The key to certify.
    pub public_key: PublicKey,
    /// The type of that key.
    pub key_type: KeyType,
    /// The requested extensions whose identifiers fit an [`Oid`](crate::Oid).
    pub extensions: Vec<Extension>,
    /// The remaining requested extensions.
    pub other_extensions: Vec<AnyExtension>,
    /// The requested alternative names.
    pub alt_names: AltNames,
    /// The requested bits of [`extension::key_usage`].
    pub key_usage: u16,
    /// Whether it requests a CA certificate.
    pub is_ca: bool,
}

impl CertificateRequest {
    /// Parses and verifies the first CSR in `text`.
    pub fn from_pem(text: &str) -> Result<Self> {
        Self::from_der(&pem::first(text, "CERTIFICATE REQUEST")?.der)
    }

    /// Parses and verifies DER.
    pub fn from_der(der: &[u8]) -> Result<Self> {
        let signed = Signed::from_der(der)?;
        let content: Content = signed.content.decode_as()?;
        let public_key = PublicKey(content.public_key);
        let key_type = match public_key.key_type() {
            Some(KeyType::Rsa(..2048 | 8193..)) => Err("RSA keys must have 2048 to 8192 bits"),
            None => Err("the key is not an RSA, P-256, P-384, P-521 or Ed25519 key"),
            Some(key_type) => Ok(key_type),
        };
        let key_type = key_type.map_err(Error::new)?;
        signed.check_algorithm()?;
        if !signed.is_signed_by(&public_key) {
            return Err(Error::new("request signature invalid"));
        }
        let mut extensions = Vec::new();
        let requests = content.attributes.iter().filter(|one| one.oid == oid::EXTENSION_REQUEST);
        for value in requests.flat_map(|attribute| attribute.values.iter()) {
            extensions.extend(value.decode_as::<Vec<AnyExtension>>()?);
        }
        let (extensions, other_extensions) = AnyExtension::split(extensions)?;
        let usage = extension::decode::<KeyUsage>(&extensions, oid::KEY_USAGE)?;
        let basic = extension::decode::<BasicConstraints>(&extensions, oid::BASIC_CONSTRAINTS)?;
        Ok(Self {
            subject: Name::parse(content.subject)?,
            public_key,
            key_type,
            alt_names: AltNames::parse(&extensions)?,
            key_usage: usage.map_or(0, |usage| usage.0.bits()),
            is_ca: basic.is_some_and(|basic| basic.ca),
            extensions,
            other_extensions,
        })
    }

    /// Returns a DER request for the signer's own name and key.
    pub fn create(signer: &Signer<'_>, extensions: Vec<Extension>) -> Result<Vec<u8>> {
        signer.sign(|signer| Self::unsigned(signer, extensions))
    }

    /// Encodes such a request for a signature that is made elsewhere.
    pub(crate) fn unsigned(
        signer: &Signatory<'_>,
        extensions: Vec<Extension>,
    ) -> Result<Unsigned<Vec<u8>>> {
        let mut attributes = Attributes::default();
        if !extensions.is_empty() {
            attributes.insert(ExtensionReq(extensions).try_into()?)?;
        }
        let (subject, public_key) = (signer.name.0.clone(), signer.public_key.0.clone());
        Ok(signer.unsigned(Content { version: 0, subject, public_key, attributes }.to_der()?, Ok))
    }
}

/// `CertificationRequestInfo`.
#[derive(Sequence)]
struct Content {
    version: u8,
    subject: Any,
    public_key: SubjectPublicKeyInfoOwned,
    #[asn1(context_specific = "0", tag_mode = "IMPLICIT")]
    attributes: Attributes,
}
