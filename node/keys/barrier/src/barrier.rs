//! The barrier of an unsealed node: its current keys and the ledger that they protect.
//!
//! A *view* is a snapshot of the *ledger*, the replicated map that stores the ciphertext. A *term*
//! is the number of a data key, and is unrelated to Raft's term. The *keyring* is the row that
//! holds all keys, encrypted with the root key. The *epoch* rises with each restore and quorum
//! recovery.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError, RwLock};

use bytes::Bytes;
use conclave_ports::Ports;

use crate::aead::{self, NonceBytes, RecordContext};
use crate::core_cache::CoreCache;
use crate::envelope::PeerCipher;
use crate::error::{BarrierError, damaged};
use crate::handover;
use crate::key_usage::{MessageLimits, Reservation};
use crate::keyring::{self, HashPurpose, Keyring, KeyringKey};
use crate::ledger::{Ledger, LedgerView};
use crate::listing::ListingCache;
use crate::namespace::NamespaceKeys;
use crate::new_barrier::NewBarrier;
use crate::nonce::NonceSource;
use crate::path::NamespaceId;
use crate::path_cache::PathCache;
use crate::records::keyring::KeyringRow;
use crate::root::{DecryptedKeyring, Root};
use crate::seal_record::{NewRecipient, RootKey, seal_record};
use crate::system_rows;
use crate::transaction::Transaction;

/// The keys of an unsealed node, and the source of its transactions.
///
/// A node seals itself by dropping the barrier, which wipes all keys.
pub struct Barrier {
    pub(crate) ledger: Arc<dyn Ledger>,
    pub(crate) ports: Ports,
    pub(crate) cluster_id: [u8; 16],
    /// The current keyring and root key. Only [`Self::refresh_keys`] replaces them, and only with a
    /// newer revision.
    current_keys: RwLock<(Arc<Keyring>, Arc<Root>)>,
    /// The highest core revision at which the keyring row was checked for changes. The core
    /// revision rises with every write to the reserved core mount, which holds that row.
    checked_core_revision: AtomicU64,
    pub(crate) nonces: NonceSource,
    peer_cipher: PeerCipher,
    /// How many more messages this node may encrypt with the current data key.
    pub(crate) reservation: Mutex<Reservation>,
    pub(crate) limits: MessageLimits,
    pub(crate) listings: Mutex<ListingCache>,
    pub(crate) path_cache: PathCache,
    pub(crate) core_cache: CoreCache,
    pub(crate) commit_hook: OnceLock<CommitHook>,
}

type CommitHook = Box<dyn Fn(&Arc<Barrier>, &mut Transaction) + Send + Sync>;

impl Barrier {
    /// Initializes an empty cluster. Use [`NewBarrier`] to write initial rows in the same log
    /// entry.
    ///
    /// # Errors
    /// As [`NewBarrier::make`] and [`NewBarrier::commit`].
    pub async fn initialise(
        ledger: Arc<dyn Ledger>,
        ports: Ports,
        cluster_id: [u8; 16],
        cluster_name: &str,
        recipients: Vec<NewRecipient>,
    ) -> Result<Self, BarrierError> {
        let new = NewBarrier::make(ledger, ports, cluster_id, cluster_name, recipients)?;
        let empty = new.transaction();
        let barrier = new.commit(empty).await?;
        Ok(Arc::into_inner(barrier).expect("a new barrier has no other reference"))
    }

    /// Unseals: decrypts the ledger's newest applied keyring with the root key.
    ///
    /// # Errors
    /// `WrongKey` if `root_key` does not decrypt the keyring, `NotInitialized` if there is none,
    /// `Damaged` if it or the seal record is malformed, `Ledger` if a read fails.
    pub fn open(
        ledger: Arc<dyn Ledger>,
        ports: Ports,
        root_key: RootKey,
    ) -> Result<Self, BarrierError> {
        let view = ledger.view();
        let record = seal_record(&*view)?.ok_or(BarrierError::NotInitialized)?;
        let cluster_id = record.cluster_id;
        let keyring_key = KeyringKey::derive(&root_key, &cluster_id);
        let row = view.get(&system_rows::keyring())?.ok_or(BarrierError::NotInitialized)?;
        let decrypted = keyring::decode(&keyring_key, &cluster_id, &row)?;
        let read = (&decrypted, row.revision, view.epoch());
        drop(view);
        Self::with_keyring(ledger, ports, cluster_id, root_key, read)
    }

