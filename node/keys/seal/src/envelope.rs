//! The stored format of seals that use key services, or several seals together.
//!
//! Each seal encrypts a random 32-byte part, and a recipient's seal key is derived from all its
//! parts. A key service therefore never sees the root key. The recipient's kind lists the seal
//! types, such as `awskms+pkcs11`, and its `wrapped_root_key` is an `Envelope`.
//!
//! ```text
//! seal key = HKDF-SHA256(salt = the encoded ciphertexts, key = part 1 ‖ … ‖ part n)
//! ```
//!
//! If shares are required too, the kind ends in `+shamir`, and the envelope wraps a mask key
//! instead of the root key. The shares' recipient is stored masked, so neither the seals nor the
//! shares unseal alone:
//!
//! ```text
//! mask key = HKDF-SHA256(salt = cluster id, key = root key)
//! stored   = the shares' AEAD ciphertext XOR HKDF-SHA256(salt = cluster id, key = mask key)
//! ```
//!
//! A mask is never used for two ciphertexts, because new shares always come with a new root key. An
//! unsealed node can add and remove the mask, so a seal migration keeps the shares.

use conclave_barrier::{
    NewRecipient, Recipient, RootKey, SealKey, SealRecord, make_recipient, unwrap_root_key,
};
use conclave_memory::SecretKey;
use conclave_ports::Rng;
use prost::Message;
use ring::hkdf;
use zeroize::Zeroizing;

use crate::key_service::Ciphertext;
use crate::share_set::KIND as SHAMIR;

/// New seal keys, ready to wrap a root key without further calls to a key service.
pub struct SealKeys(pub(crate) Vec<(NewRecipient, Vec<Ciphertext>)>);

impl SealKeys {
    /// Wraps the root key with each seal key, and returns all recipients of the seal record.
    /// **`shares` must wrap the same root key, and must be present if the seal requires shares.**
    pub fn wrap(
        &self,
        root_key: &RootKey,
        cluster_id: &[u8; 16],
        mut shares: Option<Recipient>,
        rng: &dyn Rng,
    ) -> Vec<Recipient> {
        let mut recipients = Vec::new();
        for (new, parts) in &self.0 {
            let mask = is_mask(&new.kind).then(|| derive_mask_key(root_key, cluster_id));
            if let (Some(mask), Some(shares)) = (&mask, &mut shares) {
                toggle_mask(shares, mask, cluster_id);
            }
            let mut made = make_recipient(mask.as_ref().unwrap_or(root_key), cluster_id, new, rng);
            if !parts.is_empty() {
                let envelope = Envelope { parts: parts.clone(), wrapped: made.wrapped_root_key };
                made.wrapped_root_key = envelope.encode_to_vec().into();
            }
            recipients.push(made);
        }
        recipients.extend(shares);
        recipients
    }
}

/// Whether the record can be unsealed without shares. Its shares are then recovery shares.
pub fn is_automatic(record: &SealRecord) -> bool {
    record.recipients.iter().any(|one| one.kind != SHAMIR && !is_mask(&one.kind))
}

/// The recipient that unseal or recovery shares decrypt.
pub fn share_recipient(record: &SealRecord) -> Option<&Recipient> {
    record.recipients.iter().find(|one| one.kind == SHAMIR)
}

/// Removes any mask from the shares' recipient with the root key, so that shares can decrypt it.
pub fn unmasked(record: SealRecord, root_key: &RootKey) -> SealRecord {
    if !is_masked(&record) {
        return record;
    }
    let mask = derive_mask_key(root_key, &record.cluster_id);
    remove_mask(record, &mask)
}

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Envelope {
    /// One for each seal type in the recipient's kind, in that order.
    #[prost(message, repeated, tag = "1")]
    pub(crate) parts: Vec<Ciphertext>,
    /// The encrypted root key or mask key.
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) wrapped: bytes::Bytes,
}

impl Envelope {
    /// Parses a recipient's envelope. `None` unless it has one part for each seal; an envelope
    /// without parts would need no key at all.
    pub(crate) fn of(recipient: &Recipient) -> Option<Self> {
        let envelope = Self::decode(recipient.wrapped_root_key.clone()).ok()?;
        let count = envelope.parts.len();
        (count > 0 && count == seal_types(recipient).count()).then_some(envelope)
    }
}

/// The automatic seals that a recipient needs.
pub(crate) fn seal_types(recipient: &Recipient) -> impl Iterator<Item = &str> {
    recipient.kind.split('+').filter(|kind| *kind != SHAMIR)
}

pub(crate) fn derive_seal_key(keys: &[RootKey], parts: &[Ciphertext]) -> SealKey {
    let salt: Vec<u8> = parts.iter().flat_map(Message::encode_length_delimited_to_vec).collect();
    let mut joined = Zeroizing::new(Vec::with_capacity(32 * keys.len()));
    keys.iter().for_each(|key| joined.extend_from_slice(key.danger_expose()));
    SealKey::new(derive(&joined, &salt, "conclave v1 seal key of parts"))
}

/// Unwraps the key in a single recipient. `None` if `key` is wrong.
pub(crate) fn unwrap(recipient: Recipient, cluster_id: [u8; 16], key: &SealKey) -> Option<RootKey> {
    let recipients = vec![recipient];
    let record = SealRecord { cluster_id, cluster_name: String::new(), recipients, revision: 0 };
    unwrap_root_key(&record, 0, key).ok()
}

pub(crate) fn is_masked(record: &SealRecord) -> bool {
    record.recipients.iter().any(|one| is_mask(&one.kind))
}

pub(crate) fn remove_mask(mut record: SealRecord, mask: &RootKey) -> SealRecord {
    for shares in record.recipients.iter_mut().filter(|one| one.kind == SHAMIR) {
        toggle_mask(shares, mask, &record.cluster_id);
    }
    record
}

fn is_mask(kind: &str) -> bool {
    kind.ends_with("+shamir")
}

fn derive_mask_key(root_key: &RootKey, cluster_id: &[u8; 16]) -> RootKey {
    RootKey::new(derive(root_key.danger_expose(), cluster_id, "conclave v1 share mask key"))
}

fn toggle_mask(shares: &mut Recipient, mask: &RootKey, cluster_id: &[u8; 16]) {
    let pad = derive::<MASK_BYTES>(mask.danger_expose(), cluster_id, "conclave v1 share mask");
    let masked = shares.wrapped_root_key.iter().zip(pad.expose()).map(|(byte, pad)| byte ^ pad);
    shares.wrapped_root_key = masked.collect();
}

/// `HKDF-SHA256(salt, IKM = key, info = label)` (RFC 5869).
fn derive<const N: usize>(key: &[u8], salt: &[u8], label: &str) -> SecretKey<N> {
    struct Length(usize);
    impl hkdf::KeyType for Length {
        fn len(&self) -> usize {
            self.0
        }
    }
    let extracted = hkdf::Salt::new(hkdf::HKDF_SHA256, salt).extract(key);
    SecretKey::fill_with(|out| {
        let filled = extracted.expand(&[label.as_bytes()], Length(N)).and_then(|key| key.fill(out));
        filled.expect("the length is far below HKDF's limit");
    })
}

/// The length of a wrapped root key.
const MASK_BYTES: usize = 65;
