//! Builds an encrypted message: a version 3 session key packet and a version 1 integrity-protected
//! data packet (RFC 9580 sections 5.1 and 5.13.1), which every version of gpg decrypts.

use aws_lc_rs::agreement::{self, EphemeralPrivateKey, UnparsedPublicKey, agree_ephemeral};
use aws_lc_rs::cipher::{
    AES_128, AES_192, AES_256, EncryptingKey, EncryptionContext, UnboundCipherKey,
};
use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use aws_lc_rs::iv::FixedLength;
use aws_lc_rs::rand::{self, SystemRandom};
use aws_lc_rs::rsa::{Pkcs1PublicEncryptingKey, PublicEncryptingKey, PublicKeyComponents};
use zeroize::Zeroizing;

use super::packet::{CV25519, ECDH, KeyPacket, P256, P384, P521, RSA, Reader, frame, mpi};
use super::signature::hash;

/// Returns `None` if the key's algorithm or parameters are not supported.
pub(super) fn message(key: &KeyPacket, plaintext: &[u8]) -> Option<Vec<u8>> {
    let mut session_key = Zeroizing::new([0; 32]);
    rand::fill(&mut *session_key).ok()?;
    let checksum: u16 = session_key.iter().map(|byte| u16::from(*byte)).sum();
    let encoded = [&[CIPHER_AES_256][..], &*session_key, &checksum.to_be_bytes()];
    let encoded = Zeroizing::new(encoded.concat());
    let wrapped = match key.algorithm {
        RSA => wrap_rsa(key, &encoded)?,
        ECDH => wrap_ecdh(key, &encoded)?,
        _ => return None,
    };
    let header = [&[3][..], &key.fingerprint()[12..], &[key.algorithm], &wrapped].concat();
    let data = protect(&*session_key, plaintext)?;
    Some([frame(SESSION_KEY, &header), frame(PROTECTED_DATA, &data)].concat())
}

/// `1 ‖ AES-CFB(prefix ‖ literal packet ‖ 0xd3 0x14 ‖ SHA-1(all of that))` with a zero IV. The
/// prefix is a random block followed by its last two bytes.
fn protect(session_key: &[u8], plaintext: &[u8]) -> Option<Vec<u8>> {
    let mut prefix = [0; 16];
    rand::fill(&mut prefix).ok()?;
    // Binary data without a file name or a date.
    let literal = Zeroizing::new([&b"b\0\0\0\0\0"[..], plaintext].concat());
    let literal = Zeroizing::new(frame(LITERAL_DATA, &literal));
    let hashed = Zeroizing::new([&prefix[..], &prefix[14..], &literal, &[0xd3, 0x14]].concat());
    let hash = digest(&SHA1_FOR_LEGACY_USE_ONLY, &hashed);
    let mut data = Zeroizing::new([&[1][..], &hashed, hash.as_ref()].concat());
    let cipher = EncryptingKey::cfb128(UnboundCipherKey::new(&AES_256, session_key).ok()?).ok()?;
    let zero_iv = EncryptionContext::Iv128(FixedLength::from([0; 16]));
    cipher.less_safe_encrypt(&mut data[1..], zero_iv).ok()?;
    Some(data.to_vec())
}

/// RSAES-PKCS1-v1_5 (section 5.1.3).
fn wrap_rsa(key: &KeyPacket, encoded: &[u8]) -> Option<Vec<u8>> {
    let mut fields = Reader(&key.material);
    let components = PublicKeyComponents { n: fields.mpi()?, e: fields.mpi()? };
    let public: PublicEncryptingKey = components.try_into().ok()?;
    let public = Pkcs1PublicEncryptingKey::new(public).ok()?;
    let mut output = vec![0; public.ciphertext_size()];
    Some(mpi(public.encrypt(encoded, &mut output).ok()?))
}

