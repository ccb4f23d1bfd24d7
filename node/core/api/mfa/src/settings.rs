//! The one row of methods and enforcements.

use conclave_barrier::{NamespaceId, Transaction};
use conclave_kernel::{Error, Kernel, namespaces, rows};

use crate::record::{EnforcementRecord, MethodRecord, SettingsRecord};

/// Every login reads all of them.
pub(crate) const METHODS_MAX: usize = 128;
const ENFORCEMENTS_MAX: usize = 128;

pub(crate) fn load(tx: &mut Transaction) -> Result<SettingsRecord, Error> {
    Ok(rows::read(tx, &rows::identity(&[SETTINGS]))?.unwrap_or_default())
}

/// Merges the settings of the namespace and its ancestors. The result must not be stored.
pub(crate) fn effective(kernel: &Kernel, tx: &mut Transaction) -> Result<SettingsRecord, Error> {
    let (mut all, own) = (load(tx)?, tx.namespace());
    let home = tx.enter(None);
    let inherited = inherit(kernel, tx, own, &mut all);
    tx.enter(home);
    inherited.map(|()| all)
}

/// Leaves the transaction in an ancestor of `id`.
fn inherit(
    kernel: &Kernel,
    tx: &mut Transaction,
    mut id: NamespaceId,
    all: &mut SettingsRecord,
) -> Result<(), Error> {
    while id != NamespaceId::ROOT {
        let table = kernel.namespaces.peek(&kernel.barrier, tx)?;
        id = table.by_id(id).ok_or_else(namespaces::not_found)?.parent()?;
        kernel.enter(tx, id)?;
        let above = load(tx)?;
        all.methods.extend(above.methods);
        for mut rule in above.enforcements {
            // Responses key enforcements by name, so names must be unique.
            if all.enforcement(&rule.name).is_some() {
                rule.name = format!("{}-{}", rule.name, rule.id);
            }
            all.enforcements.push(rule);
        }
    }
    Ok(())
}

/// An import may exceed the limit of enforcements. Their number can then only fall.
pub(crate) fn store(tx: &mut Transaction, settings: &SettingsRecord) -> Result<(), Error> {
    let enforcements_max = ENFORCEMENTS_MAX.max(load(tx)?.enforcements.len());
    if settings.methods.len() > METHODS_MAX || settings.enforcements.len() > enforcements_max {
        return Err(Error::invalid(format!(
            "at most {METHODS_MAX} MFA methods and {ENFORCEMENTS_MAX} enforcements are allowed"
        )));
    }
    store_unchecked(tx, settings)
}

pub(crate) fn store_unchecked(
    tx: &mut Transaction,
    settings: &SettingsRecord,
) -> Result<(), Error> {
    rows::write(tx, &rows::identity(&[SETTINGS]), settings)
}

impl SettingsRecord {
    pub(crate) fn method(&self, id: &str) -> Option<&MethodRecord> {
        self.methods.iter().find(|method| method.id == id)
    }

    pub(crate) fn enforcement(&self, name: &str) -> Option<&EnforcementRecord> {
        self.enforcements.iter().find(|enforcement| enforcement.name == name)
    }
}

const SETTINGS: &str = "mfa";
