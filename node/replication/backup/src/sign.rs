//! The signature of a backup.
//!
//! ```text
//! signature  = Ed25519(seed, len(domain) u64 ‖ domain ‖ len(sums) u64 ‖ sums)        (RFC 8032)
//!              domain = "conclave v1 backup", sums = the bytes of SHA256SUMS, lengths big-endian
//! file       = "conclave-backup-1 " ‖ hex(public key) ‖ " " ‖ hex(signature) ‖ "\n"
//! ```
//!
//! The seed is generated at initialization and stored behind the barrier. The public key in a file
//! only identifies the signer; operators must compare it with one that they trust.

use std::fmt;
use std::str::FromStr;

use conclave_ports::Ports;
use ring::signature::{ED25519, Ed25519KeyPair, KeyPair as _, UnparsedPublicKey};
use zeroize::Zeroizing;

use crate::{BackupError, changed, layout};

/// Signs a cluster's backups. It has no `Debug`.
pub struct BackupKey(Ed25519KeyPair);

/// Verifies a cluster's backups. It is displayed as 64 hexadecimal digits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PublicKey([u8; 32]);

impl BackupKey {
    /// Generates the seed of a new key.
    #[must_use]
    pub fn make_seed(ports: &Ports) -> Zeroizing<Vec<u8>> {
        let mut seed = Zeroizing::new(vec![0; 32]);
        ports.rng.fill(&mut seed);
        seed
    }

    /// Derives the key; `None` unless the seed has 32 bytes.
    #[must_use]
    pub fn from_seed(seed: &[u8]) -> Option<Self> {
        Ed25519KeyPair::from_seed_unchecked(seed).ok().map(Self)
    }

    /// The public key.
    #[must_use]
    pub fn public(&self) -> PublicKey {
        PublicKey(self.0.public_key().as_ref().try_into().expect("an Ed25519 key has 32 bytes"))
    }

    /// `Ed25519(seed, domain ‖ sums)`, each length-prefixed, formatted as `SHA256SUMS.signature_file`.
    pub(crate) fn sign(&self, sums: &[u8]) -> Vec<u8> {
        let signature = self.0.sign(&message(sums));
        format!("{MAGIC} {} {}\n", self.public(), hex::encode(signature)).into_bytes()
    }
}

/// Verifies the signature and returns its key.
pub(crate) fn signer(signature_file: &[u8], sums: &[u8]) -> Result<PublicKey, BackupError> {
    let text = std::str::from_utf8(signature_file).ok().and_then(|text| text.strip_suffix('\n'));
    let mut fields = text.unwrap_or_default().split(' ');
    let parts = (fields.next(), fields.next(), fields.next(), fields.next());
    let (Some(MAGIC), Some(key), Some(signature), None) = parts else {
        return Err(layout("its signature has an unsupported format"));
    };
    let key: PublicKey = key.parse().map_err(layout)?;
    let signature = hex::decode(signature).map_err(|_| layout("its signature is not hex"))?;
    UnparsedPublicKey::new(&ED25519, key.0)
        .verify(&message(sums), &signature)
        .map_err(|_| changed("the signature is wrong"))?;
    Ok(key)
}

fn message(sums: &[u8]) -> Vec<u8> {
    let mut message = Vec::with_capacity(64 + sums.len());
    for part in [DOMAIN, sums] {
        message.extend_from_slice(&(part.len() as u64).to_be_bytes());
        message.extend_from_slice(part);
    }
    message
}

impl fmt::Display for PublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

impl FromStr for PublicKey {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let wrong = "a backup key has 64 hexadecimal digits; `conclave operator members` shows it";
        let is_lower = !text.bytes().any(|byte| byte.is_ascii_uppercase());
        let bytes = hex::decode(text).ok().filter(|_| is_lower).ok_or(wrong)?;
        bytes.try_into().map(Self).map_err(|_| wrong)
    }
}

impl PublicKey {
    /// Reads a key; `None` unless it has 32 bytes.
    #[must_use]
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        bytes.try_into().ok().map(Self)
    }

    /// The 32 bytes.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8; 32] {
        &self.0
    }
}

const DOMAIN: &[u8] = b"conclave v1 backup";
const MAGIC: &str = "conclave-backup-1";
pub(crate) const BYTES_MAX: u64 = 512;
