//! The operations that a managed version leaves to its device.

use std::collections::BTreeSet;

use conclave_mount::internal::managed_keys::{self, Binding, Data, ManagedKey};
use conclave_mount::{Context, EngineError};
use conclave_x509::{Algorithm, Hash as DeviceHash};

use super::{CipherOptions, Keyring, Kind, SignOptions, Version};
use crate::crypto::hash::Hash;
use crate::crypto::rsa::{self, Encoding, Padding, Salt};
use crate::crypto::{AEAD_FAILURE, RSA_FAILURE, Secret};

/// A key ring, with the managed keys of the versions that one request names.
pub(crate) struct Devices {
    pub(crate) ring: Keyring,
    /// A key that cannot be opened fails only the items that need it.
    opened: Vec<(Binding, Result<ManagedKey, EngineError>)>,
}

impl Devices {
    /// Opens the versions and twins with these numbers, where 0 is the latest. It contacts no device.
    pub(crate) fn open(
        cx: &mut Context<'_>,
        ring: Keyring,
        numbers: impl Iterator<Item = u64>,
    ) -> Self {
        let mut opened = Vec::new();
        for number in BTreeSet::from_iter(numbers) {
            let versions = ring.to_produce(number, "").into_iter().chain(ring.candidates(number));
            for binding in versions.filter_map(Version::binding) {
                if !opened.iter().any(|(known, _)| known == binding) {
                    opened.push((binding.clone(), managed_keys::open(cx, binding)));
                }
            }
        }
        Self { ring, opened }
    }

    /// Encrypts with a managed version.
    pub(crate) async fn encrypt(
        &self,
        version: &Version,
        options: &CipherOptions,
        plaintext: &[u8],
    ) -> Result<Vec<u8>, EngineError> {
        self.cipher(version, options)?.encrypt(plaintext, &options.associated).await
    }

    /// Like [`Keyring::decrypt`], for versions and twins of which any may be managed. A device
    /// accepts no foreign ciphertext, so the first plaintext is the only one.
    pub(crate) async fn decrypt(
        &self,
        number: u64,
        options: &CipherOptions,
        ciphertext: &[u8],
    ) -> Result<Secret, EngineError> {
        let in_software = self.ring.decrypt(number, |version| match version.kind() {
            Kind::Managed => Err(EngineError::invalid(AEAD_FAILURE)),
            Kind::Rsa(_) if version.binding().is_some() => Err(EngineError::invalid(RSA_FAILURE)),
            _ => version.decrypt(options, ciphertext.to_vec()),
        });
        let Err(rejection) = in_software else { return in_software };
        let mut versions = Vec::from_iter(self.ring.candidates(number));
        versions.retain(|version| version.binding().is_some() && version.kind().encrypts());
        // Few ciphertexts wait for the device of a twin that they do not belong to.
        versions.sort_by_key(|version| self.key(version).is_ok_and(ManagedKey::is_unavailable));
        let mut untried = Vec::new();
        for version in versions {
            let outcome = match self.cipher(version, options) {
                Ok(key) => key.decrypt(ciphertext, &options.associated).await,
                Err(error) => Err(error),
            };
            match outcome {
                Ok(Some(plaintext)) => return Ok(plaintext),
                Ok(None) => {}
                Err(error) => untried.push(error),
            }
        }
        // The ciphertext may belong to a key that could not be tried. An outage comes first.
        Err(untried.into_iter().min_by_key(is_callers_fault).unwrap_or(rejection))
    }

    /// Signs with a managed version.
    pub(crate) async fn sign(
        &self,
        version: &Version,
        options: SignOptions,
        input: &[u8],
    ) -> Result<Vec<u8>, EngineError> {
        let (algorithm, data) = algorithm(version.kind(), version.complete(options), input)?;
        let signature = self.key(version)?.sign(algorithm, data).await?;
        match version.kind() {
            Kind::Ecdsa(curve) if options.jws => curve.to_jws(&signature),
            _ => Ok(signature),
        }
    }

    fn cipher(
        &self,
        version: &Version,
        options: &CipherOptions,
    ) -> Result<&ManagedKey, EngineError> {
        match version.kind() {
            Kind::Managed => {}
            Kind::Rsa(_) if matches!(options.padding, Padding::Pkcs1) => {
                return Err(EngineError::invalid("a managed key's 'padding_scheme' must be oaep"));
            }
            Kind::Rsa(_) => version.refuse_associated(&options.associated)?,
            kind => return Err(kind.lacks("message encryption")),
        }
        self.key(version)
    }

    fn key(&self, version: &Version) -> Result<&ManagedKey, EngineError> {
        let opened = self.opened.iter().find(|(binding, _)| Some(binding) == version.binding());
        let (_, key) =
            opened.ok_or_else(|| EngineError::internal("transit: a managed key was not opened"))?;
        key.as_ref().map_err(Clone::clone)
    }
}

/// Whether an error concerns one input, and not the device or the node.
pub(crate) fn is_callers_fault(error: &EngineError) -> bool {
    use conclave_mount::ErrorCode::{InvalidRequest, NotFound, PermissionDenied};
    matches!(error.code, InvalidRequest | NotFound | PermissionDenied)
}

/// Translates a request into what a device signs.
fn algorithm(
    kind: Kind,
    options: SignOptions,
    input: &[u8],
) -> Result<(Algorithm, Data<'_>), EngineError> {
    let data = if options.hash.is_some() { Data::Message(input) } else { Data::Digest(input) };
    Ok(match (kind, options.encoding) {
        (Kind::Ed25519, _) => (Algorithm::Ed25519, Data::Message(input)),
        (Kind::Ecdsa(_), Encoding::Pss(hash, _) | Encoding::Pkcs1(Some(hash)))
            if options.hash.is_some() || !options.open.hash =>
        {
            (Algorithm::Ecdsa(device_hash(hash)?), data)
        }
        // A client that names no hash function sends a digest of any.
        (Kind::Ecdsa(_), _) => {
            let hash = HASHES.iter().find(|(hash, _)| hash.length() == input.len());
            (Algorithm::Ecdsa(hash.ok_or_else(unsupported_hash)?.1), data)
        }
        (_, Encoding::Pkcs1(Some(hash))) => (Algorithm::Rsa(device_hash(hash)?), data),
        (_, Encoding::Pkcs1(None)) => {
            let (hash, digest) = rsa::split_digest_info(input)?;
            (Algorithm::Rsa(device_hash(hash)?), Data::Digest(digest))
        }
        (_, Encoding::Pss(hash, Salt::Bytes(salt))) if salt != hash.length() => {
            return Err(EngineError::invalid(
                "a managed key's salt is as long as the digest; set 'salt_length' to hash",
            ));
        }
        (_, Encoding::Pss(hash, _)) => (Algorithm::RsaPss(device_hash(hash)?), data),
    })
}

fn device_hash(hash: Hash) -> Result<DeviceHash, EngineError> {
    HASHES.iter().find(|pair| pair.0 == hash).map(|pair| pair.1).ok_or_else(unsupported_hash)
}

fn unsupported_hash() -> EngineError {
    EngineError::invalid("a managed key signs with 'hash_algorithm' sha2-256, sha2-384 or sha2-512")
}

const HASHES: [(Hash, DeviceHash); 3] = [
    (Hash::Sha256, DeviceHash::Sha256),
    (Hash::Sha384, DeviceHash::Sha384),
    (Hash::Sha512, DeviceHash::Sha512),
];
