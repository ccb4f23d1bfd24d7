//! The HMAC key of an audit device.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use conclave_memory::Locked;
use conclave_ports::Rng;
use ring::hmac;
use zeroize::Zeroizing;

use crate::prefix_cache::PrefixCache;

/// Hashes values so that they are comparable only within one device's log.
pub struct HashKey {
    key: Locked<hmac::Key>,
    /// Precomputed hashes of frequent values, at their [`common_index`].
    common: Vec<Hashed>,
    /// Precomputed hashes of [`COMMON_NAMES`].
    names: [Hashed; COMMON_NAMES.len()],
    /// Cached hashes by token hash. A custom token ID can be reused with a new accessor, so each
    /// entry also stores the accessor.
    tokens: Mutex<BTreeMap<[u8; 32], HashedToken>>,
    /// It holds the hashes of tokens, so it is dropped with their key.
    pub(crate) prefixes: PrefixCache,
}

/// A hash as a JSON string.
type Hashed = [u8; HASHED_BYTES];
/// An accessor, and the hashes of the token and the accessor.
type HashedToken = (String, [Hashed; 2]);

impl HashKey {
    /// `K = keyed_hash(u8(|domain|) ‖ domain ‖ salt)`, with the barrier's hash for the audit log
    /// (HMAC-SHA-256, RFC 2104). **A device that was disabled and enabled again has a new salt.**
    pub fn derive(keyed_hash: impl FnOnce(&[u8]) -> [u8; 32], salt: &[u8; 32]) -> Self {
        let mut message = Vec::with_capacity(1 + DOMAIN.len() + salt.len());
        message.push(DOMAIN.len() as u8);
        message.extend_from_slice(DOMAIN);
        message.extend_from_slice(salt);
        Self::new(&Zeroizing::new(keyed_hash(&message)))
    }

    /// A random key for use while sealed. Its hashes cannot be compared later.
    pub fn make_throwaway(rng: &dyn Rng) -> Self {
        let mut secret = Zeroizing::new([0; 32]);
        rng.fill(&mut *secret);
        Self::new(&secret)
    }

    fn new(secret: &[u8; 32]) -> Self {
        let key = Locked::new(|| hmac::Key::new(hmac::HMAC_SHA256, secret));
        let numbers = (0..COMMON_INTEGERS).map(|number| number.to_string());
        let common = COMMON_STRINGS.into_iter().map(str::to_owned).chain(numbers);
        let common = common.map(|input| hash_to_json(key.expose(), input.as_bytes())).collect();
        let names = COMMON_NAMES.map(|name| hash_to_json(key.expose(), name.as_bytes()));
        Self { key, common, names, tokens: Mutex::default(), prefixes: PrefixCache::default() }
    }

    /// `"hmac-sha256:" ‖ hex(HMAC-SHA-256(K, input))` (RFC 2104).
    #[must_use]
    pub fn hash(&self, input: &[u8]) -> String {
        let mut text = PREFIX.to_owned();
        text.push_str(&hex::encode(hmac::sign(self.key.expose(), input)));
        text
    }

    /// Appends the hash as a JSON string, without allocating.
    pub(crate) fn write(&self, input: &[u8], out: &mut Vec<u8>) {
        match common_index(input) {
            Some(index) => out.extend_from_slice(&self.common[index]),
            None => out.extend_from_slice(&hash_to_json(self.key.expose(), input)),
        }
    }

    /// [`Self::write`] for a field name.
    pub(crate) fn write_name(&self, name: &str, out: &mut Vec<u8>) {
        match COMMON_NAMES.iter().position(|common| *common == name) {
            Some(index) => out.extend_from_slice(&self.names[index]),
            None => self.write(name.as_bytes(), out),
        }
    }

    /// Hashes a token and its accessor, with caching. **`hash` must identify `text` uniquely**
    /// without revealing it.
    pub(crate) fn hash_token(&self, hash: [u8; 32], text: &str, accessor: &str) -> [Hashed; 2] {
        let mut tokens = self.tokens.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, hashed)) = tokens.get(&hash).filter(|(known, _)| known == accessor) {
            return *hashed;
        }
        if tokens.len() >= TOKENS_MAX {
            tokens.clear();
        }
        let hashed = [text, accessor].map(|text| hash_to_json(self.key.expose(), text.as_bytes()));
        tokens.insert(hash, (accessor.to_owned(), hashed));
        hashed
    }
}

