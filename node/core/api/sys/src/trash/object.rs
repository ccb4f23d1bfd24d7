//! The roles, keys and configurations of engines that have no trash hooks. The kernel keeps the rows
//! and jobs that a DELETE removed, under the request's path.

use std::time::Duration;

use conclave_kernel::Error;
use conclave_kernel::trash::Removed;
use conclave_mount::trash::{Action, Item, Permission, Trash};
use conclave_mount::{Context, MountOptions};

pub(super) struct Objects;

impl Trash for Objects {
    fn permissions(&self, _: &MountOptions, item: &Item<'_>, action: Action) -> Vec<Permission> {
        let capabilities: &[_] = match action {
            // Engines differ in which of the two creates an object.
            Action::Restore => &["create", "update"],
            Action::Rename => &["read"],
            _ => &["delete"],
        };
        capabilities.iter().map(|&capability| Permission::new(capability, "", item.name)).collect()
    }

    fn restore(&self, cx: &mut Context<'_>, item: &Item<'_>, path: &str) -> Result<(), Error> {
        if path != item.name {
            return Err(Error::invalid("this object cannot be renamed; omit 'to'"));
        }
        let Removed { rows, jobs, .. } = item.load::<Removed>(cx.storage())?;
        for row in rows.keys() {
            if cx.storage().contains(row)? {
                return Err(Error::invalid(
                    "another object has this path or manages the same account; delete it first",
                ));
            }
        }
        for (row, value) in rows {
            cx.storage().put(&row, value)?;
        }
        for (job, due_ms) in jobs {
            let delay = Duration::from_millis(due_ms.saturating_sub(cx.request.now_ms));
            cx.schedule(&job, delay)?;
        }
        Ok(())
    }

    fn expire(&self, _: &mut Context<'_>, _: &Item<'_>) -> Result<(), Error> {
        Ok(())
    }
}
