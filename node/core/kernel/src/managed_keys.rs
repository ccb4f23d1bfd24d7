//! The kernel's port to the registry of managed keys, which `conclave-sys-api` keeps.

use std::sync::OnceLock;

use conclave_barrier::Transaction;
use conclave_mount::internal::Claim;
use conclave_mount::internal::managed_keys::{Binding, BoundKey, ManagedKey, Selector};
use futures::future::BoxFuture;

use crate::attachments::attachment;
use crate::mounts::{MountRecord, MountStorage};
use crate::{Error, Kernel};

/// The two calls of [`conclave_mount::internal::managed_keys`]. Each gets a transaction in the
/// mount's namespace.
pub trait ManagedKeys: Send + Sync {
    /// Finds a key for a mount, and pins it if necessary.
    fn bind<'a>(
        &self,
        kernel: &'a Kernel,
        tx: &'a mut Transaction,
        mount: &'a MountRecord,
        selector: Selector<'a>,
    ) -> BoxFuture<'a, Result<ManagedKey, Error>>;

    /// Opens a key that the mount has bound.
    fn open(
        &self,
        kernel: &Kernel,
        tx: &mut Transaction,
        mount: &MountRecord,
        binding: &Binding,
    ) -> Result<ManagedKey, Error>;
}

/// Gives the kernel's engines their registry.
pub fn set_managed_keys(kernel: &Kernel, registry: &'static dyn ManagedKeys) {
    _ = attachment::<Port>(kernel).0.set(registry);
}

pub(crate) fn of(kernel: &Kernel) -> Result<&'static dyn ManagedKeys, Error> {
    let registry = attachment::<Port>(kernel).0.get().copied();
    registry.ok_or_else(|| Error::internal("the kernel has no registry of managed keys"))
}

#[derive(Default)]
struct Port(OnceLock<&'static dyn ManagedKeys>);

/// The objects of a mount whose key is on a device. `tx` must be in the mount's namespace.
pub fn bound_keys(
    kernel: &Kernel,
    tx: &mut Transaction,
    mount: &MountRecord,
) -> Result<Vec<BoundKey>, Error> {
    let coverage = kernel.engines.of(mount).ok().and_then(|engine| engine.coverage());
    match coverage.map(|coverage| coverage.managed_keys) {
        Some(Claim::Hook(list)) => list(&mut MountStorage::new(tx, mount)),
        _ => Ok(Vec::new()),
    }
}
