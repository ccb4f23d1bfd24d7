//! The decrypted keyring: the data keys, path secrets and hash keys of one revision.
//!
//! Data keys encrypt values. Each is numbered by its *term*, which is unrelated to Raft's term. A
//! *path secret* yields one *path key* per mount, which encrypts names. The *hash secret* yields
//! the keys of all keyed hashes.

use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError, RwLock};

use bytes::Bytes;
use conclave_memory::{Locked, SecretKey};
use conclave_ports::Ports;
use prost::Message;
use ring::hmac;
use zeroize::Zeroizing;

use crate::aead::{
    AeadKey, DecryptError, FORMAT, NonceBytes, RecordContext, RecordKind, TERM_ROOT,
};
use crate::derive::derive_key;
use crate::envelope::EnvelopeSecret;
use crate::error::{BarrierError, damaged};
use crate::ledger::{Key, Row};
use crate::namespace::NamespaceKeys;
use crate::path::{MountId, NamespaceId};
use crate::path_key::PathKey;
use crate::path_secrets::{NameScope, PathSecrets};
use crate::records::keyring::{DataKeyRow, KeyringRow, PathKeyRow};
use crate::seal_record::RootKey;
use crate::system_rows;

/// The most derived path keys to cache. Each takes a locked page.
const PATH_KEYS_MAX: usize = 512;

/// The keyring format in which a namespace or mount can have its own path secret. It locks out
/// older versions, which would use the secret with the highest ID for every mount.
const FORMAT_SCOPES: u32 = 2;

/// The purpose of a keyed hash. Each purpose has its own key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HashPurpose {
    /// Looking up a token without storing it.
    Token,
    /// Looking up a token accessor.
    Accessor,
    /// Hiding values in the audit log.
    Audit,
    /// The IDs and owners of idempotency sessions.
    Session,
    /// The fingerprint of an idempotent request.
    Fingerprint,
    /// Deriving the key of each batch token.
    BatchToken,
    /// Choosing the bucket that counts a user's failed logins.
    LockOut,
}

impl HashPurpose {
    const ALL: [Self; 7] = [
        Self::Token,
        Self::Accessor,
        Self::Audit,
        Self::Session,
        Self::Fingerprint,
        Self::BatchToken,
        Self::LockOut,
    ];

    /// The label is part of the key derivation and must never change.
    fn label(self) -> &'static str {
        match self {
            Self::Token => "token",
            Self::Accessor => "accessor",
            Self::Audit => "audit",
            Self::Session => "session",
            Self::Fingerprint => "fingerprint",
            Self::BatchToken => "batch-token",
            Self::LockOut => "lock-out",
        }
    }
}

/// The key, derived from the root key, that encrypts the keyring, the data keys' message counts,
/// and the next root key when it is rotated.
pub(crate) struct KeyringKey(AeadKey);

impl KeyringKey {
    /// `K = HKDF(root key, "conclave v1 keyring")` (RFC 5869).
    pub(crate) fn derive(root_key: &RootKey, cluster_id: &[u8; 16]) -> Self {
        let key = derive_key(root_key.secret(), cluster_id, "conclave v1 keyring", &[]);
        Self(AeadKey::new(&key))
    }

    /// `AES-256-GCM(K, N, A = the row's context, P)`, for one of the barrier's own rows, at `key`.
    pub(crate) fn encrypt(
        &self,
        cluster_id: &[u8; 16],
        key: &Key,
        kind: RecordKind,
        nonce: NonceBytes,
        plaintext: &[u8],
    ) -> Bytes {
        self.0.encrypt(TERM_ROOT, nonce, &system_rows::context(cluster_id, key, kind), plaintext)
    }

    /// The inverse of [`Self::encrypt`].
    pub(crate) fn decrypt(
        &self,
        cluster_id: &[u8; 16],
        key: &Key,
        kind: RecordKind,
        record: &[u8],
    ) -> Result<Zeroizing<Vec<u8>>, DecryptError> {
        let context = system_rows::context(cluster_id, key, kind);
        self.0.decrypt(TERM_ROOT, &context, record).map(Zeroizing::new)
    }
}

/// The key of one term, which encrypts values, events and stored responses.
pub(crate) struct DataKey(AeadKey);

impl DataKey {
    pub(crate) fn new(key: &SecretKey<32>) -> Self {
        Self(AeadKey::new(key))
    }

    /// `AES-256-GCM(K, N, A = context and term, P)`.
    ///
    /// **The message must already be counted against the key's usage limit**, by
    /// [`Barrier::take_messages`](crate::Barrier::take_messages).
    pub(crate) fn encrypt(
        &self,
        term: u32,
        nonce: NonceBytes,
        context: &RecordContext<'_>,
        plaintext: &[u8],
    ) -> Bytes {
        self.0.encrypt(term, nonce, context, plaintext)
    }

    /// The inverse of [`Self::encrypt`].
    pub(crate) fn decrypt(
        &self,
        term: u32,
        context: &RecordContext<'_>,
        record: &[u8],
    ) -> Result<Vec<u8>, DecryptError> {
        self.0.decrypt(term, context, record)
    }
}

