//! The cryptographic operations of one key version.

use std::sync::OnceLock;

use aws_lc_rs::aead::{Algorithm, LessSafeKey, NONCE_LEN};
use aws_lc_rs::error::Unspecified;
use aws_lc_rs::signature::{
    EcdsaKeyPair, Ed25519KeyPair, KeyPair, PqdsaKeyPair, UnparsedPublicKey,
};
use conclave_mount::EngineError;
use conclave_mount::internal::managed_keys::Binding;

use super::{Kind, Settings, VersionRecord, material};
use crate::crypto::hash::Hash;
use crate::crypto::rsa::{self, Encoding, Padding, Salt};
use crate::crypto::symmetric::{self, NONCE_KEY_BYTES};
use crate::crypto::{Secret, failed};

/// A version whose private key is parsed at first use.
pub(crate) struct Version {
    record: VersionRecord,
    kind: Kind,
    derived: bool,
    counter_derivation: bool,
    nonce_source: NonceSource,
    private: OnceLock<Box<Private>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum NonceSource {
    Random,
    /// Convergent schemes 2 and 3.
    Plaintext,
    /// Convergent scheme 1. The ciphertext does not contain the nonce.
    Request,
}

enum Private {
    Aead(LessSafeKey),
    Ed25519(Ed25519KeyPair),
    Ecdsa(EcdsaKeyPair),
    Rsa(rsa::PrivateKey),
    MlDsa(PqdsaKeyPair),
}

/// The inputs of encryption and decryption besides the data.
pub(crate) struct CipherOptions {
    pub(crate) context: Vec<u8>,
    pub(crate) associated: Vec<u8>,
    pub(crate) padding: Padding,
    /// Empty unless the key [takes a nonce](Settings::takes_nonce).
    pub(crate) nonce: Vec<u8>,
}

/// How to sign or verify. Each key type ignores the fields of the others.
#[derive(Clone, Copy)]
pub(crate) struct SignOptions {
    /// ECDSA and RSA: the function that hashes the input, or `None` if the input is a digest.
    pub(crate) hash: Option<Hash>,
    pub(crate) encoding: Encoding,
    pub(crate) jws: bool,
    pub(crate) open: OpenChoices,
}

/// What a request leaves to a managed key that has only one algorithm.
#[derive(Clone, Copy, Default)]
pub(crate) struct OpenChoices {
    pub(crate) hash: bool,
    pub(crate) padding: bool,
    /// The salt is as long as the digest of whichever hash function is used.
    pub(crate) salt: bool,
}

impl Version {
    pub(crate) fn new(settings: &Settings, record: VersionRecord) -> Result<Self, EngineError> {
        let (kind, &Settings { derived, counter_derivation, .. }) =
            (record.kind(settings)?, settings);
        let nonce_source = match settings.convergent {
            false => NonceSource::Random,
            true if settings.takes_nonce() => NonceSource::Request,
            true => NonceSource::Plaintext,
        };
        let private = OnceLock::new();
        Ok(Self { record, kind, derived, counter_derivation, nonce_source, private })
    }

    pub(crate) fn number(&self) -> u64 {
        self.record.number
    }

    pub(crate) fn kind(&self) -> Kind {
        self.kind
    }

    /// The managed key, if the version is on a device. [`Devices`](super::Devices) then encrypts,
    /// decrypts and signs with it.
    pub(crate) fn binding(&self) -> Option<&Binding> {
        self.record.binding()
    }

    /// Fills in the open choices, if the version's device has only one algorithm.
    pub(crate) fn complete(&self, options: SignOptions) -> SignOptions {
        let Some(managed) = &self.record.managed else { return options };
        let only = match managed.only_hash_bits {
            256 => Hash::Sha256,
            384 => Hash::Sha384,
            512 => Hash::Sha512,
            _ => return options,
        };
        let (Encoding::Pss(named, _) | Encoding::Pkcs1(Some(named))) = options.encoding else {
            return options;
        };
        let hash = if options.open.hash { only } else { named };
        let encoding = match options.encoding {
            Encoding::Pkcs1(_) => Encoding::Pkcs1(Some(hash)),
            _ if options.open.padding && managed.only_pkcs1 => Encoding::Pkcs1(Some(hash)),
            _ if options.open.salt => Encoding::Pss(hash, Salt::Bytes(hash.length())),
            Encoding::Pss(_, salt) => Encoding::Pss(hash, salt),
        };
        let open = OpenChoices::default();
        SignOptions { hash: options.hash.and(Some(hash)), encoding, open, ..options }
    }

