//! The *seal record*, the row that stores the root key, wrapped once with each seal's key.

use bytes::Bytes;
use conclave_memory::SecretKey;
use conclave_ports::Rng;
use prost::Message;
use zeroize::Zeroizing;

use crate::aead::{AeadKey, FORMAT, NonceBytes, RecordContext, RecordKind, TERM_ROOT};
use crate::derive::derive_key;
use crate::error::{BarrierError, damaged};
use crate::ledger::LedgerView;
use crate::path::{MountId, NamespaceId};
use crate::records::seal::{RecipientRow, SealRow};
use crate::system_rows;

/// The 256-bit key that encrypts the keyring, which holds all other keys. Only unsealed nodes know
/// it.
///
/// ```compile_fail
/// fn printable<T: std::fmt::Debug>() {}
/// printable::<conclave_barrier::RootKey>();
/// ```
/// ```compile_fail
/// fn copyable<T: Clone>() {}
/// copyable::<conclave_barrier::RootKey>();
/// ```
/// ```compile_fail
/// fn comparable<T: PartialEq>() {}
/// comparable::<conclave_barrier::RootKey>();
/// ```
pub struct RootKey(SecretKey<32>);

/// A key that wraps the root key. It comes from Shamir shares, a static key or a key service.
///
/// ```compile_fail
/// fn printable<T: std::fmt::Debug>() {}
/// printable::<conclave_barrier::SealKey>();
/// ```
/// ```compile_fail
/// fn copyable<T: Clone>() {}
/// copyable::<conclave_barrier::SealKey>();
/// ```
/// ```compile_fail
/// fn comparable<T: PartialEq>() {}
/// comparable::<conclave_barrier::SealKey>();
/// ```
pub struct SealKey(SecretKey<32>);

impl RootKey {
    /// A root key that was unwrapped or received from a peer.
    pub fn new(key: SecretKey<32>) -> Self {
        Self(key)
    }

    /// Generates a random root key.
    pub fn make(rng: &dyn Rng) -> Self {
        Self(SecretKey::fill_with(|key| rng.fill(key)))
    }

    /// Copies the key. Sealing the node does not wipe the copy; the caller must drop it.
    #[must_use]
    pub fn danger_copy(&self) -> Self {
        Self(SecretKey::fill_with(|key| key.copy_from_slice(self.0.expose())))
    }

    /// The raw key, to be encrypted for a peer or with another key.
    pub fn danger_expose(&self) -> &[u8; 32] {
        self.0.expose()
    }

    pub(crate) fn secret(&self) -> &SecretKey<32> {
        &self.0
    }
}

impl SealKey {
    /// A seal key that was combined from shares or configured by the operator.
    pub fn new(key: SecretKey<32>) -> Self {
        Self(key)
    }

    /// `HKDF(seal key, "conclave v1 seal key fingerprint")` (RFC 5869). Identifies the key within
    /// one cluster without revealing it.
    pub fn fingerprint(&self, cluster_id: &[u8; 16]) -> [u8; 16] {
        *derive_key(&self.0, cluster_id, "conclave v1 seal key fingerprint", &[]).expose()
    }
}

/// One wrapped copy of the root key in the seal record, and the seal that unwraps it.
#[derive(Debug, Clone, PartialEq)]
pub struct Recipient {
    /// `shamir`, `static`, or seal types joined by `+`.
    pub kind: String,
    /// The number of shares that were issued.
    pub shares: u8,
    /// The number of shares needed to unseal.
    pub threshold: u8,
    /// The root key, encrypted with the seal key. The other fields and the cluster ID are its
    /// associated data.
    pub wrapped_root_key: Bytes,
}

/// The cluster's seal configuration. It is stored unencrypted, so a sealed node can read it.
#[derive(Debug, Clone, PartialEq)]
pub struct SealRecord {
    /// The cluster's permanent ID.
    pub cluster_id: [u8; 16],
    /// The cluster's display name.
    pub cluster_name: String,
    /// The wrapped copies of the root key.
    pub recipients: Vec<Recipient>,
    /// The revision at which the record was written.
    pub revision: u64,
}

/// A seal key, with the settings to store in its [`Recipient`].
pub struct NewRecipient {
    /// `shamir`, `static`, or seal types joined by `+`.
    pub kind: String,
    /// The number of shares that were issued.
    pub shares: u8,
    /// The number of shares needed to unseal.
    pub threshold: u8,
    /// The key that will wrap the root key.
    pub key: SealKey,
}

/// Reads the seal record, which needs no key. Returns `None` if the cluster is not initialized.
///
/// # Errors
/// `Ledger` if the read fails, `Damaged` if the row is malformed or has an unknown format.
pub fn seal_record(view: &dyn LedgerView) -> Result<Option<SealRecord>, BarrierError> {
    view.get(&system_rows::seal())?.map(|row| decode(&row.value, row.revision)).transpose()
}

