//! Namespaces: tenants with their own mounts, policies and identities.
//!
//! ```text
//! namespaces                  the table of all namespaces but the root
//! namespace-secrets/<id>      in the parent: the secret from which a namespace's keys derive
//! ```
//!
//! - A transaction is in one namespace, and reaches only its rows and those of the cluster.
//! - Entering a namespace reads its secret, so nothing commits to one that was sealed or deleted.
//! - A token is valid in its namespace and below, with the policies of its own namespace. A policy
//!   that version 0.1.0 stored grants nothing in later namespaces until it is written again.
//! - IDs are never reused.

mod record;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};

use conclave_barrier::{Barrier, NamespaceId, NamespaceKeys, Plain, Transaction};
use subtle::ConstantTimeEq;

use crate::key_ceremonies::{RekeyPlan, Share};
use crate::{Error, ErrorCode, errors, rows};

pub use record::{NamespaceRecord, NamespaceTable, ShareRecord};

/// Namespaces whose keys are kept.
const KEYS_MAX: usize = 512;

/// Namespaces that one round of upkeep looks at.
const ROUND_NAMESPACES: usize = 16;

/// What a node knows of the namespaces.
#[derive(Default)]
pub struct Namespaces {
    /// The newest table that any request has seen.
    newest: RwLock<Arc<NamespaceTable>>,
    /// By the revision of the row that their secret stands in. Bounded by [`KEYS_MAX`].
    keys: Mutex<BTreeMap<NamespaceId, (u64, Arc<NamespaceKeys>)>>,
    /// Those whose keys this node has had since it last forgot them: it may know their names.
    opened: Mutex<BTreeSet<NamespaceId>>,
    /// What holders of shares are at: on the leader, as long as it leads.
    attempts: Mutex<BTreeMap<NamespaceId, Attempt>>,
    /// Where the last round of upkeep ended.
    looked_at: Mutex<Option<NamespaceId>>,
}

/// What holders of a namespace's shares are at.
#[derive(Default)]
struct Attempt {
    /// The new shares that they want; none where they unseal it.
    new: Option<NewShares>,
    given: Vec<Share>,
}

/// New shares of a namespace on their way.
#[derive(Clone)]
pub struct NewShares {
    /// Identifies the attempt.
    pub nonce: String,
    /// The requested shares and threshold.
    pub plan: RekeyPlan,
    /// The set that they are to replace.
    pub old: ShareRecord,
    /// Where they were handed out and are to come back: the nonce of that, and what takes force then.
    pub handed_out: Option<(String, ShareRecord)>,
    /// Whether enough of them did: all that is left is the entry, which may have to be tried again.
    pub came_back: bool,
}

impl Namespaces {
    /// All namespaces in this transaction's view; that becomes a condition of the commit.
    pub fn at(&self, tx: &mut Transaction) -> Result<Arc<NamespaceTable>, Error> {
        let revision = tx.revision_of(&rows::namespaces()).map_err(errors::from_barrier)?;
        let newest = self.current();
        // What this transaction has written itself has no revision yet.
        if revision > 0 && newest.revision == revision {
            return Ok(newest);
        }
        let row = tx.get(&rows::namespaces()).map_err(errors::from_barrier)?;
        let Some(row) = row else { return Ok(Arc::default()) };
        let table = Arc::new(NamespaceTable::decode(row)?);
        if table.revision > newest.revision {
            *self.newest.write().unwrap_or_else(PoisonError::into_inner) = table.clone();
        }
        Ok(table)
    }

