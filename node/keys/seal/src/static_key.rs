//! The static seal: reading its configured key and unsealing with it.

use std::fmt;
use std::io::Read;
use std::path::{Path, PathBuf};

use base64::Engine;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use conclave_barrier::{BarrierError, NewRecipient, RootKey, SealKey, SealRecord, unwrap_root_key};
use conclave_memory::SecretKey;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use subtle::ConstantTimeEq as _;
use zeroize::Zeroizing;

use crate::error::{SealError, invalid};
use crate::key_service::Plaintext;

/// The recipient kind of a static seal in the seal record.
pub(crate) const KIND: &str = "static";
pub(crate) const WRONG_KEY: &str = "the configured static key is not this cluster's; configure the right key, \
    add it as `previous_key`, or unseal with the recovery shares";
const KEY_BYTES: usize = 32;
/// More than any encoding of a key needs.
const KEY_FILE_BYTES_MAX: usize = 1024;

/// How this node is configured to obtain the root key.
pub enum SealConfig {
    /// From shares that operators submit.
    Shamir,
    /// From a 32-byte static key: raw, in base64 or in hex. The file takes precedence over the
    /// variable.
    Static {
        /// The file that contains the key.
        key_file: Option<PathBuf>,
        /// The environment variable that contains the key.
        key_env: Option<String>,
    },
    /// A static key and, during a rotation, the key that it replaces.
    StaticKeys {
        /// The key that should wrap the root key.
        current: KeySource,
        /// The key that unseals until the root key is rewrapped with `current`.
        previous: Option<KeySource>,
    },
}

/// Where a static key is read from: 32 bytes, raw or in base64 or hex.
#[derive(Clone)]
pub enum KeySource {
    /// A file.
    File(PathBuf),
    /// An environment variable of this name.
    Env(String),
    /// The configuration itself.
    Literal(Zeroizing<String>),
}

impl PartialEq for KeySource {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::File(one), Self::File(other)) => one == other,
            (Self::Env(one), Self::Env(other)) => one == other,
            (Self::Literal(one), Self::Literal(other)) => {
                one.as_bytes().ct_eq(other.as_bytes()).into()
            }
            _ => false,
        }
    }
}

impl Eq for KeySource {}

/// Names the source, never the key.
impl fmt::Debug for KeySource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(path) => write!(f, "the key file {}", path.display()),
            Self::Env(name) => write!(f, "the variable {name}"),
            Self::Literal(_) => f.write_str("the key in the configuration"),
        }
    }
}

/// Which of the configured static keys unwraps the root key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StaticKeyMatch {
    /// The current key.
    Current,
    /// Only the previous key.
    Previous,
    /// Neither, although the record has a static recipient.
    Neither,
    /// The configuration or the record has no static seal.
    NotStatic,
}

impl SealConfig {
    /// Whether this is a static seal.
    pub fn is_static(&self) -> bool {
        !matches!(self, Self::Shamir)
    }

    /// Whether a previous static key is configured.
    pub fn has_previous_key(&self) -> bool {
        matches!(self, Self::StaticKeys { previous: Some(_), .. })
    }

    fn current_key(&self) -> Result<SealKey, SealError> {
        match self {
            Self::Shamir => provider("no static seal is configured"),
            Self::Static { key_file: Some(path), .. } => read_key(&KeySource::File(path.clone())),
            Self::Static { key_env: Some(name), .. } => read_key(&KeySource::Env(name.clone())),
            Self::Static { .. } => provider("neither a key file nor a variable is configured"),
            Self::StaticKeys { current, .. } => read_key(current),
        }
    }
}

/// The recipient of the current static key, for `Barrier::initialise`.
///
/// # Errors
/// `Provider` if no static key is configured or it cannot be read. The message never contains any
/// part of the key.
pub fn static_recipient(config: &SealConfig) -> Result<NewRecipient, SealError> {
    config.current_key().map(recipient)
}