    /// Like [`Self::open`], for a root key that the node retained while it was not applying the
    /// log. If the root key was rotated meanwhile, it reads the new one, which is stored for a
    /// short time encrypted with the old.
    ///
    /// # Errors
    /// As [`Self::open`].
    pub fn reopen(
        ledger: Arc<dyn Ledger>,
        ports: Ports,
        retained: RootKey,
    ) -> Result<Self, BarrierError> {
        let view = ledger.view();
        let record = seal_record(&*view)?.ok_or(BarrierError::NotInitialized)?;
        let newer = handover::newest_root_key(&*view, &retained, &record.cluster_id)?;
        drop(view);
        Self::open(ledger, ports, newer.unwrap_or(retained))
    }

    /// Builds a barrier from a decrypted keyring row, its revision, and the epoch in which it was
    /// read.
    pub(crate) fn with_keyring(
        ledger: Arc<dyn Ledger>,
        ports: Ports,
        cluster_id: [u8; 16],
        root_key: RootKey,
        (decrypted, revision, epoch): (&KeyringRow, u64, u64),
    ) -> Result<Self, BarrierError> {
        let keyring = Keyring::new(decrypted, revision, epoch, cluster_id)?;
        let envelope_secret = keyring::envelope_secret(decrypted, &cluster_id)?;
        let peer_cipher = PeerCipher::new(&envelope_secret, cluster_id, ports.random());
        let root = Root::new(root_key, decrypted, &cluster_id)?;
        Ok(Self {
            ledger,
            ports,
            cluster_id,
            current_keys: RwLock::new((Arc::new(keyring), Arc::new(root))),
            checked_core_revision: AtomicU64::new(0),
            nonces: NonceSource::new(),
            peer_cipher,
            reservation: Mutex::default(),
            limits: MessageLimits::default(),
            listings: Mutex::default(),
            path_cache: PathCache::default(),
            core_cache: CoreCache::default(),
            commit_hook: OnceLock::new(),
        })
    }

    /// Overrides the safe message limits, so that a test reaches a rotation without 2³¹ messages.
    ///
    /// # Panics
    /// If `block_messages` exceeds `messages_per_key_max`.
    #[must_use]
    pub fn danger_message_limits(mut self, limits: MessageLimits) -> Self {
        assert!(limits.block_messages <= limits.messages_per_key_max, "a block is above the limit");
        self.limits = limits;
        self
    }

    /// Loads the view's keyring and root key if they are newer than this node's. Costs one read if
    /// they are not.
    ///
    /// Within an epoch the data key term only rises, so a lower term is a rollback. A restore
    /// starts a new epoch and may bring back an older keyring.
    ///
    /// # Errors
    /// `WrongKey` if this node cannot obtain the view's root key; it must then seal itself.
    /// `Damaged` if the keyring is malformed or was rolled back, `NotInitialized` if there is none,
    /// `Ledger` if a read fails.
    pub fn refresh_keys(&self, view: &dyn LedgerView) -> Result<(), BarrierError> {
        let row = view.get(&system_rows::keyring())?.ok_or(BarrierError::NotInitialized)?;
        let known = self.keyring();
        if row.revision <= known.revision {
            return Ok(());
        }
        let record = seal_record(view)?.ok_or(BarrierError::NotInitialized)?;
        if record.cluster_id != self.cluster_id {
            return Err(BarrierError::WrongKey);
        }
        let DecryptedKeyring { record: decrypted, root, .. } = self.decrypt_keyring(view)?;
        let newer = Keyring::new(&decrypted, row.revision, view.epoch(), self.cluster_id)?;
        if newer.term < known.term && newer.epoch <= known.epoch {
            return Err(damaged("the keyring was rolled back; restore a backup"));
        }
        let mut current = self.current_keys.write().unwrap_or_else(PoisonError::into_inner);
        // Another task may have installed an even newer keyring meanwhile.
        if current.0.revision < newer.revision {
            *current = (Arc::new(newer), root);
        }
        Ok(())
    }

