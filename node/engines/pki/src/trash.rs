//! Restores and erases deleted roles, issuers and keys. An item's name is the path that deleted it.

use conclave_mount::trash::{Action, Item, Permission, Trash};
use conclave_mount::{Context, MountOptions};

use crate::catalog::deleted;
use crate::error::{Result, ensure};
use crate::role::Role;

pub(crate) struct Deleted;

impl Trash for Deleted {
    fn permissions(&self, _: &MountOptions, item: &Item<'_>, action: Action) -> Vec<Permission> {
        let own = |capability| Permission::new(capability, "", item.name);
        match action {
            Action::Restore if item.kind == deleted::KIND => {
                vec![Permission::new("update", "issuers/import/bundle", "")]
            }
            Action::Restore => vec![own("update")],
            Action::Rename => vec![own("read")],
            _ if item.name == "root" => vec![own("delete"), own("sudo")],
            _ => vec![own("delete")],
        }
    }

    fn kind_at(&self, path: &str) -> Option<&'static str> {
        path.starts_with("roles/").then_some("role")
    }

    fn restore(&self, cx: &mut Context<'_>, item: &Item<'_>, path: &str) -> Result<()> {
        ensure!(path == item.name, "a role or CA cannot be renamed; omit 'to'");
        if item.kind == deleted::KIND {
            let removed = item.load(cx.storage())?;
            return deleted::restore(cx, removed);
        }
        ensure!(!cx.storage().contains(path)?, "a role exists at this path; delete it first");
        let role: Role = item.load(cx.storage())?;
        cx.store(path, &role)
    }

    fn expire(&self, cx: &mut Context<'_>, item: &Item<'_>) -> Result<()> {
        if item.kind != deleted::KIND {
            return Ok(());
        }
        let removed = item.load(cx.storage())?;
        deleted::erase(cx, &removed)
    }
}
