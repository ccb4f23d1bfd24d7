//! `sys/lost-writes`: shows, restores and purges the values that a forced promotion lost.
//!
//! The repair stores each as a [`LostValue`](conclave_mount::lost_value::LostValue). Unlike an entry
//! of the trash it does not expire, and its path may be in use.
//!
//! - Showing or restoring a value is authorized and audited as the ordinary read or write.
//! - A restore that leaves a restriction missing is refused, or closes logins, as in the trash.
//! - No restore undoes a change or a deletion of this cluster unless the caller asks for that.
//! - A restore removes the value, so that no copy outlives a later destroy.

mod list;
mod merge;
mod mixture;
mod parts;
mod requests;
mod restrictions;
mod settings;
mod stored;

// What the repair keeps.
mod containers;
mod declared;
mod namespaces;
mod objects;
mod offer;
mod system;

use conclave_kernel::endpoint::{Endpoint, get};
use conclave_kernel::internal::typed;
use conclave_lost_writes::Area;
use conclave_mount::effects::{ALL, CHANGES, DELETES, ROUTINE, SHOWS};
use conclave_routes::lost_writes::{LIST, PURGE, RESTORE, SHOW};

pub(super) use restrictions::{LOST_ID, guards};
pub(super) use stored::erase_at;

pub(crate) fn routes() -> Vec<Endpoint> {
    vec![
        typed(LIST, "List the values that a promotion lost.", list::list).does(SHOWS),
        // It returns the object's ordinary response, whose bytes must pass unchanged.
        get(SHOW.pattern, "Read a lost value.", requests::show).does(ROUTINE.secret(ALL)),
        typed(RESTORE, "Restore a lost value.", requests::restore).does(CHANGES.planned()),
        typed(PURGE, "Permanently erase lost values.", requests::purge)
            .does(DELETES.erasing("the lost values are erased for good"))
            .removes(),
    ]
}

/// Returns the repair hooks that keep lost values. They must run after the hooks that repair the
/// same rows.
pub fn repairs() -> Vec<Area> {
    let mut areas = Vec::from(system::DIRECTORIES.map(|it| Area::new(it, system::keep)));
    let declared = |row| Area::asynchronous(row, |cx, lost| Box::pin(declared::keep(cx, lost)));
    areas.extend(declared::stored_at().map(declared));
    areas.extend(crate::managed_keys::repeat_restrictions());
    areas.extend([
        Area::new(crate::managed_keys::DIRECTORY, crate::managed_keys::report_lost),
        Area::new("mounts", containers::keep_mounts),
        Area::new("retained-mounts", containers::keep_parked_mount),
        Area::new("namespace-shards", containers::claim_new_namespaces),
        Area::new("namespace-shards", namespaces::report_changes),
        Area::unmounted(|cx, lost| Box::pin(async move { containers::keep_row(cx, lost) })),
        Area::fallback(|cx, lost| Box::pin(objects::keep(cx, lost))),
    ]);
    areas
}