/// The static key that wraps the cluster's root key, as a recipient for a new root key. `None` if
/// the cluster has no static seal.
///
/// # Errors
/// `Provider` if no configured key unwraps the current root key. Wrapping with a different key
/// would lock out the other nodes.
pub fn static_recipient_of(
    config: &SealConfig,
    record: &SealRecord,
) -> Result<Option<NewRecipient>, SealError> {
    if !has_static_recipient(record) {
        return Ok(None);
    }
    find_key(config, record)?
        .map_or_else(|| provider(WRONG_KEY), |found| Ok(Some(recipient(found.key))))
}

/// Unwraps the root key with the current or the previous static key. `None` if the configuration or
/// the record has no static seal.
///
/// # Errors
/// `Provider` if a key cannot be read, or neither key matches.
pub fn auto_unseal(config: &SealConfig, record: &SealRecord) -> Result<Option<RootKey>, SealError> {
    if !config.is_static() || !has_static_recipient(record) {
        return Ok(None);
    }
    find_key(config, record)?.map_or_else(|| provider(WRONG_KEY), |found| Ok(Some(found.root_key)))
}

/// Finds which configured static key unwraps the root key.
///
/// # Errors
/// `Provider` if a key cannot be read.
pub fn match_static_key(
    config: &SealConfig,
    record: &SealRecord,
) -> Result<StaticKeyMatch, SealError> {
    if !config.is_static() || !has_static_recipient(record) {
        return Ok(StaticKeyMatch::NotStatic);
    }
    Ok(find_key(config, record)?.map_or(StaticKeyMatch::Neither, |found| found.which))
}

/// The configured key that matched, and the root key that it unwrapped.
struct Found {
    which: StaticKeyMatch,
    key: SealKey,
    root_key: RootKey,
}

/// Tries the current key. The previous key is read only if that fails.
fn find_key(config: &SealConfig, record: &SealRecord) -> Result<Option<Found>, SealError> {
    let attempt = |which, key: SealKey| {
        Ok(unwrap_static(record, &key)?.map(|root_key| Found { which, key, root_key }))
    };
    match (attempt(StaticKeyMatch::Current, config.current_key()?)?, config) {
        (None, SealConfig::StaticKeys { previous: Some(previous), .. }) => {
            attempt(StaticKeyMatch::Previous, read_key(previous)?)
        }
        (found, _) => Ok(found),
    }
}

/// Whether a static key alone unseals the record.
pub fn has_static_recipient(record: &SealRecord) -> bool {
    record.recipients.iter().any(|recipient| recipient.kind == KIND)
}

pub(crate) fn recipient(key: SealKey) -> NewRecipient {
    NewRecipient { kind: KIND.to_owned(), shares: 1, threshold: 1, key }
}

/// Unwraps the root key with a static key that an operator submitted instead of a share.
///
/// # Errors
/// `Invalid` if it is not the cluster's key.
pub(crate) fn unseal_with_submitted_key(
    record: &SealRecord,
    given: &[u8],
) -> Result<RootKey, SealError> {
    let unwrapped =
        secret_key(given).map(|key| unwrap_static(record, &SealKey::new(key))).transpose()?;
    unwrapped.flatten().map_or_else(
        || invalid("this cluster has no shares; provide its static key, in hex or base64"),
        Ok,
    )
}

/// The root key, if `key` is one of the record's static keys.
pub(crate) fn unwrap_static(
    record: &SealRecord,
    key: &SealKey,
) -> Result<Option<RootKey>, SealError> {
    let recipients = record.recipients.iter().enumerate();
    for (index, _) in recipients.filter(|(_, recipient)| recipient.kind == KIND) {
        match unwrap_root_key(record, index, key) {
            Ok(root_key) => return Ok(Some(root_key)),
            Err(BarrierError::WrongKey) => {}
            Err(other) => return provider(&other.to_string()),
        }
    }
    Ok(None)
}