    /// As far as this node has heard: for what needs no authority.
    pub fn current(&self) -> Arc<NamespaceTable> {
        self.newest.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Takes the transaction into a namespace, by way of all above it.
    ///
    /// # Errors
    /// `Sealed` where one of them is sealed; `NotFound` where there is no such namespace any more.
    pub fn enter(
        &self,
        barrier: &Barrier,
        tx: &mut Transaction,
        id: NamespaceId,
    ) -> Result<(), Error> {
        if id == tx.namespace() {
            return Ok(());
        }
        if id == NamespaceId::ROOT {
            tx.enter(None);
            return Ok(());
        }
        let table = self.at(tx)?;
        let namespace = table.by_id(id).ok_or_else(not_found)?;
        self.enter(barrier, tx, namespace.parent()?)?;
        let row = tx.get(&rows::namespace_secret(id)).map_err(errors::from_barrier)?;
        let Some(row) = row else {
            self.forget(barrier, id);
            return Err(sealed(&namespace.path));
        };
        tx.enter(Some(self.keys(id, &row)?));
        Ok(())
    }

    /// Some of the namespaces below the root, others each time: what is done for each of them from time
    /// to time costs the same however many there are.
    pub fn next_round(&self, barrier: &Arc<Barrier>) -> Result<Vec<NamespaceId>, Error> {
        let table = self.at(&mut barrier.transaction(barrier.ledger().view()))?;
        let mut last = self.looked_at.lock().unwrap_or_else(PoisonError::into_inner);
        let ids = table.all().map(|namespace| namespace.id()).collect::<Result<Vec<_>, _>>()?;
        let after = last.and_then(|last| ids.iter().position(|id| *id == last));
        let from = after.map_or(0, |after| after + 1);
        let round = ids.iter().cycle().skip(from).take(ids.len().min(ROUND_NAMESPACES));
        let round: Vec<_> = round.copied().collect();
        *last = round.last().copied();
        Ok(round)
    }

    /// Forgets what the holders of a namespace's shares are at, and lets them begin to make new ones.
    pub fn plan_shares(&self, id: NamespaceId, new: Option<NewShares>) {
        let mut attempts = self.attempts.lock().unwrap_or_else(PoisonError::into_inner);
        attempts.remove(&id);
        if new.is_some() {
            attempts.insert(id, Attempt { new, given: Vec::new() });
        }
    }

    /// The new shares that are being made.
    pub fn planned_shares(&self, id: NamespaceId) -> Option<NewShares> {
        let attempts = self.attempts.lock().unwrap_or_else(PoisonError::into_inner);
        attempts.get(&id)?.new.clone()
    }

    /// Keeps one more share of a namespace, each once, and shows all to `look`. Where that says so they are
    /// forgotten; new shares on their way are not.
    pub fn give<T>(
        &self,
        id: NamespaceId,
        share: Option<Share>,
        look: impl FnOnce(&[Share]) -> (T, bool),
    ) -> T {
        let mut attempts = self.attempts.lock().unwrap_or_else(PoisonError::into_inner);
        let Attempt { new, given } = attempts.entry(id).or_default();
        let is_new = |share: &Share| given.iter().all(|known| !bool::from(known.ct_eq(share)));
        if let Some(share) = share.filter(is_new) {
            given.push(share);
        }
        let (value, are_spent) = look(given);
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
        let opened = self.opened().clone();
        for id in opened {
            match self.enter(barrier, &mut barrier.transaction(view.clone()), id) {
                Err(Error { code: ErrorCode::NotFound, .. }) => self.forget(barrier, id),
                // Entering a sealed namespace drops its keys.
                Err(Error { code: ErrorCode::Sealed, .. }) | Ok(()) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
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
        if known.len() >= KEYS_MAX {
            known.pop_first();
        }
        known.insert(id, (row.revision, keys.clone()));
        self.opened().insert(id);
        Ok(keys)
    }

    fn opened(&self) -> MutexGuard<'_, BTreeSet<NamespaceId>> {
        self.opened.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Forgets the keys of a namespace, and what they have opened.
    pub fn forget(&self, barrier: &Barrier, id: NamespaceId) {
        // Who asks for a sealed namespace needs no token: there is nothing to do a second time.
        if self.opened().remove(&id) {
            self.keys.lock().unwrap_or_else(PoisonError::into_inner).remove(&id);
            barrier.forget_namespace(id);
        }
    }
}

/// The id as records have it: nothing for the root.
pub fn stored_id(id: NamespaceId) -> Vec<u8> {
    if id == NamespaceId::ROOT { Vec::new() } else { id.0.to_vec() }
}

/// The id as people see it.
pub fn display_id(id: &[u8]) -> String {
    if id.is_empty() { "root".to_owned() } else { hex::encode(id) }
}

/// The same whether it is gone or never was.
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