    /// Sets a hook that can add writes to each transaction as it commits. Only the first call counts.
    pub fn before_commit(
        &self,
        hook: impl Fn(&Arc<Self>, &mut Transaction) + Send + Sync + 'static,
    ) {
        self.commit_hook.get_or_init(|| Box::new(hook));
    }

    /// The cluster ID.
    pub fn cluster_id(&self) -> [u8; 16] {
        self.cluster_id
    }

    /// The replicated map that stores the ciphertext.
    pub fn ledger(&self) -> &Arc<dyn Ledger> {
        &self.ledger
    }

    /// A copy of the newest root key that this node has loaded.
    pub fn root_key(&self) -> RootKey {
        self.current_keys().1.key.danger_copy()
    }

    /// The term of the newest data key that this node has loaded.
    pub fn term(&self) -> u32 {
        self.keyring().term
    }

    /// `HMAC-SHA-256(K, data)` (RFC 2104), with a separate key `K` for each purpose.
    pub fn keyed_hash(&self, purpose: HashPurpose, data: &[u8]) -> [u8; 32] {
        self.keyring().hash(purpose, data)
    }

    /// The cipher for messages between unsealed nodes.
    pub fn peer_cipher(&self) -> &PeerCipher {
        &self.peer_cipher
    }

    /// Drops the cached plaintext names of a namespace. Call it when this node must no longer hold
    /// the namespace's secret.
    pub fn forget_namespace(&self, id: NamespaceId) {
        self.listings.lock().unwrap_or_else(PoisonError::into_inner).forget_namespace(id);
        self.path_cache.forget_namespace(id);
    }

    /// Starts a transaction on `view`, in the root namespace.
    pub fn transaction(self: &Arc<Self>, view: Arc<dyn LedgerView>) -> Transaction {
        Transaction::new(Arc::clone(self), view)
    }

    pub(crate) fn keyring(&self) -> Arc<Keyring> {
        Arc::clone(&self.current_keys.read().unwrap_or_else(PoisonError::into_inner).0)
    }

    /// The current keyring and the root key that encrypts it.
    pub(crate) fn current_keys(&self) -> (Arc<Keyring>, Arc<Root>) {
        self.current_keys.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The keyring as of `view`, which has the secrets that encrypt that view's paths.
    pub(crate) fn keyring_at(&self, view: &dyn LedgerView) -> Result<Arc<Keyring>, BarrierError> {
        let (known, revision) = (self.keyring(), view.revision());
        // During initialization, the keyring is not in the ledger yet.
        if known.revision == 0 {
            return Ok(known);
        }
        let core_revision = view.core_revision();
        if core_revision > self.checked_core_revision.load(Ordering::Acquire) {
            self.refresh_keys(view)?;
            self.checked_core_revision.fetch_max(core_revision, Ordering::AcqRel);
        }
        let newest = self.keyring();
        if newest.revision <= revision {
            return Ok(newest);
        }
        // The view predates the current keyring, which may have dropped a path secret that the view
        // needs.
        let decrypted = self.decrypt_keyring(view)?;
        let keyring =
            Keyring::new(&decrypted.record, decrypted.revision, view.epoch(), self.cluster_id)?;
        Ok(Arc::new(keyring))
    }

    pub(crate) fn make_nonce(&self) -> NonceBytes {
        self.nonces.make(&*self.ports.rng)
    }

    /// Decrypts a record with the data key of its term, in the given namespace (`None` for the
    /// root).
    ///
    /// An unknown term means that this node has not loaded a rotation yet. A view that contains the
    /// record also contains its key, so the keys are refreshed from `view`.
    pub(crate) fn decrypt_record(
        &self,
        view: &dyn LedgerView,
        namespace_keys: Option<&NamespaceKeys>,
        context: &RecordContext<'_>,
        record: &[u8],
    ) -> Result<Bytes, BarrierError> {
        let wrong = || damaged("authentication failed; restore it from a backup");
        let term = aead::term_of(record).map_err(|_| wrong())?;
        let mut key = self.keyring().data_key(term, namespace_keys);
        if key.is_none() {
            self.refresh_keys(view)?;
            key = self.keyring().data_key(term, namespace_keys);
        }
        let key = key.ok_or_else(|| {
            BarrierError::Damaged(format!("the keyring has no term {term}; restore a backup"))
        })?;
        key.decrypt(term, context, record).map(Bytes::from).map_err(|_| wrong())
    }
}