/// Decrypts `nonce ‖ AES-256-GCM(key, nonce, plaintext)`, as OpenBao's static seal writes it.
pub(crate) fn decrypt_foreign(
    source: &KeySource,
    bytes: &[u8],
) -> Result<Option<Plaintext>, SealError> {
    let key = UnboundKey::new(&AES_256_GCM, read_secret(source)?.expose());
    let key = LessSafeKey::new(key.expect("the key has 32 bytes"));
    Ok(bytes.split_first_chunk().and_then(|(nonce, ciphertext)| {
        let (nonce, mut buffer) = (Nonce::assume_unique_for_key(*nonce), ciphertext.to_vec());
        let length = key.open_in_place(nonce, Aad::empty(), &mut buffer).ok()?.len();
        buffer.truncate(length);
        Some(buffer.into())
    }))
}

pub(crate) fn read_key(source: &KeySource) -> Result<SealKey, SealError> {
    read_secret(source).map(SealKey::new)
}

fn read_secret(source: &KeySource) -> Result<SecretKey<KEY_BYTES>, SealError> {
    let bytes = match source {
        KeySource::File(path) => read_file(path).map_err(|error| {
            SealError::Provider(match error.kind() {
                std::io::ErrorKind::NotFound => format!("{source:?} does not exist"),
                kind => format!("{source:?}: {kind}"),
            })
        })?,
        KeySource::Env(name) => match std::env::var_os(name) {
            Some(value) => Zeroizing::new(value.into_encoded_bytes()),
            None => return provider(&format!("{source:?} is not set")),
        },
        KeySource::Literal(text) => Zeroizing::new(text.as_bytes().to_vec()),
    };
    let Some(key) = parse_key(&bytes) else {
        return provider(&format!("{source:?} does not hold 32 bytes as base64 or hex"));
    };
    Ok(key)
}

/// Reads up to [`KEY_FILE_BYTES_MAX`] + 1 bytes. The buffer never grows, so it leaves no unwiped
/// copy.
fn read_file(path: &Path) -> std::io::Result<Zeroizing<Vec<u8>>> {
    let mut file = std::fs::File::open(path)?;
    let mut bytes = Zeroizing::new(vec![0; KEY_FILE_BYTES_MAX + 1]);
    let mut filled = 0;
    while filled < bytes.len() {
        match file.read(&mut bytes[filled..])? {
            0 => break,
            read => filled += read,
        }
    }
    bytes.truncate(filled);
    Ok(bytes)
}

/// Parses a key that is raw, hex or base64. 32 hex digits are rejected: they encode only 16 bytes,
/// and must not pass as a raw key.
pub(crate) fn parse_key(bytes: &[u8]) -> Option<SecretKey<KEY_BYTES>> {
    if bytes.len() == KEY_BYTES && !bytes.iter().all(u8::is_ascii_hexdigit) {
        return secret_key(bytes);
    }
    let text = bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(bytes).trim_ascii();
    let mut decoded = Zeroizing::new([0; KEY_BYTES]);
    if hex::decode_to_slice(text, decoded.as_mut_slice()).is_ok() {
        return secret_key(decoded.as_slice());
    }
    [STANDARD, URL_SAFE].iter().find_map(|alphabet| decode_base64(alphabet, text))
}

fn decode_base64(alphabet: &GeneralPurpose, text: &[u8]) -> Option<SecretKey<KEY_BYTES>> {
    // The decoder needs room for its own estimate, which exceeds the exact size.
    let mut decoded = Zeroizing::new([0; KEY_FILE_BYTES_MAX]);
    let len = alphabet.decode_slice(text, decoded.as_mut_slice()).ok()?;
    secret_key(&decoded[..len])
}

pub(crate) fn secret_key(bytes: &[u8]) -> Option<SecretKey<KEY_BYTES>> {
    let bytes: &[u8; KEY_BYTES] = bytes.try_into().ok()?;
    Some(SecretKey::fill_with(|key| key.copy_from_slice(bytes)))
}

fn provider<T>(why: &str) -> Result<T, SealError> {
    Err(SealError::Provider(why.to_owned()))
}

const BASE64: GeneralPurposeConfig =
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent);
const STANDARD: GeneralPurpose = GeneralPurpose::new(&base64::alphabet::STANDARD, BASE64);
const URL_SAFE: GeneralPurpose = GeneralPurpose::new(&base64::alphabet::URL_SAFE, BASE64);

#[cfg(test)]
mod tests;
