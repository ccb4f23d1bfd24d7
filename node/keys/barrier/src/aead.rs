//! The AES-256-GCM format of every encrypted record.
//!
//! ```text
//! record:  format 1 │ key term u32 BE │ nonce 12 │ ciphertext │ tag 16
//!
//! associated data, each field as  length u32 BE │ bytes :
//!   format 1 · cluster id 16 · key term 4 · namespace 16 · mount 16 · name · record kind 1
//!   name = each encrypted segment below the mount as  length u32 BE │ bytes
//! ```
//!
//! The *term* in the header is a key number, unrelated to Raft's term. It selects the key, and is
//! authenticated as associated data. Term 0 means a key derived from the root key or a seal key.
//! Any other term is a data key in the keyring.
//!
//! GCM is not key-committing, so a reader must not try one key after another. Root keys are the one
//! exception, because they have no terms. That is safe: the cluster generated each of them at
//! random, so an attacker cannot choose one.

use bytes::Bytes;
use conclave_memory::{Locked, SecretKey};
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};

use crate::path::{MountId, NamespaceId};

/// The format version, which is the first byte of every record.
pub(crate) const FORMAT: u8 = 1;
/// The key term of records that are encrypted with the root key or a seal key.
pub(crate) const TERM_ROOT: u32 = 0;

const NONCE_BYTES: usize = 12;
const TAG_BYTES: usize = 16;
const HEADER_BYTES: usize = 1 + 4 + NONCE_BYTES;
/// How much longer a record is than its plaintext.
pub(crate) const OVERHEAD_BYTES: usize = HEADER_BYTES + TAG_BYTES;

/// An AES-GCM nonce: 96 random bits, used once.
pub(crate) type NonceBytes = [u8; NONCE_BYTES];

/// The type of a record. The numbers are part of the associated data and must never change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum RecordKind {
    /// An ordinary row.
    Row = 1,
    /// A row that its directory does not track. It may have the same path as an ordinary row.
    FlatRow = 2,
    /// The stored response of an idempotent request, named by session, sequence number and
    /// fingerprint.
    Reply = 3,
    /// The keyring.
    Keyring = 4,
    /// An upper bound on the messages that one data key has encrypted.
    Count = 5,
    /// The root key wrapped with a seal key, named by the seal's kind, share count and threshold.
    RootKey = 6,
    /// A new root key encrypted with the previous one.
    Handover = 7,
    /// The change events of one commit. This record has no name.
    Event = 8,
}

/// The location and type of a record. Decryption fails in any other context, so a ciphertext cannot
/// be moved.
pub(crate) struct RecordContext<'a> {
    pub(crate) cluster_id: &'a [u8; 16],
    pub(crate) namespace: NamespaceId,
    pub(crate) mount: MountId,
    pub(crate) name: &'a [Bytes],
    pub(crate) kind: RecordKind,
}

impl RecordContext<'_> {
    /// `A = format · cluster id · term · namespace · mount · name · kind`, each length-prefixed.
    pub(crate) fn associated_data(&self, term: u32) -> Vec<u8> {
        let name_bytes: usize = self.name.iter().map(|segment| 4 + segment.len()).sum();
        let mut data = Vec::with_capacity(96 + name_bytes);
        push_field(&mut data, &[FORMAT]);
        push_field(&mut data, self.cluster_id);
        push_field(&mut data, &term.to_be_bytes());
        push_field(&mut data, &self.namespace.0);
        push_field(&mut data, &self.mount.0);
        data.extend_from_slice(&length(name_bytes));
        for segment in self.name {
            push_field(&mut data, segment);
        }
        push_field(&mut data, &[self.kind as u8]);
        data
    }
}

/// Appends a length-prefixed field, so that different lists of fields never encode alike.
pub(crate) fn push_field(data: &mut Vec<u8>, field: &[u8]) {
    data.extend_from_slice(&length(field.len()));
    data.extend_from_slice(field);
}

fn length(bytes: usize) -> [u8; 4] {
    u32::try_from(bytes).expect("a name is far below 4 GiB").to_be_bytes()
}

/// Decryption failed: the key or context is wrong, or the record is corrupt or malformed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct DecryptError;

/// An expanded AES-256-GCM key in locked memory. Each purpose wraps it in its own type.
pub(crate) struct AeadKey(Locked<LessSafeKey>);

impl AeadKey {
    pub(crate) fn new(key: &SecretKey<32>) -> Self {
        Self(Locked::new(|| {
            let key = UnboundKey::new(&AES_256_GCM, key.expose());
            LessSafeKey::new(key.expect("AES-256 takes any 32 bytes"))
        }))
    }

    /// `header ‖ AES-256-GCM(K, N = nonce, A = context and term, P)` (NIST SP 800-38D).
    ///
    /// **`nonce` must never have been used with this key before.**
    pub(crate) fn encrypt(
        &self,
        term: u32,
        nonce: NonceBytes,
        context: &RecordContext<'_>,
        plaintext: &[u8],
    ) -> Bytes {
        let mut record = Vec::with_capacity(plaintext.len() + OVERHEAD_BYTES);
        record.push(FORMAT);
        record.extend_from_slice(&term.to_be_bytes());
        record.extend_from_slice(&nonce);
        record.extend_from_slice(plaintext);
        let aad = Aad::from(context.associated_data(term));
        let tag = self
            .0
            .expose()
            .seal_in_place_separate_tag(
                Nonce::assume_unique_for_key(nonce),
                aad,
                &mut record[HEADER_BYTES..],
            )
            .expect("a record is far below the 64 GiB that one GCM message may have");
        record.extend_from_slice(tag.as_ref());
        record.into()
    }

    /// The inverse of [`Self::encrypt`]. Fails unless the record's header has this `term`.
    ///
    /// The plaintext is decrypted in one buffer that is never reallocated, so the caller can wipe
    /// the only copy.
    pub(crate) fn decrypt(
        &self,
        term: u32,
        context: &RecordContext<'_>,
        record: &[u8],
    ) -> Result<Vec<u8>, DecryptError> {
        if term_of(record)? != term {
            return Err(DecryptError);
        }
        let nonce = Nonce::try_assume_unique_for_key(&record[5..HEADER_BYTES]);
        let mut body = record[HEADER_BYTES..].to_vec();
        let aad = Aad::from(context.associated_data(term));
        let decrypted =
            self.0.expose().open_in_place(nonce.map_err(|_| DecryptError)?, aad, &mut body);
        let len = decrypted.map_err(|_| DecryptError)?.len();
        body.truncate(len);
        Ok(body)
    }
}

/// Reads the key term from a record's header. The term is not authenticated yet.
pub(crate) fn term_of(record: &[u8]) -> Result<u32, DecryptError> {
    if record.len() < OVERHEAD_BYTES || record[0] != FORMAT {
        return Err(DecryptError);
    }
    Ok(u32::from_be_bytes(record[1..5].try_into().expect("four bytes")))
}

#[cfg(test)]
mod tests;