    /// **`random` must be fresh random bytes.** It is the nonce, unless the key is convergent.
    pub(crate) fn encrypt(
        &self,
        options: &CipherOptions,
        random: [u8; NONCE_LEN],
        plaintext: &[u8],
    ) -> Result<Vec<u8>, EngineError> {
        let CipherOptions { context, associated, padding, .. } = options;
        match self.kind {
            Kind::Aead(algorithm) if self.derived => {
                let nonce = match self.nonce_source {
                    NonceSource::Random => random,
                    NonceSource::Request => options.nonce()?,
                    NonceSource::Plaintext => {
                        self.convergent_nonce(algorithm, options, plaintext)?
                    }
                };
                let cipher = self.derive_cipher(algorithm, context)?;
                let mut sealed = symmetric::seal(&cipher, nonce, associated, plaintext)?;
                if self.nonce_source == NonceSource::Request {
                    sealed.drain(..NONCE_LEN);
                }
                Ok(sealed)
            }
            Kind::Aead(_) => symmetric::seal(self.cipher()?, random, associated, plaintext),
            Kind::Rsa(_) => {
                self.refuse_associated(associated)?;
                rsa::encrypt(&self.record.public, *padding, plaintext)
            }
            kind => Err(kind.lacks("message encryption")),
        }
    }

    pub(crate) fn decrypt(
        &self,
        options: &CipherOptions,
        sealed: Vec<u8>,
    ) -> Result<Secret, EngineError> {
        let CipherOptions { context, associated, padding, .. } = options;
        match self.kind {
            Kind::Aead(algorithm) if self.derived => {
                let sealed = match self.nonce_source {
                    NonceSource::Request => [&options.nonce()?[..], &sealed].concat(),
                    _ => sealed,
                };
                symmetric::open(&self.derive_cipher(algorithm, context)?, associated, sealed)
            }
            Kind::Aead(_) => symmetric::open(self.cipher()?, associated, sealed),
            Kind::Rsa(_) => {
                self.refuse_associated(associated)?;
                self.rsa()?.decrypt(*padding, &sealed)
            }
            kind => Err(kind.lacks("message decryption")),
        }
    }

    /// Returns the signature and, if the key is derived, the derived public key.
    pub(crate) fn sign(
        &self,
        options: SignOptions,
        context: &[u8],
        input: &[u8],
    ) -> Result<(Vec<u8>, Option<Vec<u8>>), EngineError> {
        if self.derived && self.kind == Kind::Ed25519 {
            let pair = material::derive_ed25519(&self.record, context)?;
            let signature = pair.try_sign(input).map_err(failed)?;
            return Ok((signature.as_ref().to_vec(), Some(pair.public_key().as_ref().to_vec())));
        }
        let signature = match (self.private()?, self.kind) {
            (Private::Ed25519(pair), _) => pair.try_sign(input).map_err(failed)?.as_ref().to_vec(),
            (Private::Ecdsa(pair), Kind::Ecdsa(curve)) => {
                curve.sign(pair, &options.digest(input), options.jws)?
            }
            (Private::Rsa(key), _) => key.sign(options.encoding, &options.digest(input))?,
            (Private::MlDsa(pair), _) => {
                let mut signature = vec![0; pair.algorithm().signature_len()];
                pair.sign(input, &mut signature).map_err(failed)?;
                signature
            }
            _ => return Err(self.kind.lacks("message signing")),
        };
        Ok((signature, None))
    }

    pub(crate) fn verify(
        &self,
        options: SignOptions,
        context: &[u8],
        input: &[u8],
        signature: &[u8],
    ) -> Result<bool, EngineError> {
        let algorithm = self.kind.verification();
        let algorithm = algorithm.ok_or_else(|| self.kind.lacks("message verification"))?;
        let check = |public: &[u8]| {
            UnparsedPublicKey::new(algorithm, public).verify(input, signature).is_ok()
        };
        let (public, options) = (&self.record.public, self.complete(options));
        match self.kind {
            Kind::Ecdsa(curve) => {
                curve.verify(public, &options.digest(input), signature, options.jws)
            }
            Kind::Rsa(_) => {
                Ok(rsa::verify(public, options.encoding, &options.digest(input), signature))
            }
            _ if self.derived => {
                Ok(check(material::derive_ed25519(&self.record, context)?.public_key().as_ref()))
            }
            _ => Ok(check(public)),
        }
    }

