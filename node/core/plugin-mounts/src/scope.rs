//! Confines a backend to its mount, and fences its writes.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use conclave_barrier::{CommitOutcome, NamespaceId, Transaction};
use conclave_kernel::mounts::{MountRecord, MountStorage, disabled};
use conclave_kernel::reserve::{self, Claim, Pool};
use conclave_kernel::transaction::{ATTEMPTS_MAX, update};
use conclave_kernel::{Error, ErrorCode, Kernel, errors};
use conclave_mount::{Storage, StorageError};

const OWNER_ROW: &str = "owner";

/// What one backend can reach. It does not keep the node's keys in memory.
pub(crate) struct Scope {
    kernel: Weak<Kernel>,
    pub(crate) namespace: NamespaceId,
    /// The mount as it was when the backend started.
    pub(crate) mount: Arc<MountRecord>,
    id: [u8; 16],
    /// A restore can bring back an owner row with older data, but it changes the epoch.
    epoch: u64,
    /// Set when a write's outcome is unknown, so that the plugin's caches may be wrong.
    is_in_doubt: AtomicBool,
    /// Has another reference for each call in progress that may use the reserve of a full disk.
    reserve_calls: Arc<()>,
}

impl Scope {
    /// A scope that can only read until it has [claimed](Self::claim) the mount.
    pub(crate) fn new(
        kernel: &Arc<Kernel>,
        namespace: NamespaceId,
        mount: Arc<MountRecord>,
    ) -> Self {
        Self {
            kernel: Arc::downgrade(kernel),
            namespace,
            mount,
            id: kernel.ports.random(),
            epoch: kernel.transaction().view().epoch(),
            is_in_doubt: AtomicBool::new(false),
            reserve_calls: Arc::default(),
        }
    }

    pub(crate) fn kernel(&self) -> Result<Arc<Kernel>, Error> {
        upgrade(&self.kernel)
    }

    /// A transaction in the mount's namespace, on this node's newest state.
    pub(crate) fn begin(&self) -> Result<Transaction, Error> {
        begin(&*self.kernel()?, self.namespace)
    }

    pub(crate) fn rows<'a>(&self, tx: &'a mut Transaction) -> MountStorage<'a> {
        MountStorage::new(tx, &self.mount)
    }

    /// Becomes the mount's only writer.
    pub(crate) async fn claim(&self) -> Result<(), Error> {
        let kernel = self.kernel()?;
        let write = update(&kernel.barrier, |tx, _| {
            kernel.enter(tx, self.namespace)?;
            find_mount(&kernel, tx, &self.mount.id)?;
            Ok(self.rows(tx).put(OWNER_ROW, Bytes::copy_from_slice(&self.id))?)
        });
        // A new leader needs the backend for logins and revocations, also on a full disk.
        reserve::scope(Claim::Unlimited, Box::pin(write)).await
    }

    /// If the caller may use the reserve of a full disk, so may the plugin until the result is dropped.
    /// A plugin's writes do not name the call that caused them, so they get only a share.
    pub(crate) fn share_reserve(&self) -> Option<Arc<()>> {
        (reserve::current() != Claim::Ordinary).then(|| self.reserve_calls.clone())
    }

    /// Checks that this is still the mount's only writer, and makes that a condition of `tx`.
    pub(crate) fn check_owner(&self, tx: &mut Transaction) -> Result<(), Error> {
        let is_owner = self.rows(tx).get(OWNER_ROW)?.is_some_and(|row| row.value == self.id[..]);
        if is_owner && tx.view().epoch() == self.epoch && !self.is_in_doubt.load(Ordering::Relaxed)
        {
            return Ok(());
        }
        Err(read_only())
    }

    /// Commits `change`. It needs no read barrier, because the commit validates the ownership.
    pub(crate) async fn write(
        &self,
        change: impl Fn(&mut Transaction) -> Result<(), StorageError>,
    ) -> Result<(), Error> {
        for _ in 0..ATTEMPTS_MAX {
            let mut tx = self.begin()?;
            self.check_owner(&mut tx)?;
            change(&mut tx)?;
            if self.commit(tx).await? {
                return Ok(());
            }
        }
        Err(too_many_conflicts())
    }

    /// Commits `tx`, and returns `false` if it has a conflict.
    pub(crate) async fn commit(&self, tx: Transaction) -> Result<bool, Error> {
        let claim = match (Arc::strong_count(&self.reserve_calls), self.namespace) {
            (1, _) => Claim::Ordinary,
            (_, NamespaceId::ROOT) if self.mount.is_auth() => {
                Claim::share(Pool::LoginSteps, &self.mount.id)
            }
            (_, NamespaceId::ROOT) => Claim::share(Pool::Removals, &self.mount.id),
            (_, namespace) => reserve::background_claim(&*self.kernel()?, namespace),
        };
        let commit = async move { tx.commit(None).await.map_err(errors::from_barrier) };
        let outcome = reserve::scope(claim, Box::pin(commit)).await;
        if outcome.as_ref().is_err_and(|error| error.code == ErrorCode::OutcomeUnknown) {
            self.is_in_doubt.store(true, Ordering::Relaxed);
        }
        Ok(matches!(outcome?, CommitOutcome::Applied { .. }))
    }
}

/// Plugins recognize this error's text.
pub(crate) fn read_only() -> Error {
    Error::new(ErrorCode::Unavailable, "cannot write to readonly storage")
}

pub(crate) fn too_many_conflicts() -> Error {
    Error::new(ErrorCode::Busy, "the write had too many conflicts")
}

pub(crate) fn upgrade(kernel: &Weak<Kernel>) -> Result<Arc<Kernel>, Error> {
    kernel.upgrade().ok_or_else(|| Error::new(ErrorCode::Sealed, "the node is sealed"))
}

pub(crate) fn begin(kernel: &Kernel, namespace: NamespaceId) -> Result<Transaction, Error> {
    let mut tx = kernel.transaction();
    kernel.enter(&mut tx, namespace)?;
    Ok(tx)
}

/// A mount of the transaction's namespace. It may be disabled, and have leases to revoke.
pub(crate) fn find_mount(
    kernel: &Kernel,
    tx: &mut Transaction,
    id: &[u8],
) -> Result<Arc<MountRecord>, Error> {
    if let Some(mount) = kernel.mounts.at(tx)?.by_id(id) {
        return Ok(mount.clone());
    }
    disabled::load(tx, id)?
        .map(Arc::new)
        .ok_or_else(|| Error::invalid("the mount no longer exists"))
}
