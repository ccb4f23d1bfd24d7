//! Version 4 self-signatures (RFC 9580 section 5.2).

use aws_lc_rs::digest::{self, digest};
use aws_lc_rs::signature as algorithms;
use aws_lc_rs::signature::{RsaPublicKeyComponents, UnparsedPublicKey};

use super::packet::{
    ECDSA, ED25519, EDDSA, KeyPacket, P256, P384, P521, RSA, Reader, SHA1, SHA256, SHA384, SHA512,
};

/// A signature packet and the signed subpackets that matter for choosing a key.
#[derive(Default)]
pub(super) struct Signature<'a> {
    pub(super) kind: u8,
    pub(super) created_s: u64,
    /// Zero if the key never expires.
    pub(super) key_lifetime_s: u64,
    pub(super) key_flags: Option<u8>,
    issuer: Option<&'a [u8]>,
    hash: u8,
    signed_part: &'a [u8],
    value: &'a [u8],
}

impl<'a> Signature<'a> {
    pub(super) fn parse(body: &'a [u8]) -> Option<Self> {
        let mut reader = Reader(body);
        let &[4, kind, _, hash] = reader.take(4)? else { return None };
        let (signed, unsigned) = (reader.prefixed(2)?, reader.prefixed(2)?);
        reader.take(2)?;
        let signed_part = &body[..6 + signed.len()];
        let mut this = Self { kind, hash, signed_part, value: reader.0, ..Self::default() };
        for (mut area, is_signed) in [(Reader(signed), true), (Reader(unsigned), false)] {
            while !area.0.is_empty() {
                let mut field = Reader(area.sized()?);
                match (field.byte()? & 0x7f, is_signed) {
                    (2, true) => this.created_s = field.number(4)? as u64,
                    (9, true) => this.key_lifetime_s = field.number(4)? as u64,
                    (27, true) => this.key_flags = field.byte(),
                    (16, _) => this.issuer = field.take(8),
                    _ => {}
                }
            }
        }
        Some(this)
    }

    /// Whether the signature names an issuer other than the key with this fingerprint.
    pub(super) fn is_third_party(&self, fingerprint: &[u8; 20]) -> bool {
        self.issuer.is_some_and(|issuer| !fingerprint.ends_with(issuer))
    }

    /// Whether `primary` signed itself and `subject`, which is a framed user ID or subkey.
    pub(super) fn is_valid(&self, primary: &KeyPacket, subject: &[u8]) -> bool {
        let length = (self.signed_part.len() as u32).to_be_bytes();
        let message = [&primary.framed[..], subject, self.signed_part, &[4, 0xff], &length];
        self.verify(primary, &message.concat()).is_some()
    }

    fn verify(&self, signer: &KeyPacket, message: &[u8]) -> Option<()> {
        let (mut key, mut value) = (Reader(&signer.material), Reader(self.value));
        if signer.algorithm == RSA {
            let key = RsaPublicKeyComponents { n: key.mpi()?, e: key.mpi()? };
            let parameters = match self.hash {
                SHA1 => &algorithms::RSA_PKCS1_2048_8192_SHA1_FOR_LEGACY_USE_ONLY,
                SHA256 => &algorithms::RSA_PKCS1_2048_8192_SHA256,
                SHA384 => &algorithms::RSA_PKCS1_2048_8192_SHA384,
                SHA512 => &algorithms::RSA_PKCS1_2048_8192_SHA512,
                _ => return None,
            };
            return key.verify(parameters, message, &padded(value.mpi()?, key.n.len())?).ok();
        }
        let (curve, point) = (key.prefixed(1)?, key.mpi()?);
        let (r, s) = (value.mpi()?, value.mpi()?);
        let pair = |width| Some([padded(r, width)?, padded(s, width)?].concat());
        if (signer.algorithm, curve) == (EDDSA, ED25519) {
            let key = UnparsedPublicKey::new(&algorithms::ED25519, point.strip_prefix(&[0x40])?);
            return key.verify(digest(hash(self.hash)?, message).as_ref(), &pair(32)?).ok();
        }
        // ECDSA truncates a longer hash to the size of the curve.
        let (algorithm, truncated, width) = match (signer.algorithm, curve, self.hash) {
            (ECDSA, P256, _) => (&algorithms::ECDSA_P256_SHA256_FIXED, &digest::SHA256, 32),
            (ECDSA, P384, _) => (&algorithms::ECDSA_P384_SHA384_FIXED, &digest::SHA384, 48),
            (ECDSA, P521, SHA512) => (&algorithms::ECDSA_P521_SHA512_FIXED, &digest::SHA512, 66),
            _ => return None,
        };
        let hashed = digest(hash(self.hash)?, message);
        let hashed = hashed.as_ref().get(..truncated.output_len())?;
        let hashed = digest::Digest::import_less_safe(hashed, truncated).ok()?;
        UnparsedPublicKey::new(algorithm, point).verify_digest(&hashed, &pair(width)?).ok()
    }
}

/// The SHA-2 function with this OpenPGP identifier.
pub(super) fn hash(id: u8) -> Option<&'static digest::Algorithm> {
    match id {
        SHA256 => Some(&digest::SHA256),
        SHA384 => Some(&digest::SHA384),
        SHA512 => Some(&digest::SHA512),
        _ => None,
    }
}

/// Restores the leading zeros that a multiprecision integer omits.
fn padded(number: &[u8], width: usize) -> Option<Vec<u8>> {
    Some([&vec![0; width.checked_sub(number.len())?][..], number].concat())
}
