//! Creates namespaces that keep the ID and the lock that they had in another product.

use std::collections::BTreeMap;

use conclave_barrier::{NamespaceId, Transaction};
use conclave_kernel::key_ceremonies::{RekeyPlan, Share};
use conclave_kernel::namespaces::{NamespaceRecord, imported_id, not_found};
use conclave_kernel::{Error, Kernel, routing};
use zeroize::Zeroizing;

use super::shares::{self, Secret};

/// A namespace whose random values are chosen, so that storing it can be repeated.
pub struct NewNamespace {
    record: NamespaceRecord,
    secret: Secret,
}

impl NewNamespace {
    /// Prepares the namespace at the full `path`, which the API shows with the ID `id`.
    ///
    /// # Errors
    /// `InvalidRequest` if an argument is invalid.
    pub fn new(
        kernel: &Kernel,
        id: &str,
        path: &str,
        custom_metadata: BTreeMap<String, String>,
    ) -> Result<Self, Error> {
        let id = imported_id(id).ok_or_else(|| Error::invalid("the namespace ID is invalid"))?;
        if !path.ends_with('/') {
            return Err(Error::invalid("the namespace path must end in a slash"));
        }
        routing::check_name(path)?;
        super::check_metadata(&custom_metadata)?;
        let (id, path) = (id.0.to_vec(), path.to_owned());
        let record = NamespaceRecord { id, path, custom_metadata, ..NamespaceRecord::default() };
        Ok(Self { record, secret: Zeroizing::new(kernel.ports.random()) })
    }

    /// Gives the namespace a seal of its own, and returns the shares.
    ///
    /// # Errors
    /// `InvalidRequest` if the threshold does not suit the number of shares.
    pub fn add_seal(
        &mut self,
        kernel: &Kernel,
        shares: u8,
        threshold: u8,
    ) -> Result<Vec<Share>, Error> {
        let plan = RekeyPlan { shares, threshold, verify: false };
        let (seal, shares) = shares::split(kernel, plan, self.record.id()?, &self.secret)?;
        self.record.seal = Some(seal);
        Ok(shares)
    }

    /// Creates the namespace.
    ///
    /// # Errors
    /// `InvalidRequest` if its parent is missing, or its path or ID is in use.
    pub fn store(&self, kernel: &Kernel, tx: &mut Transaction) -> Result<NamespaceId, Error> {
        let (table, id) = (kernel.namespaces.at(tx)?, self.record.id()?);
        if table.by_id(id).is_some() || table.get(&self.record.path).is_some() {
            return Err(Error::invalid("the namespace already exists"));
        }
        super::create(kernel, tx, &table, self.record.clone(), &self.secret).map(|_| id)
    }
}

/// Locks a namespace's API with an existing unlock key.
///
/// # Errors
/// `NotFound` if the namespace does not exist.
pub fn lock_namespace(
    kernel: &Kernel,
    tx: &mut Transaction,
    id: NamespaceId,
    unlock_key: &str,
) -> Result<(), Error> {
    let table = kernel.namespaces.at(tx)?;
    let namespace = table.by_id(id).ok_or_else(not_found)?;
    table.change(tx, &namespace.id, |one| one.lock = super::unlock_hash(kernel, unlock_key))
}
