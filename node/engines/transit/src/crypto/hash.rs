//! Hash functions and HMAC, by their names in the API.

use aws_lc_rs::{digest, hmac};
use sha3::Digest as _;
use zeroize::Zeroizing;

/// A hash function.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Hash {
    Sha1,
    Sha224,
    Sha256,
    Sha384,
    Sha512,
    Sha3_224,
    Sha3_256,
    Sha3_384,
    Sha3_512,
}

impl Hash {
    pub(crate) fn from_name(name: &str) -> Option<Self> {
        Some(match name {
            "sha1" => Self::Sha1,
            "sha2-224" => Self::Sha224,
            "sha2-256" => Self::Sha256,
            "sha2-384" => Self::Sha384,
            "sha2-512" => Self::Sha512,
            "sha3-224" => Self::Sha3_224,
            "sha3-256" => Self::Sha3_256,
            "sha3-384" => Self::Sha3_384,
            "sha3-512" => Self::Sha3_512,
            _ => return None,
        })
    }

    /// The length of a digest in bytes.
    pub(crate) fn length(self) -> usize {
        match self {
            Self::Sha1 => 20,
            Self::Sha224 | Self::Sha3_224 => 28,
            Self::Sha256 | Self::Sha3_256 => 32,
            Self::Sha384 | Self::Sha3_384 => 48,
            Self::Sha512 | Self::Sha3_512 => 64,
        }
    }

    /// The object identifier that PKCS #1 v1.5 signatures contain.
    pub(crate) fn oid(self) -> Vec<u64> {
        let last = match self {
            Self::Sha1 => return vec![1, 3, 14, 3, 2, 26],
            Self::Sha256 => 1,
            Self::Sha384 => 2,
            Self::Sha512 => 3,
            Self::Sha224 => 4,
            Self::Sha3_224 => 7,
            Self::Sha3_256 => 8,
            Self::Sha3_384 => 9,
            Self::Sha3_512 => 10,
        };
        vec![2, 16, 840, 1, 101, 3, 4, 2, last]
    }

    pub(crate) fn digest(self, message: &[u8]) -> Vec<u8> {
        let algorithm = match self {
            Self::Sha1 => &digest::SHA1_FOR_LEGACY_USE_ONLY,
            Self::Sha224 => &digest::SHA224,
            Self::Sha256 => &digest::SHA256,
            Self::Sha384 => &digest::SHA384,
            Self::Sha512 => &digest::SHA512,
            // aws-lc-rs has no SHA3-224.
            Self::Sha3_224 => return sha3::Sha3_224::digest(message).to_vec(),
            Self::Sha3_256 => &digest::SHA3_256,
            Self::Sha3_384 => &digest::SHA3_384,
            Self::Sha3_512 => &digest::SHA3_512,
        };
        digest::digest(algorithm, message).as_ref().to_vec()
    }

    /// `H(K ^ opad || H(K ^ ipad || message))`, RFC 2104.
    pub(crate) fn hmac(self, key: &[u8], message: &[u8]) -> Vec<u8> {
        let algorithm = match self {
            Self::Sha1 => hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY,
            Self::Sha224 => hmac::HMAC_SHA224,
            Self::Sha256 => hmac::HMAC_SHA256,
            Self::Sha384 => hmac::HMAC_SHA384,
            Self::Sha512 => hmac::HMAC_SHA512,
            _ => return self.hmac_sha3(key, message),
        };
        hmac::sign(&hmac::Key::new(algorithm, key), message).as_ref().to_vec()
    }

    /// aws-lc-rs has no HMAC over SHA-3. The block is the sponge's rate (FIPS 202, table 3).
    fn hmac_sha3(self, key: &[u8], message: &[u8]) -> Vec<u8> {
        let block = 200 - 2 * self.length();
        let key = Zeroizing::new(if key.len() > block { self.digest(key) } else { key.to_vec() });
        let pass = |pad: u8, data: &[u8]| {
            let mut input = Zeroizing::new(Vec::with_capacity(block + data.len()));
            input.extend((0..block).map(|at| key.get(at).copied().unwrap_or(0) ^ pad));
            input.extend_from_slice(data);
            self.digest(&input)
        };
        pass(0x5c, &pass(0x36, message))
    }
}
