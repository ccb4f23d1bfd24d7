//! The one row of methods and enforcements.

use conclave_barrier::{NamespaceId, Transaction};
use prost::Message;

use super::record::{EnforcementRecord, MethodRecord, SettingsRecord};
use crate::identity::shelf::read;
use crate::{Core, Error, errors, namespaces, rows};

/// Every login reads all of them.
const METHODS_MAX: usize = 128;
const ENFORCEMENTS_MAX: usize = 128;

pub(super) fn load(tx: &mut Transaction) -> Result<SettingsRecord, Error> {
    Ok(read(tx, &rows::identity(&[SETTINGS]))?.unwrap_or_default())
}

/// What holds in the transaction's namespace: its own, and that of every namespace above. It is to be looked at
/// and never stored.
pub(super) fn in_force(core: &Core, tx: &mut Transaction) -> Result<SettingsRecord, Error> {
    let (mut all, own) = (load(tx)?, tx.namespace());
    let home = tx.enter(None);
    let inherited = inherit(core, tx, own, &mut all);
    tx.enter(home);
    inherited.map(|()| all)
}

/// Leaves the transaction in any of the namespaces above `id`.
fn inherit(
    core: &Core,
    tx: &mut Transaction,
    mut id: NamespaceId,
    all: &mut SettingsRecord,
) -> Result<(), Error> {
    while id != NamespaceId::ROOT {
        let table = core.namespaces.at(tx)?;
        id = table.by_id(id).ok_or_else(namespaces::not_found)?.parent()?;
        core.enter(tx, id)?;
        let above = load(tx)?;
        all.methods.extend(above.methods);
        for mut rule in above.enforcements {
            // Clients are told rules by name, and must hear of both.
            if all.enforcement(&rule.name).is_some() {
                rule.name = format!("{}-{}", rule.name, rule.id);
            }
            all.enforcements.push(rule);
        }
    }
    Ok(())
}

pub(super) fn store(tx: &mut Transaction, settings: &SettingsRecord) -> Result<(), Error> {
    if settings.methods.len() > METHODS_MAX || settings.enforcements.len() > ENFORCEMENTS_MAX {
        return Err(Error::invalid(format!(
            "at most {METHODS_MAX} MFA methods and {ENFORCEMENTS_MAX} enforcements are allowed"
        )));
    }
    let row = rows::identity(&[SETTINGS]);
    tx.put(&row, settings.encode_to_vec().into()).map_err(errors::from_barrier)
}

impl SettingsRecord {
    pub(super) fn method(&self, id: &str) -> Option<&MethodRecord> {
        self.methods.iter().find(|method| method.id == id)
    }

    pub(super) fn enforcement(&self, name: &str) -> Option<&EnforcementRecord> {
        self.enforcements.iter().find(|enforcement| enforcement.name == name)
    }
}

const SETTINGS: &str = "mfa";
