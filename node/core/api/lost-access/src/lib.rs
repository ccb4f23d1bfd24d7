//! Applies the revocations and removals of access that a forced promotion or a restore has undone.
//!
//! One rule covers every object: compare the old cluster's version with that of the fork, and apply
//! the part of the difference that provably only removes access. A part that may restrict but is not
//! proven becomes a critical finding. The rest is left to be restored by an operator.
//!
//! - Each step is checked against the current state, so no order of steps grants access.
//! - Objects are read and changed through their routes, so deletions go to the trash.
//! - Credentials that no route shows, such as passwords, are repaired by their engines.

// Owners of rows.
mod disabled_logins;
mod identity;
mod memberships;
mod objects;
mod obtained;
mod policies;
mod syncs;
mod tables;
mod tokens;
mod way_in;

// Proofs.
mod holders;
mod restrictions;
mod settings;

// Building blocks.
mod findings;
mod requests;
mod trashed;

use conclave_lost_writes::Area;
use conclave_lost_writes::internal::{removing_access, stopping_sync};

/// Returns the repair hooks that apply lost revocations and removals of access, in the order in
/// which they run.
pub fn repairs() -> Vec<Area> {
    let mut areas = removing_access([
        Area::asynchronous("tokens", |cx, lost| Box::pin(tokens::repair(cx, lost))),
        Area::new("token-tidy", tokens::repair_prefixes),
        Area::new("restored-namespaces", tokens::repair_namespace),
        Area::asynchronous("policies", |cx, lost| Box::pin(policies::repair(cx, lost))),
        Area::asynchronous("identity", |cx, lost| Box::pin(identity::repair(cx, lost))),
        Area::asynchronous("token-roles", |cx, lost| Box::pin(objects::of_system(cx, lost))),
        Area::asynchronous("trash", |cx, lost| Box::pin(objects::deleted_by_both(cx, lost))),
        Area::mounted(|cx, lost| Box::pin(objects::deleted_by_both(cx, lost))),
        Area::asynchronous("oidc", |cx, lost| Box::pin(objects::of_system(cx, lost))),
        Area::mounted(|cx, lost| Box::pin(objects::of_mount(cx, lost))),
        Area::fallback(|cx, lost| Box::pin(obtained::with_replaced_credential(cx, lost))),
        Area::asynchronous("mounts", |cx, lost| Box::pin(tables::mounts(cx, lost))),
        Area::asynchronous("namespace-shards", |cx, lost| Box::pin(tables::namespaces(cx, lost))),
        Area::asynchronous("namespaces", |cx, lost| Box::pin(tables::namespaces(cx, lost))),
        Area::new("namespace-secrets", tables::sealed_namespace),
        Area::last(|cx, lost| Box::pin(way_in::check(cx, lost))),
    ]);
    // What has stopped a secret from leaving the cluster outlives a restore too.
    areas.push(stopping_sync(Area::new("sync", syncs::repair)));
    areas
}