/// `root key = AES-256-GCM-Decrypt(HKDF(seal key), A = cluster id · kind · shares · threshold)`.
///
/// Unwraps the root key of the recipient at this index.
///
/// # Errors
/// `WrongKey` if the key is wrong or the recipient was modified; `Damaged` if the index is out of
/// range.
pub fn unwrap_root_key(
    record: &SealRecord,
    recipient: usize,
    key: &SealKey,
) -> Result<RootKey, BarrierError> {
    let recipient = record.recipients.get(recipient).ok_or_else(|| damaged("no such recipient"))?;
    let name = recipient_name(&recipient.kind, recipient.shares, recipient.threshold);
    let decrypted = WrapKey::derive(key, &record.cluster_id)
        .0
        .decrypt(TERM_ROOT, &context(&record.cluster_id, &name), &recipient.wrapped_root_key)
        .map_err(|_| BarrierError::WrongKey)?;
    root_key(&Zeroizing::new(decrypted)).ok_or_else(|| damaged("a root key of a wrong length"))
}

/// Wraps the root key for a new recipient, with a random nonce. Nothing is stored.
pub fn make_recipient(
    root_key: &RootKey,
    cluster_id: &[u8; 16],
    recipient: &NewRecipient,
    rng: &dyn Rng,
) -> Recipient {
    let mut nonce = NonceBytes::default();
    rng.fill(&mut nonce);
    wrap_root_key(root_key, cluster_id, recipient, nonce)
}

/// `AES-256-GCM(HKDF(seal key), N, A = cluster id · kind · shares · threshold, P = root key)`.
pub(crate) fn wrap_root_key(
    root_key: &RootKey,
    cluster_id: &[u8; 16],
    recipient: &NewRecipient,
    nonce: NonceBytes,
) -> Recipient {
    let NewRecipient { kind, shares, threshold, key } = recipient;
    let name = recipient_name(kind, *shares, *threshold);
    let wrapped_root_key = WrapKey::derive(key, cluster_id).0.encrypt(
        TERM_ROOT,
        nonce,
        &context(cluster_id, &name),
        root_key.0.expose(),
    );
    Recipient { kind: kind.clone(), shares: *shares, threshold: *threshold, wrapped_root_key }
}

/// The key, derived from a seal key, that encrypts the root key and nothing else.
struct WrapKey(AeadKey);

impl WrapKey {
    /// `K = HKDF(seal key, "conclave v1 root key")` (RFC 5869).
    fn derive(key: &SealKey, cluster_id: &[u8; 16]) -> Self {
        Self(AeadKey::new(&derive_key(&key.0, cluster_id, "conclave v1 root key", &[])))
    }
}

fn recipient_name(kind: &str, shares: u8, threshold: u8) -> [Bytes; 3] {
    let byte = |byte: u8| Bytes::copy_from_slice(&[byte]);
    [Bytes::copy_from_slice(kind.as_bytes()), byte(shares), byte(threshold)]
}

fn context<'a>(cluster_id: &'a [u8; 16], name: &'a [Bytes; 3]) -> RecordContext<'a> {
    let (namespace, mount) = (NamespaceId::ROOT, MountId::CORE);
    RecordContext { cluster_id, namespace, mount, name, kind: RecordKind::RootKey }
}

pub(crate) fn root_key(bytes: &[u8]) -> Option<RootKey> {
    let bytes: &[u8; 32] = bytes.try_into().ok()?;
    Some(RootKey(SecretKey::fill_with(|key| key.copy_from_slice(bytes))))
}

pub(crate) fn encode(
    cluster_id: &[u8; 16],
    cluster_name: &str,
    recipients: Vec<Recipient>,
) -> Bytes {
    let recipients = recipients.into_iter().map(|recipient| RecipientRow {
        kind: recipient.kind,
        shares: recipient.shares.into(),
        threshold: recipient.threshold.into(),
        wrapped_root_key: recipient.wrapped_root_key,
    });
    let row = SealRow {
        format: FORMAT.into(),
        cluster_id: Bytes::copy_from_slice(cluster_id),
        cluster_name: cluster_name.to_owned(),
        recipients: recipients.collect(),
    };
    row.encode_to_vec().into()
}

pub(crate) fn decode(value: &[u8], revision: u64) -> Result<SealRecord, BarrierError> {
    let wrong = || damaged("the seal record; restore a backup or remove this node and join again");
    let row = SealRow::decode(value).map_err(|_| wrong())?;
    if row.format != FORMAT.into() {
        return Err(damaged("the seal record has an unknown format; run a newer version"));
    }
    let recipients = row.recipients.into_iter().map(|row| {
        let number = |number: u32| u8::try_from(number).map_err(|_| wrong());
        Ok(Recipient {
            shares: number(row.shares)?,
            threshold: number(row.threshold)?,
            kind: row.kind,
            wrapped_root_key: row.wrapped_root_key,
        })
    });
    Ok(SealRecord {
        cluster_id: row.cluster_id.as_ref().try_into().map_err(|_| wrong())?,
        cluster_name: row.cluster_name,
        recipients: recipients.collect::<Result<_, BarrierError>>()?,
        revision,
    })
}

#[cfg(test)]
mod tests;
