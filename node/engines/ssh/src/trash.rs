//! Deleted roles and CA keys. An item's name is the path that deleted it; that of the default
//! issuer is always `config/ca`.

use conclave_mount::trash::{Action, Item, Permission, Trash};
use conclave_mount::{Context, EngineError, MountOptions};

use crate::ca::{self, CaRecord};
use crate::issuers;

pub(crate) const CA: &str = "ca";
pub(crate) const ROLE: &str = "role";

/// Moves a row to the trash, or erases it if the trash is off.
pub(crate) fn delete(cx: &mut Context<'_>, kind: &str, row: &str) -> Result<(), EngineError> {
    let request = cx.request;
    let name: &str = if row == ca::ROW { row } else { &request.path };
    if let Some(entry) = cx.storage().get(row)? {
        cx.storage().keep_deleted(kind, name, entry.value)?;
    }
    cx.delete(row)
}

pub(crate) struct Deleted;

impl Trash for Deleted {
    fn permissions(&self, _: &MountOptions, item: &Item<'_>, action: Action) -> Vec<Permission> {
        let (capability, path) = match action {
            Action::Restore if item.name.starts_with("issuer/") => ("update", "issuers/import"),
            Action::Restore => ("update", item.name),
            Action::Rename => ("read", item.name),
            _ => ("delete", item.name),
        };
        vec![Permission::new(capability, "", path)]
    }

    fn kind_at(&self, path: &str) -> Option<&'static str> {
        path.starts_with("roles/").then_some(ROLE)
    }

    fn restore(
        &self,
        cx: &mut Context<'_>,
        item: &Item<'_>,
        path: &str,
    ) -> Result<(), EngineError> {
        if path != item.name {
            return Err(EngineError::invalid("a role or CA cannot be renamed; omit 'to'"));
        }
        if cx.storage().contains(path)? {
            return Err(EngineError::invalid("a role or CA exists at this path; delete it first"));
        }
        if item.kind == ROLE {
            let role: crate::roles::Role = item.load(cx.storage())?;
            return cx.store(path, &role);
        }
        let record: CaRecord = item.load(cx.storage())?;
        if path != ca::ROW {
            return issuers::add(cx, &record);
        }
        issuers::check_name(cx, &record.name)?;
        issuers::check_is_new(cx, &record)?;
        cx.store(path, &record)
    }

    fn expire(&self, _: &mut Context<'_>, _: &Item<'_>) -> Result<(), EngineError> {
        Ok(())
    }
}