/// All keys that the root key protects, as of one revision.
pub(crate) struct Keyring {
    /// The revision of the keyring row; 0 until a new cluster's keyring is committed.
    pub(crate) revision: u64,
    /// The term of the active data key, which encrypts new records.
    pub(crate) term: u32,
    /// The [epoch](Self::epoch) in which the active data key was generated.
    pub(crate) key_epoch: u64,
    /// The cluster's epoch when the row was read. A restore or a quorum recovery increments it.
    pub(crate) epoch: u64,
    data_keys: BTreeMap<u32, Arc<DataKey>>,
    /// The raw data keys, from which the data keys of child namespaces are derived.
    data_secrets: BTreeMap<u32, SecretKey<32>>,
    pub(crate) path_secrets: PathSecrets,
    /// A cache of the root namespace's derived path keys, by secret ID and mount.
    path_keys: RwLock<BTreeMap<(u8, MountId), Arc<PathKey>>>,
    hash_keys: [Locked<hmac::Key>; HashPurpose::ALL.len()],
    cluster_id: [u8; 16],
}

impl Keyring {
    /// Builds the keys from a decrypted keyring row.
    pub(crate) fn new(
        row: &KeyringRow,
        revision: u64,
        epoch: u64,
        cluster_id: [u8; 16],
    ) -> Result<Self, BarrierError> {
        let (mut data_keys, mut data_secrets) = (BTreeMap::new(), BTreeMap::new());
        for key in &row.data_keys {
            let secret = secret(&key.key)?;
            data_keys.insert(key.term, Arc::new(DataKey::new(&secret)));
            data_secrets.insert(key.term, secret);
        }
        let newest = row.data_keys.iter().max_by_key(|key| key.term);
        let key_epoch = newest.map_or(0, |key| key.epoch);
        let path_secrets = PathSecrets::new(&row.path_keys)?;
        let term = *data_keys.last_key_value().ok_or_else(wrong_keyring)?.0;
        if data_keys.contains_key(&TERM_ROOT) {
            return Err(wrong_keyring());
        }
        let hash_keys = hash_keys(&secret(&row.hash_secret)?, &cluster_id);
        let path_keys = RwLock::default();
        Ok(Self {
            revision,
            term,
            key_epoch,
            epoch,
            data_keys,
            data_secrets,
            path_secrets,
            path_keys,
            hash_keys,
            cluster_id,
        })
    }

    /// Whether the active data key is from another epoch. A restore may have lowered the stored
    /// count of its messages, so it must not encrypt any more. Another cluster's backup can bring a
    /// key of a higher epoch.
    pub(crate) fn is_outdated(&self) -> bool {
        self.key_epoch != self.epoch
    }

    /// The data key of `term` for a namespace (`None` for the root), if the keyring has that term.
    pub(crate) fn data_key(
        &self,
        term: u32,
        namespace_keys: Option<&NamespaceKeys>,
    ) -> Option<Arc<DataKey>> {
        let Some(namespace_keys) = namespace_keys else {
            return self.data_keys.get(&term).cloned();
        };
        let secret = self.data_secrets.get(&term)?;
        Some(namespace_keys.data_key(self.revision, (term, secret), &self.cluster_id))
    }

    /// The data key that encrypts new records in a namespace (`None` for the root).
    pub(crate) fn active_key(&self, namespace_keys: Option<&NamespaceKeys>) -> Arc<DataKey> {
        self.data_key(self.term, namespace_keys).expect("the keyring has its active term")
    }

    /// The path key of a mount, derived from the path secret `id`, if the mount uses that secret.
    pub(crate) fn path_key(
        &self,
        id: u8,
        namespace_keys: Option<&NamespaceKeys>,
        mount: MountId,
    ) -> Option<Arc<PathKey>> {
        if let Some(namespace_keys) = namespace_keys {
            let secret = self.path_secrets.by_id(id, namespace_keys.id(), mount)?;
            return Some(namespace_keys.path_key(
                self.revision,
                (id, secret),
                &self.cluster_id,
                mount,
            ));
        }
        let cache_key = (id, mount);
        let read = self.path_keys.read().unwrap_or_else(PoisonError::into_inner);
        if let Some(key) = read.get(&cache_key) {
            return Some(Arc::clone(key));
        }
        drop(read);
        let secret = self.path_secrets.by_id(id, NamespaceId::ROOT, mount)?;
        let key = Arc::new(PathKey::derive(secret, id, &self.cluster_id, NamespaceId::ROOT, mount));
        let mut write = self.path_keys.write().unwrap_or_else(PoisonError::into_inner);
        if write.len() >= PATH_KEYS_MAX {
            // Evict an arbitrary key: deriving it again takes three microseconds.
            write.pop_first();
        }
        write.insert(cache_key, Arc::clone(&key));
        Some(key)
    }

