//! Entities, groups, login MFA and OIDC.
//!
//! OpenBao stores an entity in its own namespace, and Vault Enterprise in the root namespace. Both
//! name the namespace in the record. All identities are therefore read before any is written.

mod directory;
mod duplicates;
mod store;

mod mfa;
mod oidc;

mod jwk;
mod records;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::rc::Rc;

use conclave_kernel::ids::make_id;

use crate::{Error, Namespace, Result};
use directory::Directory;

/// Runs after all mounts exist. The root namespace comes first.
pub(crate) fn import_all(all: &[Rc<Namespace>]) -> Result {
    let Some(root) = all.first() else { return Ok(()) };
    let namespaces = Namespaces(
        all.iter().map(|namespace| (namespace.vault_id.as_str(), &**namespace)).collect(),
    );
    let mut directory = Directory::read(&namespaces)?;
    duplicates::resolve(&mut directory, &|| make_id(&root.kernel().ports));
    store::all(&mut directory, &namespaces)?;
    mfa::import(&directory, &namespaces)?;
    all.iter().try_for_each(|namespace| oidc::import(namespace))
}

/// The imported namespaces, by their IDs in Vault.
struct Namespaces<'a>(BTreeMap<&'a str, &'a Namespace>);

impl<'a> Namespaces<'a> {
    fn iter(&self) -> impl Iterator<Item = &'a Namespace> {
        self.0.values().copied()
    }

    /// The namespace that a record of `holder` names. Old records name none.
    fn of_record(&self, holder: &'a Namespace, id: &str) -> Result<&'a Namespace> {
        if id.is_empty() { Ok(holder) } else { self.get(id) }
    }

    fn get(&self, id: &str) -> Result<&'a Namespace> {
        self.0.get(id).copied().ok_or(Error::Discarded("identities of missing namespaces"))
    }
}

/// Reports a manual step at `path`, below the namespace's `identity/`.
fn report(namespace: &Namespace, path: &str, message: &str) -> Result {
    namespace.identity.object(path, || Err::<(), _>(Error::manual(message))).map(drop)
}
