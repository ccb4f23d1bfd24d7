//! The signatures of instance identity documents.
//!
//! EC2 signs with RSA and SHA-256, or with DSA and SHA-1, and encodes PKCS #7 (RFC 2315) in BER with
//! indefinite lengths. The trusted key decides the algorithm; a message's own certificates and
//! algorithm identifiers are ignored.

use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, SHA256, digest};
use aws_lc_rs::signature::{RSA_PKCS1_1024_8192_SHA256_FOR_LEGACY_USE_ONLY, UnparsedPublicKey};
use x509_parser::asn1_rs::{Any, FromBer};
use x509_parser::num_bigint::BigUint;
use x509_parser::public_key;

pub(crate) enum PublicKey {
    /// In PKCS #1 form.
    Rsa(Vec<u8>),
    /// The numbers p, q, g and y.
    Dsa([BigUint; 4]),
}

/// Content that is readable only through [`Signed::verify`].
pub(crate) struct Signed {
    content: Vec<u8>,
    /// The signed attributes, and the digest of the content that they contain.
    attributes: Option<(Vec<u8>, Vec<u8>)>,
    signature: Vec<u8>,
}

/// A BER element.
#[derive(Clone, Copy)]
struct Element<'a> {
    encoding: &'a [u8],
    contents: &'a [u8],
}

impl PublicKey {
    pub(crate) fn from_certificate(pem: &str) -> Option<Self> {
        let der = pem::parse(pem).ok()?.into_contents();
        let (_, certificate) = x509_parser::parse_x509_certificate(&der).ok()?;
        let info = certificate.public_key();
        match info.parsed().ok()? {
            public_key::PublicKey::RSA(_) => Some(Self::Rsa(info.subject_public_key.data.to_vec())),
            public_key::PublicKey::DSA(y) => {
                let [p, q, g] = integers(info.algorithm.parameters.as_ref()?.data)?;
                let is_usual = (1024..=3072).contains(&p.bits()) && (160..=256).contains(&q.bits());
                is_usual.then(|| Self::Dsa([p, q, g, BigUint::from_bytes_be(y)]))
            }
            _ => None,
        }
    }
}

impl Signed {
    pub(crate) fn detached(content: Vec<u8>, signature: Vec<u8>) -> Self {
        Self { content, attributes: None, signature }
    }

    pub(crate) fn from_pkcs7(message: &[u8]) -> Option<Self> {
        let signed_data = elements(descend(message, &[0, 1, 0])?.contents)?;
        let [_version, _algorithms, content_info, .., signers] = signed_data[..] else {
            return None;
        };
        let octets = descend(content_info.contents, &[1, 0])?;
        let chunks = match octets.encoding {
            [CONSTRUCTED_OCTET_STRING, ..] => elements(octets.contents)?,
            _ => vec![octets],
        };
        let signer = elements(descend(signers.contents, &[0])?.contents)?;
        let [_version, _issuer, _digest, attributes, _algorithm, signature, ..] = signer[..] else {
            return None;
        };
        let mut all = elements(attributes.contents)?.into_iter();
        let digest = all.find(|attribute| attribute.contents.starts_with(MESSAGE_DIGEST))?;
        let digest = descend(digest.contents, &[1, 0])?.contents.to_vec();
        Some(Self {
            content: chunks.iter().flat_map(|chunk| chunk.contents).copied().collect(),
            // The attributes are signed as a SET, not with their implicit tag (section 9.3).
            attributes: Some(([&[SET], attributes.encoding.get(1..)?].concat(), digest)),
            signature: signature.contents.to_vec(),
        })
    }

    /// The content, if `key` signed it.
    pub(crate) fn verify(&self, key: &PublicKey) -> Option<&[u8]> {
        let hash =
            if matches!(key, PublicKey::Rsa(_)) { &SHA256 } else { &SHA1_FOR_LEGACY_USE_ONLY };
        let message = match &self.attributes {
            None => &self.content,
            Some((signed, stated)) if digest(hash, &self.content).as_ref() == stated => signed,
            Some(_) => return None,
        };
        let rsa = &RSA_PKCS1_1024_8192_SHA256_FOR_LEGACY_USE_ONLY;
        match key {
            PublicKey::Rsa(key) => {
                UnparsedPublicKey::new(rsa, key).verify(message, &self.signature).ok()?;
            }
            PublicKey::Dsa(key) => {
                verify_dsa(key, digest(hash, message).as_ref(), &self.signature)?
            }
        }
        Some(&self.content)
    }
}

/// `r = (g^(z/s) · y^(r/s) mod p) mod q`, with `0 < r, s < q` (FIPS 186-4, section 4.7).
/// aws-lc-rs has no DSA. All inputs are public, so the timing reveals nothing.
fn verify_dsa([p, q, g, y]: &[BigUint; 4], digest: &[u8], signature: &[u8]) -> Option<()> {
    let [r, s] = integers(descend(signature, &[0])?.contents)?;
    if [&r, &s].iter().any(|number| number.bits() == 0 || *number >= q) {
        return None;
    }
    let w = s.modinv(q)?;
    let (u1, u2) = (BigUint::from_bytes_be(digest) * &w % q, &r * &w % q);
    (g.modpow(&u1, p) * y.modpow(&u2, p) % p % q == r).then_some(())
}

fn integers<const N: usize>(bytes: &[u8]) -> Option<[BigUint; N]> {
    let integers: [Element<'_>; N] = elements(bytes)?.try_into().ok()?;
    Some(integers.map(|integer| BigUint::from_bytes_be(integer.contents)))
}

/// The element at a path of child indexes.
fn descend<'a>(bytes: &'a [u8], path: &[usize]) -> Option<Element<'a>> {
    let root = Element { encoding: bytes, contents: bytes };
    path.iter().try_fold(root, |parent, index| elements(parent.contents)?.get(*index).copied())
}

fn elements(mut bytes: &[u8]) -> Option<Vec<Element<'_>>> {
    let mut elements = Vec::new();
    while !bytes.is_empty() {
        let (rest, any) = Any::from_ber(bytes).ok()?;
        elements.push(Element { encoding: &bytes[..bytes.len() - rest.len()], contents: any.data });
        bytes = rest;
    }
    Some(elements)
}

const CONSTRUCTED_OCTET_STRING: u8 = 0x24;
const SET: u8 = 0x31;
/// The object identifier 1.2.840.113549.1.9.4.
const MESSAGE_DIGEST: &[u8] = b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x09\x04";
