//! RSA encryption and signatures (RFC 8017).

use std::sync::LazyLock;

use aws_lc_rs::digest::{self, Digest};
use aws_lc_rs::error::{KeyRejected, Unspecified};
use aws_lc_rs::rsa::{
    KeyPair, OAEP_SHA256_MGF1SHA256, OaepAlgorithm, OaepPrivateDecryptingKey,
    OaepPublicEncryptingKey, Pkcs1PrivateDecryptingKey, Pkcs1PublicEncryptingKey,
    PrivateDecryptingKey, PublicEncryptingKey,
};
use aws_lc_rs::signature::{self, RsaPssSaltLength, RsaSignatureEncoding, VerificationAlgorithm};
use conclave_mount::EngineError;
use zeroize::Zeroizing;

use super::hash::Hash;
use super::{Secret, failed, rsa_padding};

/// How a plaintext is padded.
#[derive(Clone, Copy)]
pub(crate) enum Padding {
    Oaep(&'static OaepAlgorithm),
    Pkcs1,
}

impl Padding {
    pub(crate) const DEFAULT: Self = Self::Oaep(&OAEP_SHA256_MGF1SHA256);
}

/// How a digest is encoded for signing.
#[derive(Clone, Copy)]
pub(crate) enum Encoding {
    Pss(Hash, Salt),
    /// Without a hash function, the input is the `DigestInfo` itself.
    Pkcs1(Option<Hash>),
}

/// The length of a PSS salt.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Salt {
    /// The longest when signing; any when verifying.
    Auto,
    Bytes(usize),
}

/// A parsed private key.
pub(crate) struct PrivateKey {
    signing: KeyPair,
    decrypting: PrivateDecryptingKey,
}

impl PrivateKey {
    pub(crate) fn from_pkcs8(pkcs8: &[u8]) -> Result<Self, KeyRejected> {
        let signing = KeyPair::from_pkcs8(pkcs8)?;
        Ok(Self { signing, decrypting: PrivateDecryptingKey::from_pkcs8(pkcs8)? })
    }

    pub(crate) fn length(&self) -> usize {
        self.signing.public_modulus_len()
    }

    pub(crate) fn decrypt(&self, padding: Padding, sealed: &[u8]) -> Result<Secret, EngineError> {
        let mut output = Zeroizing::new(vec![0; self.length()]);
        let key = self.decrypting.clone();
        let length = match padding {
            Padding::Oaep(algorithm) => OaepPrivateDecryptingKey::new(key)
                .and_then(|key| Ok(key.decrypt(algorithm, sealed, &mut output, None)?.len())),
            Padding::Pkcs1 => Pkcs1PrivateDecryptingKey::new(key)
                .and_then(|key| Ok(key.decrypt(sealed, &mut output)?.len())),
        };
        let length = length.map_err(|_| EngineError::invalid(super::RSA_FAILURE))?;
        output.truncate(length);
        Ok(output)
    }

    pub(crate) fn sign(&self, encoding: Encoding, digest: &[u8]) -> Result<Vec<u8>, EngineError> {
        let (hash, digest) = match encoding {
            Encoding::Pss(hash, _) | Encoding::Pkcs1(Some(hash)) => (hash, digest),
            Encoding::Pkcs1(None) => split_digest_info(digest)?,
        };
        let index = NATIVE.iter().position(|(native, _)| *native == hash).ok_or_else(|| {
            EngineError::invalid(
                "RSA keys sign with 'hash_algorithm' sha2-256, sha2-384 or sha2-512",
            )
        })?;
        let encoding = match encoding {
            Encoding::Pkcs1(_) => PKCS1_SIGNING[index],
            Encoding::Pss(_, salt) => {
                let longest = self.length() - hash.length() - 2;
                let salt = if let Salt::Bytes(salt) = salt { salt } else { longest };
                let encodings = PSS_SIGNING.get(salt).filter(|_| salt <= longest);
                &encodings.ok_or_else(|| {
                    EngineError::invalid(format!(
                        "'salt_length' is invalid; at most {longest} fits"
                    ))
                })?[index]
            }
        };
        let digest = Digest::import_less_safe(digest, NATIVE[index].1).map_err(|_| {
            EngineError::invalid("prehashed 'input' must be a digest of 'hash_algorithm'")
        })?;
        let mut signature = vec![0; self.length()];
        self.signing.sign_digest(encoding, &digest, &mut signature).map_err(failed)?;
        Ok(signature)
    }
}

