//! Namespaces: tenants with their own mounts, policies and identities.
//!
//! ```text
//! namespaces                  the head of the table of all namespaces but the root
//! namespace-shards/<number>   its records
//! namespace-secrets/<id>      in the parent: the secret from which a namespace's keys derive
//! ```
//!
//! - A transaction is in one namespace, and reaches only its rows and those of the cluster.
//! - Entering a namespace reads its secret, so nothing commits to one that was sealed or deleted.
//! - A token is valid in its namespace and below, with the policies of its own namespace. A policy
//!   that is stored in format 1 grants nothing in later namespaces until it is written again.
//! - IDs are never reused.

mod record;
mod table;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};

use conclave_barrier::{Barrier, NamespaceId, NamespaceKeys, Plain, Transaction};
use conclave_records::weighted_map::WeightedMap;
use subtle::ConstantTimeEq;

use crate::key_shares::{RekeyPlan, Share};
use crate::{Error, ErrorCode, errors, rows};

pub use record::{NamespaceRecord, ShareRecord};
pub use table::NamespaceTable;

/// The most namespaces whose keys are cached.
const KEYS_MAX: usize = 512;

/// The most namespaces that one maintenance round visits in turn, and the most that it revisits.
const ROUND_NAMESPACES: usize = 16;

/// This node's cached namespace table and keys.
#[derive(Default)]
pub struct Namespaces {
    /// The newest table that any request has seen.
    newest: RwLock<Arc<NamespaceTable>>,
    /// Each namespace's keys, with the revision of its secret's row. Bounded by [`KEYS_MAX`].
    keys: Mutex<WeightedMap<NamespaceId, (u64, Arc<NamespaceKeys>)>>,
    /// Namespaces whose decrypted names may be cached on this node.
    opened: Mutex<BTreeSet<NamespaceId>>,
    /// The ledger's core revision (its last write to kernel rows) at which all of `opened` were
    /// last found unsealed, or 0 if one was added since.
    checked: AtomicU64,
    /// A revision of the table, and those of `opened` that were erased or had a seal. Only a change to
    /// the table can make the others unreachable.
    sealable: Mutex<(u64, Vec<NamespaceId>)>,
    /// Unseal and rekey attempts, held by the current leader.
    attempts: Mutex<BTreeMap<NamespaceId, Attempt>>,
    /// The last namespace that a maintenance round visited.
    cursor: Mutex<Option<NamespaceId>>,
    /// Namespaces with unfinished maintenance.
    revisits: Mutex<VecDeque<NamespaceId>>,
}

/// A namespace's unseal or rekey attempt.
#[derive(Default)]
struct Attempt {
    /// The rekey's parameters; `None` for an unseal.
    new: Option<NewShares>,
    given: Vec<Share>,
}

/// A namespace rekey in progress.
#[derive(Clone)]
pub struct NewShares {
    /// Identifies the attempt.
    pub nonce: String,
    /// The requested shares and threshold.
    pub plan: RekeyPlan,
    /// The shares being replaced.
    pub old: ShareRecord,
    /// While the new shares await verification: the verification nonce and the new shares' record.
    pub handed_out: Option<(String, ShareRecord)>,
    /// Whether verification succeeded. Only the commit remains, which may need a retry.
    pub came_back: bool,
}

impl Namespaces {
    /// The namespace table in this transaction's view. Its row becomes a condition of the commit.
    pub fn at(&self, tx: &mut Transaction) -> Result<Arc<NamespaceTable>, Error> {
        let revision = tx.revision_of(&rows::namespaces()).map_err(errors::from_barrier)?;
        let newest = self.current();
        // An uncommitted write has no revision, and must not be cached.
        if revision > 0 && newest.revision == revision {
            return Ok(newest);
        }
        let row = tx.get(&rows::namespaces()).map_err(errors::from_barrier)?;
        let Some(row) = row else { return Ok(Arc::default()) };
        let table = Arc::new(NamespaceTable::load(tx, row, &newest)?);
        if table.revision > newest.revision {
            *self.newest.write().unwrap_or_else(PoisonError::into_inner) = table.clone();
        }
        Ok(table)
    }

    /// The table in this transaction's view, without its own writes and without a condition. That
    /// suffices for paths and parents, which never change.
    pub fn peek(
        &self,
        barrier: &Arc<Barrier>,
        tx: &Transaction,
    ) -> Result<Arc<NamespaceTable>, Error> {
        self.at(&mut barrier.transaction(tx.view().clone()))
    }

