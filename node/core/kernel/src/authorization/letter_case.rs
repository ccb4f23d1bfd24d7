//! Case-insensitive names in an engine's paths, such as users and roles.
//!
//! The path is rewritten to the stored letter case before the policy check. Policy, audit log and
//! engine then see the same name, so no case variant bypasses a deny rule.

use std::borrow::Cow;

use conclave_barrier::Transaction;
use conclave_mount::Engine;
use conclave_policy::{Acl, Capability};

use crate::canonical::CanonicalPath;
use crate::mounts::{MountRecord, MountStorage};
use crate::routing::{Location, Target};
use crate::{Error, Operation};

/// Rewrites the request's path to the letter case that its engine stores.
pub(super) fn fold(
    location: &mut Location<'_>,
    target: &mut Target,
    operation: Operation,
    tx: &mut Transaction,
) -> Result<(), Error> {
    let Target::Mount { engine, mount, path, .. } = target else { return Ok(()) };
    let stored = stored_path(&**engine, mount, location.path.as_str(), tx)?;
    if let Some(stored) = stored.filter(|stored| stored != location.path.as_str()) {
        location.path = Cow::Owned(CanonicalPath::new(&stored, operation)?);
        stored[mount.path.len()..].clone_into(path);
    }
    Ok(())
}

/// Picks the case variant of `path` to check against the ACL, because a rule may contain the name
/// in any letter case. `target` is the route or engine that serves `path`.
pub fn for_policy<'p>(
    acl: &Acl,
    path: &'p str,
    target: Option<&Target>,
    capability: Capability,
    tx: &mut Transaction,
) -> Result<Cow<'p, str>, Error> {
    let Some(Target::Mount { engine, mount, path: inside, .. }) = target else {
        return Ok(path.into());
    };
    let Some(folded) = engine.fold_case(inside) else { return Ok(path.into()) };
    let Some(stored) = stored_path(&**engine, mount, path, tx)? else { return Ok(path.into()) };
    let mut others = acl.case_variants(&stored);
    others.insert([mount.path.as_str(), &folded].concat());
    others.remove(&stored);
    let mut variants = Vec::new();
    for other in others {
        if stored_path(&**engine, mount, &other, tx)?.as_ref() == Some(&stored) {
            variants.push(other);
        }
    }
    variants.push(stored);
    Ok(acl.deciding_variant(variants, capability).map_or(path.into(), Cow::Owned))
}

/// `path` in the letter case that the engine stores, or `None` if it has no case-insensitive name.
/// The argument and the result both begin with the mount path.
fn stored_path(
    engine: &dyn Engine,
    mount: &MountRecord,
    path: &str,
    tx: &mut Transaction,
) -> Result<Option<String>, Error> {
    let Some(inside) = path.strip_prefix(&mount.path) else { return Ok(None) };
    let stored = engine.stored_path(inside, &mut MountStorage::new(tx, mount))?;
    Ok(stored.map(|stored| [mount.path.as_str(), &stored].concat()))
}