/// Encrypts to a `SubjectPublicKeyInfo`.
pub(crate) fn encrypt(
    public: &[u8],
    padding: Padding,
    plaintext: &[u8],
) -> Result<Vec<u8>, EngineError> {
    let key = PublicEncryptingKey::from_der(public).map_err(|_| failed(Unspecified))?;
    let mut output = vec![0; key.key_size_bytes()];
    let encrypted = match padding {
        Padding::Oaep(algorithm) => OaepPublicEncryptingKey::new(key)
            .and_then(|key| key.encrypt(algorithm, plaintext, &mut output, None).map(drop)),
        Padding::Pkcs1 => Pkcs1PublicEncryptingKey::new(key)
            .and_then(|key| key.encrypt(plaintext, &mut output).map(drop)),
    };
    encrypted.map(|()| output).map_err(|_| {
        EngineError::invalid(
            "failed to RSA encrypt the plaintext: message too long for RSA key size",
        )
    })
}

/// Verifies with the library where it can, and otherwise with [`rsa_padding`].
pub(crate) fn verify(public: &[u8], encoding: Encoding, digest: &[u8], signature: &[u8]) -> bool {
    match (verify_natively(public, encoding, digest, signature), encoding) {
        // The library tried the longest salt only.
        (None, _) | (Some(false), Encoding::Pss(_, Salt::Auto)) => {
            rsa_padding::verify(public, encoding, digest, signature)
        }
        (Some(valid), _) => valid,
    }
}

fn verify_natively(
    public: &[u8],
    encoding: Encoding,
    digest: &[u8],
    signature: &[u8],
) -> Option<bool> {
    let (Encoding::Pss(hash, _) | Encoding::Pkcs1(Some(hash))) = encoding else { return None };
    let (pss, pkcs1) = match hash {
        Hash::Sha256 => {
            (signature::RSA_PSS_2048_8192_SHA256, signature::RSA_PKCS1_2048_8192_SHA256)
        }
        Hash::Sha384 => {
            (signature::RSA_PSS_2048_8192_SHA384, signature::RSA_PKCS1_2048_8192_SHA384)
        }
        Hash::Sha512 => {
            (signature::RSA_PSS_2048_8192_SHA512, signature::RSA_PKCS1_2048_8192_SHA512)
        }
        _ => return None,
    };
    let parameters = match encoding {
        Encoding::Pkcs1(_) => pkcs1,
        Encoding::Pss(_, Salt::Auto) => pss.with_pss_salt_length(RsaPssSaltLength::Max),
        Encoding::Pss(_, Salt::Bytes(salt)) => {
            pss.with_pss_salt_length(RsaPssSaltLength::Custom(salt.try_into().ok()?))
        }
    };
    let (_, algorithm) = NATIVE.iter().find(|(native, _)| *native == hash)?;
    let digest = Digest::import_less_safe(digest, algorithm).ok()?;
    Some(parameters.verify_digest_sig(public, &digest, signature).is_ok())
}

/// The library signs no raw input, so `hash_algorithm=none` needs a `DigestInfo` that it can rebuild.
pub(crate) fn split_digest_info(input: &[u8]) -> Result<(Hash, &[u8]), EngineError> {
    let split = NATIVE.iter().find_map(|&(hash, _)| {
        let digest = &input[input.len().checked_sub(hash.length())?..];
        (rsa_padding::digest_info(hash, digest) == input).then_some((hash, digest))
    });
    split.ok_or_else(|| {
        EngineError::invalid(
            "with hash_algorithm=none, 'input' must be a DigestInfo of SHA-256, SHA-384 or SHA-512",
        )
    })
}

/// The hash functions that the library has RSA signatures for.
static NATIVE: [(Hash, &digest::Algorithm); 3] = [
    (Hash::Sha256, &digest::SHA256),
    (Hash::Sha384, &digest::SHA384),
    (Hash::Sha512, &digest::SHA512),
];

/// In the order of [`NATIVE`].
static PKCS1_SIGNING: [&RsaSignatureEncoding; 3] =
    [&signature::RSA_PKCS1_SHA256, &signature::RSA_PKCS1_SHA384, &signature::RSA_PKCS1_SHA512];

/// By salt length, then in the order of [`NATIVE`]. The library takes `'static` encodings only.
static PSS_SIGNING: LazyLock<Vec<[RsaSignatureEncoding; 3]>> = LazyLock::new(|| {
    let with_salt = |salt| {
        [signature::RSA_PSS_SHA256, signature::RSA_PSS_SHA384, signature::RSA_PSS_SHA512]
            .map(|encoding| encoding.with_pss_salt_length(RsaPssSaltLength::Custom(salt)))
    };
    (0..4096 / 8).map(with_salt).collect()
});
