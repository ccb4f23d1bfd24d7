//! Conversions and public-key operations that several devices need.

use aws_lc_rs::rsa::{self, OaepPublicEncryptingKey, PublicEncryptingKey};
use conclave_signer::internal::Fault;
use conclave_x509::{Hash, PublicKey};
use der::Encode;
use der::asn1::UintRef;

/// Encodes the ECDSA signature `r || s` in DER. Returns `None` if it does not have two equal halves.
pub(crate) fn ecdsa_der(fixed: &[u8]) -> Option<Vec<u8>> {
    if fixed.is_empty() || !fixed.len().is_multiple_of(2) {
        return None;
    }
    let (r, s) = fixed.split_at(fixed.len() / 2);
    [UintRef::new(r).ok()?, UintRef::new(s).ok()?].to_der().ok()
}

/// `RSAES-OAEP-ENCRYPT` (RFC 8017, section 7.1.1) with `hash`, also for MGF1, and an empty label. It
/// uses the pinned public key, so only decryption needs the device.
pub(crate) fn rsa_oaep_encrypt(
    key: &PublicKey,
    hash: Hash,
    plaintext: &[u8],
) -> Result<Vec<u8>, Fault> {
    let algorithm = match hash {
        Hash::Sha1 => &rsa::OAEP_SHA1_MGF1SHA1,
        Hash::Sha256 => &rsa::OAEP_SHA256_MGF1SHA256,
        Hash::Sha384 => &rsa::OAEP_SHA384_MGF1SHA384,
        Hash::Sha512 => &rsa::OAEP_SHA512_MGF1SHA512,
    };
    let key = key.to_der().ok().and_then(|der| PublicEncryptingKey::from_der(&der).ok());
    let Some(key) = key.and_then(|key| OaepPublicEncryptingKey::new(key).ok()) else {
        return Err(Fault::Unsupported("only a symmetric or RSA key can encrypt".into()));
    };
    let bytes_max = key.max_plaintext_size(algorithm);
    if plaintext.len() > bytes_max {
        return Err(Fault::Unsupported(format!("this RSA key encrypts at most {bytes_max} bytes")));
    }
    let mut ciphertext = vec![0; key.ciphertext_size()];
    match key.encrypt(algorithm, plaintext, &mut ciphertext, None) {
        Ok(ciphertext) => Ok(ciphertext.to_vec()),
        Err(_) => Err(Fault::Unsupported("RSA encryption failed".into())),
    }
}