fn common_index(input: &[u8]) -> Option<usize> {
    match input {
        [one @ b'0'..=b'9'] => Some(COMMON_STRINGS.len() + usize::from(one - b'0')),
        [ten @ b'1'..=b'9', one @ b'0'..=b'9'] => {
            Some(COMMON_STRINGS.len() + usize::from((ten - b'0') * 10 + one - b'0'))
        }
        _ => COMMON_STRINGS.iter().position(|word| word.as_bytes() == input),
    }
}

fn hash_to_json(key: &hmac::Key, input: &[u8]) -> Hashed {
    let mut hashed = [b'"'; HASHED_BYTES];
    let (prefix, digits) = hashed[1..HASHED_BYTES - 1].split_at_mut(PREFIX.len());
    prefix.copy_from_slice(PREFIX.as_bytes());
    hex::encode_to_slice(hmac::sign(key, input), digits).expect("a tag has 32 bytes");
    hashed
}

/// The capacity of the token cache, about 250 KiB.
const TOKENS_MAX: usize = 1024;

/// These values and small integers are hashed once per key.
const COMMON_STRINGS: [&str; 3] = ["", "true", "false"];
const COMMON_INTEGERS: usize = 100;

/// So are these frequent names within secrets.
const COMMON_NAMES: [&str; 7] = ["key", "password", "secret", "token", "url", "username", "value"];

const PREFIX: &str = "hmac-sha256:";
/// With the quotation marks.
const HASHED_BYTES: usize = PREFIX.len() + 64 + 2;
const DOMAIN: &[u8] = b"conclave v1 audit device";

#[cfg(test)]
mod tests {
    use super::*;

    fn barrier_hash(message: &[u8]) -> [u8; 32] {
        let key = hmac::Key::new(hmac::HMAC_SHA256, &[7; 32]);
        hmac::sign(&key, message).as_ref().try_into().unwrap()
    }

    /// This must never change: users compare the output of `sys/audit-hash` with old lines.
    #[test]
    fn golden_hash() {
        let key = HashKey::derive(barrier_hash, &[9; 32]);
        assert_eq!(
            key.hash(b"value"),
            "hmac-sha256:e3e974d593b86bc4264628c9dca8c162da6965625ac0be56c09030c7fe48f7ee"
        );
    }

    #[test]
    fn precomputed_hashes_equal_computed_ones() {
        let key = HashKey::derive(barrier_hash, &[9; 32]);
        let numbers = (0..=COMMON_INTEGERS).map(|number| number.to_string());
        let others = ["value", "tru", "00", "07", "1a", "-1"].map(str::to_owned);
        for input in COMMON_STRINGS.map(str::to_owned).into_iter().chain(numbers).chain(others) {
            let mut written = Vec::new();
            key.write(input.as_bytes(), &mut written);
            assert_eq!(written, format!("\"{}\"", key.hash(input.as_bytes())).into_bytes());
        }
    }

    #[test]
    fn the_token_cache_is_correct_and_bounded() {
        let key = HashKey::derive(barrier_hash, &[9; 32]);
        let check = |number: usize, accessor: &str| {
            let mut hash = [0; 32];
            hash[..8].copy_from_slice(&number.to_be_bytes());
            let text = format!("hvs.{number}");
            let hashed = key.hash_token(hash, &text, accessor);
            for (text, hashed) in [text.as_str(), accessor].into_iter().zip(hashed) {
                assert_eq!(
                    hashed.to_vec(),
                    format!("\"{}\"", key.hash(text.as_bytes())).into_bytes()
                );
            }
        };
        for number in 0..=TOKENS_MAX {
            for accessor in ["first", "first", "second"] {
                check(number, accessor);
            }
            assert!(key.tokens.lock().unwrap().len() <= TOKENS_MAX);
        }
    }

    #[test]
    fn the_salt_changes_the_hash() {
        let keys = [[1; 32], [2; 32]].map(|salt| HashKey::derive(barrier_hash, &salt));
        assert_ne!(keys[0].hash(b"value"), keys[1].hash(b"value"));
    }
}