    /// `HMAC-SHA-256(K, data)` (RFC 2104), with a separate key `K` for each purpose.
    pub(crate) fn hash(&self, purpose: HashPurpose, data: &[u8]) -> [u8; 32] {
        let hash = sign(self.hash_keys[purpose as usize].expose(), data);
        if matches!(purpose, HashPurpose::Token) {
            // The hash leaves its last block on the stack, where a token would outlive sealing.
            zeroize::zeroize_stack::<HASH_STACK_BYTES_MAX>();
        }
        hash
    }
}

/// Computes an HMAC. It is never inlined, so that the caller can wipe its stack frame.
#[inline(never)]
fn sign(key: &hmac::Key, data: &[u8]) -> [u8; 32] {
    hmac::sign(key, data).as_ref().try_into().expect("SHA-256 gives 32 bytes")
}

/// Twice what the frames of the hash take on x86-64.
const HASH_STACK_BYTES_MAX: usize = 4 << 10;

/// The secret for messages between nodes. It is never rotated, so nodes with different keyring
/// revisions can communicate.
pub(crate) fn envelope_secret(
    row: &KeyringRow,
    cluster_id: &[u8; 16],
) -> Result<EnvelopeSecret, BarrierError> {
    Ok(EnvelopeSecret::derive(&secret(&row.hash_secret)?, cluster_id))
}

/// `K = HKDF(hash secret, "conclave v1 hash", purpose)` (RFC 5869), for each purpose.
fn hash_keys(
    secret: &SecretKey<32>,
    cluster_id: &[u8; 16],
) -> [Locked<hmac::Key>; HashPurpose::ALL.len()] {
    HashPurpose::ALL.map(|purpose| {
        let context = [purpose.label().as_bytes()];
        let key: SecretKey<32> = derive_key(secret, cluster_id, "conclave v1 hash", &context);
        Locked::new(|| hmac::Key::new(hmac::HMAC_SHA256, key.expose()))
    })
}

/// Generates the keyring of a new cluster.
pub(crate) fn make_keyring(ports: &Ports, now_ms: u64, epoch: u64) -> KeyringRow {
    KeyringRow {
        format: FORMAT.into(),
        data_keys: vec![make_data_key(ports, 1, now_ms, epoch)],
        path_keys: vec![make_path_secret(ports, NameScope::Cluster, 1, 0)],
        hash_secret: make_secret(ports),
        former_root_keys: Vec::new(),
    }
}

/// Generates the data key of a new term.
pub(crate) fn make_data_key(ports: &Ports, term: u32, now_ms: u64, epoch: u64) -> DataKeyRow {
    DataKeyRow { term, key: make_secret(ports), installed_ms: now_ms, epoch }
}

/// Generates a path secret for `scope`.
pub(crate) fn make_path_secret(
    ports: &Ports,
    scope: NameScope,
    id: u32,
    now_ms: u64,
) -> PathKeyRow {
    let (secret, scope) = (make_secret(ports), scope.encode());
    PathKeyRow { id, secret, installed_ms: now_ms, scope, settled: false }
}

/// The oldest keyring format that can represent these path secrets.
pub(crate) fn format_for(names: &[PathKeyRow]) -> u32 {
    let all_of_cluster = names.iter().all(|key| key.scope.is_empty());
    if all_of_cluster && names.is_sorted_by_key(|key| key.id) {
        FORMAT.into()
    } else {
        FORMAT_SCOPES
    }
}

fn make_secret(ports: &Ports) -> Vec<u8> {
    let mut secret = vec![0; 32];
    ports.rng.fill(&mut secret);
    secret
}

/// Encodes the keyring row's plaintext.
pub(crate) fn encode(row: &KeyringRow) -> Zeroizing<Vec<u8>> {
    Zeroizing::new(row.encode_to_vec())
}

/// Decrypts and parses a keyring row. Returns `WrongKey` if decryption fails.
pub(crate) fn decode(
    key: &KeyringKey,
    cluster_id: &[u8; 16],
    row: &Row,
) -> Result<KeyringRow, BarrierError> {
    let decrypted =
        key.decrypt(cluster_id, &system_rows::keyring(), RecordKind::Keyring, &row.value);
    let plaintext = decrypted.map_err(|_| BarrierError::WrongKey)?;
    // prost slices this buffer without copying it, and the buffer is wiped when the last slice is
    // dropped.
    let keyring = KeyringRow::decode(Bytes::from_owner(plaintext)).map_err(|_| wrong_keyring())?;
    if ![FORMAT.into(), FORMAT_SCOPES].contains(&keyring.format) {
        return Err(damaged("the keyring has an unknown format; run a newer version"));
    }
    Ok(keyring)
}

pub(crate) fn secret(bytes: &[u8]) -> Result<SecretKey<32>, BarrierError> {
    let bytes: &[u8; 32] = bytes.try_into().map_err(|_| wrong_keyring())?;
    Ok(SecretKey::fill_with(|key| key.copy_from_slice(bytes)))
}

pub(crate) fn wrong_keyring() -> BarrierError {
    damaged("the keyring is malformed; restore a backup")
}

#[cfg(test)]
mod tests;
