//! Encrypt-only OpenPGP (RFC 9580), for key shares and root tokens.
//!
//! No existing crate fits: `pgp` depends on the `rsa` crate, which has an unfixed timing side channel
//! (RUSTSEC-2023-0071), and Sequoia is licensed under the LGPL. Encrypting to a public key needs only
//! a small part of the format. This crate does the framing; ciphers and hashes are aws-lc-rs's.
//!
//! It accepts version 4 keys as gpg exports them: an RSA, Ed25519 or ECDSA primary key, and an RSA or
//! ECDH (Curve25519, P-256, P-384, P-521) encryption key. It verifies the self-signatures, so a
//! damaged key or a subkey that somebody appended is never used.

mod encrypt;
mod packet;
mod select;
mod signature;

use conclave_base::EngineError as Error;
use zeroize::Zeroizing;

use packet::KeyPacket;

/// An OpenPGP public key that is known to be usable for encryption.
#[derive(Clone)]
pub struct PgpKey {
    fingerprint: [u8; 20],
    encryption_key: KeyPacket,
}

impl PgpKey {
    /// Parses an ASCII-armored or base64-encoded key from the request field `field`.
    ///
    /// # Errors
    /// `InvalidRequest` if the key is malformed, unsupported, revoked or expired at `now_ms`.
    pub fn parse(field: &str, text: &str, now_ms: u64) -> Result<Self, Error> {
        Self::load(text, now_ms).map_err(|why| Error::invalid(format!("'{field}': the key {why}")))
    }

    /// Parses one key for each of `shares` key shares. An empty list requests no encryption.
    ///
    /// # Errors
    /// As [`Self::parse`], or if the counts differ.
    pub fn parse_for_shares(
        field: &str,
        texts: &[String],
        shares: u8,
        now_ms: u64,
    ) -> Result<Vec<Self>, Error> {
        if !texts.is_empty() && texts.len() != usize::from(shares) {
            return Err(Error::invalid(format!(
                "'{field}': count mismatch between number of provided PGP keys and number of shares"
            )));
        }
        let parse = |(number, text): (usize, &String)| {
            Self::load(text, now_ms)
                .map_err(|why| Error::invalid(format!("'{field}': key {number} {why}")))
        };
        (1..).zip(texts).map(parse).collect()
    }

    fn load(text: &str, now_ms: u64) -> Result<Self, Problem> {
        let bytes = packet::decode(text)?;
        let (primary, encryption_key) = select::keys(&packet::split(&bytes)?, now_ms / 1000)?;
        // A key that cannot encrypt must fail now, before there is a secret to lose.
        encrypt::message(&encryption_key, b"trial").ok_or(UNSUPPORTED)?;
        Ok(Self { fingerprint: primary.fingerprint(), encryption_key })
    }

    /// The primary key's fingerprint in lowercase hex.
    pub fn fingerprint(&self) -> String {
        hex::encode(self.fingerprint)
    }

    /// Returns a binary OpenPGP message that contains `plaintext`.
    ///
    /// # Errors
    /// `Internal` if the cryptography library fails.
    pub fn encrypt(&self, plaintext: &[u8]) -> Result<Vec<u8>, Error> {
        encrypt::message(&self.encryption_key, plaintext)
            .ok_or_else(|| Error::internal("PGP encryption failed"))
    }

    /// Encrypts each share, in hex, to the key at the same position. Without keys, the shares are
    /// returned unchanged.
    ///
    /// # Errors
    /// As [`Self::encrypt`].
    pub fn encrypt_shares(
        keys: &[Self],
        shares: Vec<Zeroizing<Vec<u8>>>,
    ) -> Result<Vec<Zeroizing<Vec<u8>>>, Error> {
        if keys.is_empty() {
            return Ok(shares);
        }
        let encrypt = |(key, share): (&Self, Zeroizing<Vec<u8>>)| {
            key.encrypt(Zeroizing::new(hex::encode(&*share)).as_bytes()).map(Zeroizing::new)
        };
        keys.iter().zip(shares).map(encrypt).collect()
    }
}

/// Why a key is rejected. It completes a sentence that starts with "the key".
type Problem = &'static str;

const MALFORMED: Problem = "is not an OpenPGP public key; export it with `gpg --export`";
const UNSUPPORTED: Problem = "is not supported; use a version 4 key with RSA (2048 to 8192 bits), Curve25519 or a NIST curve";