    /// The cached table. It may be stale, so it must not be used for authorization.
    pub fn current(&self) -> Arc<NamespaceTable> {
        self.newest.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Moves the transaction into a namespace, through all its ancestors.
    ///
    /// # Errors
    /// `Sealed` if any of them is sealed; `NotFound` if the namespace was deleted.
    pub fn enter(
        &self,
        barrier: &Barrier,
        tx: &mut Transaction,
        id: NamespaceId,
    ) -> Result<(), Error> {
        self.enter_with(barrier, tx, id, &|tx| self.at(tx))
    }

    /// Like [`Self::enter`], but does not conflict with changes to other namespaces.
    pub fn enter_peeking(
        &self,
        barrier: &Arc<Barrier>,
        tx: &mut Transaction,
        id: NamespaceId,
    ) -> Result<(), Error> {
        self.enter_with(barrier, tx, id, &|tx| self.peek(barrier, tx))
    }

    fn enter_with(
        &self,
        barrier: &Barrier,
        tx: &mut Transaction,
        id: NamespaceId,
        read_table: &impl Fn(&mut Transaction) -> Result<Arc<NamespaceTable>, Error>,
    ) -> Result<(), Error> {
        if id == tx.namespace() {
            return Ok(());
        }
        if id == NamespaceId::ROOT {
            tx.enter(None);
            return Ok(());
        }
        let mut table = read_table(tx)?;
        if table.by_id(id).is_none() {
            // The transaction itself may have created it.
            table = self.at(tx)?;
        }
        let namespace = table.by_id(id).ok_or_else(not_found)?;
        self.enter_with(barrier, tx, namespace.parent()?, read_table)?;
        let row = tx.get(&rows::namespace_secret(id)).map_err(errors::from_barrier)?;
        let Some(row) = row else {
            self.forget(barrier, id);
            return Err(sealed(&namespace.path));
        };
        tx.enter(Some(self.keys(id, &row)?));
        Ok(())
    }

    /// The next batch of child namespaces in round-robin order, which bounds the cost of a
    /// maintenance round.
    pub fn next_round(&self, barrier: &Arc<Barrier>) -> Result<Vec<NamespaceId>, Error> {
        let table = self.at(&mut barrier.transaction(barrier.ledger().view()))?;
        let mut last = self.cursor.lock().unwrap_or_else(PoisonError::into_inner);
        let round = table.ids_after(last.unwrap_or(NamespaceId::ROOT));
        let mut round: Vec<_> = round.take(ROUND_NAMESPACES).collect();
        *last = round.last().copied();
        let mut revisits = self.revisits.lock().unwrap_or_else(PoisonError::into_inner);
        revisits.retain(|id| !round.contains(id) && table.path_of(*id).is_some());
        let count = revisits.len().min(ROUND_NAMESPACES);
        round.extend(revisits.drain(..count));
        Ok(round)
    }

    /// Adds a namespace with unfinished work to one of the next rounds. Among thousands, its turn
    /// would come only after minutes.
    pub fn revisit(&self, id: NamespaceId) {
        let mut revisits = self.revisits.lock().unwrap_or_else(PoisonError::into_inner);
        if !revisits.contains(&id) {
            revisits.push_back(id);
        }
    }

    /// Discards a namespace's unseal or rekey attempt, and starts a rekey if `new` is set.
    pub fn plan_shares(&self, id: NamespaceId, new: Option<NewShares>) {
        let mut attempts = self.attempts.lock().unwrap_or_else(PoisonError::into_inner);
        attempts.remove(&id);
        if new.is_some() {
            attempts.insert(id, Attempt { new, given: Vec::new() });
        }
    }

    /// The namespace's rekey in progress.
    pub fn planned_shares(&self, id: NamespaceId) -> Option<NewShares> {
        let attempts = self.attempts.lock().unwrap_or_else(PoisonError::into_inner);
        attempts.get(&id)?.new.clone()
    }

    /// Adds a share unless it is a duplicate, and passes all submitted shares to the callback,
    /// which decides whether to discard them. A rekey in progress is kept.
    pub fn submit_share<T>(
        &self,
        id: NamespaceId,
        share: Option<Share>,
        inspect: impl FnOnce(&[Share]) -> (T, bool),
    ) -> T {
        let mut attempts = self.attempts.lock().unwrap_or_else(PoisonError::into_inner);
        let Attempt { new, given } = attempts.entry(id).or_default();
        let is_new = |share: &Share| given.iter().all(|known| !bool::from(known.ct_eq(share)));
        if let Some(share) = share.filter(is_new) {
            given.push(share);
        }
        let (value, are_spent) = inspect(given);
        if are_spent {
            given.clear();
        }
        if given.is_empty() && new.is_none() {
            attempts.remove(&id);
        }
        value
    }

    /// Drops the keys of namespaces that were sealed or deleted through other nodes.
    pub fn forget_sealed(&self, barrier: &Arc<Barrier>) -> Result<(), Error> {
        let view = barrier.ledger().view();
        let last_checked = self.checked.swap(view.core_revision(), Ordering::SeqCst);
        if last_checked == view.core_revision() {
            return Ok(());
        }
        let mut tx = barrier.transaction(view);
        let checked = self.at(&mut tx).and_then(|table| {
            let mut sealable = self.sealable.lock().unwrap_or_else(PoisonError::into_inner);
            if last_checked == 0 || sealable.0 != table.revision {
                let mut opened = Vec::from_iter(self.opened().iter().copied());
                opened.retain(|id| !table.is_always_unsealed(*id));
                *sealable = (table.revision, opened);
            }
            for &id in &sealable.1 {
                if !self.is_unsealed(barrier, &mut tx, &table, id)? {
                    self.forget(barrier, id);
                }
            }
            Ok(())
        });
        checked.inspect_err(|_| self.checked.store(0, Ordering::SeqCst))
    }

    /// Whether a namespace could be entered. It reads rows only for those that have their own seal.
    fn is_unsealed(
        &self,
        barrier: &Arc<Barrier>,
        tx: &mut Transaction,
        table: &NamespaceTable,
        id: NamespaceId,
    ) -> Result<bool, Error> {
        if id == NamespaceId::ROOT {
            return Ok(true);
        }
        let Some(namespace) = table.by_id(id) else { return Ok(false) };
        if !self.is_unsealed(barrier, tx, table, namespace.parent()?)? {
            return Ok(false);
        }
        if namespace.seal.is_none() {
            return Ok(true);
        }
        self.enter_peeking(barrier, tx, namespace.parent()?)?;
        Ok(tx.revision_of(&rows::namespace_secret(id)).map_err(errors::from_barrier)? > 0)
    }

    fn keys(&self, id: NamespaceId, row: &Plain) -> Result<Arc<NamespaceKeys>, Error> {
        let mut known = self.keys.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((revision, keys)) = known.get(&id).filter(|(at, _)| *at >= row.revision)
            && *revision == row.revision
        {
            return Ok(keys.clone());
        }
        let secret = <&[u8; NamespaceKeys::SECRET_BYTES]>::try_from(&*row.value);
        let secret = secret.map_err(|_| Error::internal("a namespace's secret is invalid"))?;
        let keys = Arc::new(NamespaceKeys::new(id, secret));
        known.shrink_to(KEYS_MAX - 1);
        known.insert(id, (row.revision, keys.clone()), 1);
        if self.opened().insert(id) {
            self.checked.store(0, Ordering::SeqCst);
        }
        Ok(keys)
    }

    /// Whether this node has entered the namespace, and has not found it sealed or erased since.
    pub fn is_open(&self, id: NamespaceId) -> bool {
        id == NamespaceId::ROOT || self.opened().contains(&id)
    }

    fn opened(&self) -> MutexGuard<'_, BTreeSet<NamespaceId>> {
        self.opened.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Drops a namespace's keys and the cached data that they decrypted.
    pub fn forget(&self, barrier: &Barrier, id: NamespaceId) {
        // Unauthenticated requests to a sealed namespace get here, so repeated calls must be cheap.
        if self.opened().remove(&id) {
            self.keys.lock().unwrap_or_else(PoisonError::into_inner).remove(&id);
            barrier.forget_namespace(id);
        }
    }
}

/// The stored form of an ID: empty for the root namespace.
pub fn stored_id(id: NamespaceId) -> Vec<u8> {
    if id == NamespaceId::ROOT { Vec::new() } else { id.0.to_vec() }
}

/// The ID as the API shows it.
pub fn display_id(id: &[u8]) -> String {
    match id.strip_suffix(IMPORTED_ID_SUFFIX) {
        Some(name) => String::from_utf8_lossy(name).trim_end_matches('\0').to_owned(),
        None if id.is_empty() => "root".to_owned(),
        None => hex::encode(id),
    }
}

/// The ID that [`display_id`] shows as `name`, for a namespace that another product created.
/// `None` unless the name has one to eight letters and digits.
pub fn imported_id(name: &str) -> Option<NamespaceId> {
    let id = [format!("{name:\0<8}").as_bytes(), IMPORTED_ID_SUFFIX].concat();
    let is_plain = !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric());
    id.try_into().ok().filter(|_| is_plain).map(NamespaceId)
}

/// A random ID ends like this with a probability of 2^-64.
const IMPORTED_ID_SUFFIX: &[u8] = b"imported";

/// The error for a deleted or unknown namespace.
pub fn not_found() -> Error {
    Error::new(
        ErrorCode::NotFound,
        "namespace not found; see 'sys/namespaces', or omit the namespace to use the root",
    )
}

fn sealed(path: &str) -> Error {
    Error::new(
        ErrorCode::Sealed,
        format!("namespace {path:?} is sealed; unseal it from its parent"),
    )
}