    pub(crate) fn hmac(&self, hash: Hash, input: &[u8]) -> Result<Vec<u8>, EngineError> {
        self.check_hmac()?;
        Ok(hash.hmac(&self.record.hmac_key, input))
    }

    /// An HMAC of a managed version would use a key in the cluster, which its caller does not expect.
    pub(crate) fn check_hmac(&self) -> Result<(), EngineError> {
        if self.record.managed.is_some() { Err(Kind::Managed.lacks("HMAC")) } else { Ok(()) }
    }

    fn derive_cipher(
        &self,
        algorithm: &'static Algorithm,
        context: &[u8],
    ) -> Result<LessSafeKey, EngineError> {
        let derive =
            if self.counter_derivation { symmetric::derive_by_counter } else { symmetric::derive };
        symmetric::cipher(algorithm, &derive(&self.record.secret, context, algorithm.key_len())?)
    }

    fn convergent_nonce(
        &self,
        algorithm: &'static Algorithm,
        CipherOptions { context, associated, .. }: &CipherOptions,
        plaintext: &[u8],
    ) -> Result<[u8; NONCE_LEN], EngineError> {
        let skipped = algorithm.key_len();
        let keys = symmetric::derive(&self.record.secret, context, skipped + 2 * NONCE_KEY_BYTES)?;
        let (first, second) = keys[skipped..].split_at(NONCE_KEY_BYTES);
        let first = if self.record.legacy_convergent { context.as_slice() } else { first };
        Ok(symmetric::convergent_nonce([first, second], associated, plaintext))
    }

    pub(super) fn refuse_associated(&self, associated: &[u8]) -> Result<(), EngineError> {
        if associated.is_empty() {
            return Ok(());
        }
        let kind = self.kind.name();
        Err(EngineError::invalid(format!(
            "'associated_data' provided for non-AEAD cipher suite {kind}"
        )))
    }

    fn cipher(&self) -> Result<&LessSafeKey, EngineError> {
        let Private::Aead(cipher) = self.private()? else { return Err(failed(Unspecified)) };
        Ok(cipher)
    }

    fn rsa(&self) -> Result<&rsa::PrivateKey, EngineError> {
        let Private::Rsa(key) = self.private()? else { return Err(failed(Unspecified)) };
        Ok(key)
    }

    fn private(&self) -> Result<&Private, EngineError> {
        if let Some(private) = self.private.get() {
            return Ok(private);
        }
        let secret = self.record.private_key()?;
        let parsed = match self.kind {
            Kind::Aead(algorithm) => Some(Private::Aead(symmetric::cipher(algorithm, secret)?)),
            Kind::Hmac | Kind::Managed => None,
            Kind::Ed25519 => material::ed25519(secret).ok().map(Private::Ed25519),
            Kind::Ecdsa(curve) => {
                EcdsaKeyPair::from_pkcs8(curve.signing(), secret).ok().map(Private::Ecdsa)
            }
            Kind::Rsa(_) => rsa::PrivateKey::from_pkcs8(secret).ok().map(Private::Rsa),
            Kind::MlDsa(set) => material::ml_dsa(set, secret).ok().map(Private::MlDsa),
        };
        let parsed = parsed.ok_or_else(|| EngineError::internal("transit: cannot parse a key"))?;
        Ok(self.private.get_or_init(|| Box::new(parsed)))
    }
}

impl CipherOptions {
    fn nonce(&self) -> Result<[u8; NONCE_LEN], EngineError> {
        self.nonce.as_slice().try_into().map_err(|_| {
            EngineError::invalid(format!(
                "base64-decoded nonce must be {NONCE_LEN} bytes long for this convergent key"
            ))
        })
    }
}

impl SignOptions {
    fn digest(self, input: &[u8]) -> Vec<u8> {
        self.hash.map_or_else(|| input.to_vec(), |hash| hash.digest(input))
    }
}
