//! The cryptography of one version of a key.

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use aws_lc_rs::digest::{self, Digest, SHA256, SHA384, SHA512};
use aws_lc_rs::encoding::AsDer;
use aws_lc_rs::rand;
use aws_lc_rs::rsa::{self, KeySize, OaepPrivateDecryptingKey, PrivateDecryptingKey};
use aws_lc_rs::signature::{self as alg, EcdsaKeyPair, Ed25519KeyPair, KeyPair, RsaKeyPair};

pub(super) enum Material {
    Rsa(RsaKeyPair),
    /// With the size of its curve.
    Ec(usize, EcdsaKeyPair),
    Ed25519(Ed25519KeyPair),
    Aes(LessSafeKey),
}

impl Material {
    /// Generates a key. `kind` is any provider's name for its type.
    pub(super) fn new(kind: &str) -> Option<Self> {
        let kind = kind.to_uppercase().replace("P-", "P");
        let ec = |bits, curve| EcdsaKeyPair::generate(curve).ok().map(|key| Self::Ec(bits, key));
        let has = |part| kind.contains(part);
        match () {
            () if has("RSA") && has("2048") => {
                RsaKeyPair::generate(KeySize::Rsa2048).ok().map(Self::Rsa)
            }
            () if has("P256") => ec(256, &alg::ECDSA_P256_SHA256_ASN1_SIGNING),
            () if has("P384") => ec(384, &alg::ECDSA_P384_SHA384_ASN1_SIGNING),
            () if has("P521") => ec(521, &alg::ECDSA_P521_SHA512_ASN1_SIGNING),
            () if has("25519") => Ed25519KeyPair::generate().ok().map(Self::Ed25519),
            () if has("SYMMETRIC") || has("AES256") || has("OCT-HSM256") => {
                let key = UnboundKey::new(&AES_256_GCM, &random::<32>()).ok()?;
                Some(Self::Aes(LessSafeKey::new(key)))
            }
            () => None,
        }
    }

    /// A new key of the same type.
    pub(super) fn another(&self) -> Self {
        let kind = match self {
            Self::Rsa(_) => "RSA2048",
            Self::Ec(bits, _) => &format!("P{bits}"),
            Self::Ed25519(_) => "ED25519",
            Self::Aes(_) => "AES256",
        };
        Self::new(kind).expect("a key is generated")
    }

    /// The `SubjectPublicKeyInfo`.
    pub(super) fn public_der(&self) -> Option<Vec<u8>> {
        Some(match self {
            Self::Rsa(key) => key.public_key().as_der().ok()?.as_ref().to_vec(),
            Self::Ec(_, key) => key.public_key().as_der().ok()?.as_ref().to_vec(),
            Self::Ed25519(key) => key.public_key().as_der().ok()?.as_ref().to_vec(),
            Self::Aes(_) => return None,
        })
    }

    pub(super) fn public_pem(&self) -> Option<String> {
        Some(pem::encode(&pem::Pem::new("PUBLIC KEY", self.public_der()?)))
    }

    /// Signs a digest of `bits`, or with Ed25519 a message. An ECDSA signature is in DER.
    pub(super) fn sign(&self, is_pss: bool, bits: &str, input: &[u8]) -> Option<Vec<u8>> {
        let digest = || Digest::import_less_safe(input, function(bits)?).ok();
        match self {
            Self::Rsa(key) => {
                let padding = match (is_pss, bits) {
                    (false, "256") => &alg::RSA_PKCS1_SHA256,
                    (false, "384") => &alg::RSA_PKCS1_SHA384,
                    (false, _) => &alg::RSA_PKCS1_SHA512,
                    (true, "256") => &alg::RSA_PSS_SHA256,
                    (true, "384") => &alg::RSA_PSS_SHA384,
                    (true, _) => &alg::RSA_PSS_SHA512,
                };
                let mut signature = vec![0; key.public_modulus_len()];
                key.sign_digest(padding, &digest()?, &mut signature).ok().map(|()| signature)
            }
            Self::Ec(_, key) => Some(key.sign_digest(&digest()?).ok()?.as_ref().to_vec()),
            Self::Ed25519(key) => Some(key.sign(input).as_ref().to_vec()),
            Self::Aes(_) => None,
        }
    }

    /// Returns the nonce, the ciphertext and the tag.
    pub(super) fn encrypt(&self, plaintext: &[u8], data: &[u8]) -> Option<Vec<u8>> {
        let Self::Aes(key) = self else { return None };
        let (nonce, mut text) = (random(), plaintext.to_vec());
        key.seal_in_place_append_tag(
            Nonce::assume_unique_for_key(nonce),
            Aad::from(data),
            &mut text,
        )
        .ok()?;
        Some([&nonce[..], &text].concat())
    }

    /// An RSA key uses OAEP with SHA-256.
    pub(super) fn decrypt(&self, ciphertext: &[u8], data: &[u8]) -> Option<Vec<u8>> {
        match self {
            Self::Aes(key) => {
                let (nonce, text) = ciphertext.split_first_chunk()?;
                let (nonce, mut text) = (Nonce::assume_unique_for_key(*nonce), text.to_vec());
                Some(key.open_in_place(nonce, Aad::from(data), &mut text).ok()?.to_vec())
            }
            Self::Rsa(key) => {
                let key = PrivateDecryptingKey::from_pkcs8(key.as_der().ok()?.as_ref()).ok()?;
                let (key, mut text) = (OaepPrivateDecryptingKey::new(key).ok()?, [0; 256]);
                let padding = &rsa::OAEP_SHA256_MGF1SHA256;
                Some(key.decrypt(padding, ciphertext, &mut text, None).ok()?.to_vec())
            }
            _ => None,
        }
    }
}

pub(super) fn hash(bits: &str, message: &[u8]) -> Option<Vec<u8>> {
    Some(digest::digest(function(bits)?, message).as_ref().to_vec())
}

fn function(bits: &str) -> Option<&'static digest::Algorithm> {
    match bits {
        "256" => Some(&SHA256),
        "384" => Some(&SHA384),
        "512" => Some(&SHA512),
        _ => None,
    }
}

fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    rand::fill(&mut bytes).expect("random bytes");
    bytes
}