/// `AES-KW(Hash(1 ‖ shared secret ‖ parameters), encoded ‖ padding)` (section 11.5).
fn wrap_ecdh(key: &KeyPacket, encoded: &[u8]) -> Option<Vec<u8>> {
    let mut fields = Reader(&key.material);
    let (curve, point, kdf) = (fields.prefixed(1)?, fields.mpi()?, fields.prefixed(1)?);
    let (algorithm, marker): (_, &[u8]) = match curve {
        CV25519 => (&agreement::X25519, &[0x40]),
        P256 => (&agreement::ECDH_P256, &[]),
        P384 => (&agreement::ECDH_P384, &[]),
        P521 => (&agreement::ECDH_P521, &[]),
        _ => return None,
    };
    let (hash, cipher, kek_bytes) = match *kdf {
        [1, id, CIPHER_AES_128] => (hash(id)?, &AES_128, 16),
        [1, id, CIPHER_AES_192] => (hash(id)?, &AES_192, 24),
        [1, id, CIPHER_AES_256] => (hash(id)?, &AES_256, 32),
        _ => return None,
    };
    let (sender, fingerprint) = (b"Anonymous Sender    ", key.fingerprint());
    let parameters =
        [&[curve.len() as u8][..], curve, &[ECDH, 3], kdf, sender, &fingerprint].concat();
    let ephemeral = EphemeralPrivateKey::generate(algorithm, &SystemRandom::new()).ok()?;
    let ephemeral_point = [marker, ephemeral.compute_public_key().ok()?.as_ref()].concat();
    let recipient = UnparsedPublicKey::new(algorithm, point.strip_prefix(marker)?);
    let kek = agree_ephemeral(ephemeral, recipient, (), |shared| {
        let input = Zeroizing::new([&[0, 0, 0, 1][..], shared, &parameters].concat());
        let kek = UnboundCipherKey::new(cipher, &digest(hash, &input).as_ref()[..kek_bytes]);
        kek.and_then(EncryptingKey::ecb).map_err(drop)
    });
    // 35 bytes padded to 40.
    let wrapped = key_wrap(&kek.ok()?, &Zeroizing::new([encoded, &[5; 5]].concat()))?;
    Some([&mpi(&ephemeral_point)[..], &[wrapped.len() as u8], &wrapped].concat())
}

/// AES key wrap (RFC 3394 section 2.2.1). aws-lc-rs's own lacks AES-192, which gpg uses with P-384.
fn key_wrap(kek: &EncryptingKey, key: &[u8]) -> Option<Vec<u8>> {
    let mut check = 0xa6a6_a6a6_a6a6_a6a6_u64;
    let mut halves = Zeroizing::new(key.to_vec());
    let count = key.len() / 8;
    for step in 0..6 * count {
        let half = &mut halves[step % count * 8..][..8];
        let mut block = Zeroizing::new([&check.to_be_bytes()[..], half].concat());
        kek.encrypt(&mut block).ok()?;
        check = u64::from_be_bytes(*block.first_chunk()?) ^ (step as u64 + 1);
        half.copy_from_slice(&block[8..]);
    }
    Some([&check.to_be_bytes()[..], &halves].concat())
}

const CIPHER_AES_128: u8 = 7;
const CIPHER_AES_192: u8 = 8;
const CIPHER_AES_256: u8 = 9;

// Packet tags.
const SESSION_KEY: u8 = 1;
const LITERAL_DATA: u8 = 11;
const PROTECTED_DATA: u8 = 18;

#[cfg(test)]
mod tests {
    use super::*;

    /// RFC 3394 section 4.2.
    #[test]
    fn key_wrap_matches_its_test_vector() {
        let kek: Vec<u8> = (0..24).collect();
        let kek = EncryptingKey::ecb(UnboundCipherKey::new(&AES_192, &kek).unwrap()).unwrap();
        let key = hex::decode("00112233445566778899aabbccddeeff").unwrap();
        let wrapped = hex::encode(key_wrap(&kek, &key).unwrap());
        assert_eq!(wrapped, "96778b25ae6ca435f92b5b97c050aed2468ab8a17ad84e5d");
    }
}
