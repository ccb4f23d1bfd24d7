//! Records the policies that a write takes from a user, role or mapping of an auth method.

use std::collections::BTreeSet;

use conclave_barrier::Transaction;
use conclave_mount::Request;
use conclave_mount::effects::Action;
use serde_json::Value;

use super::{Guard, Lifted, make_entry};
use crate::call::Call;
use crate::mounts::MountRecord;
use crate::routing::Target;
use crate::transaction::aside;
use crate::trash_delay::trash_kept_ms;
use crate::{Error, Kernel, Operation};

/// Reads the call's path with and without the writes in `tx`, and writes a guard if it lost policies.
pub(crate) async fn note_role_edit(
    kernel: &Kernel,
    call: &Call<'_>,
    tx: &mut Transaction,
    target: &Target,
) -> Result<(), Error> {
    let Target::Mount { mount, view, path, route: Some(route), .. } = target else { return Ok(()) };
    let owner = path.strip_suffix("/policies").filter(|_| route.pattern.ends_with("/policies"));
    let is_shown = || target.effects(Operation::Read).is_some_and(|it| it.action == Action::Show);
    if route.public || (owner.is_none() && !is_shown()) || trash_kept_ms(tx, call.now_ms)? == 0 {
        return Ok(());
    }
    let path = owner.unwrap_or(path);
    let read = Request {
        operation: Operation::Read,
        ..Request::internal(path, call.now_ms, view.clone())
    };
    let earlier = &mut aside(&kernel.barrier, tx);
    let Some(before) = policies(kernel, earlier, mount, &read).await else { return Ok(()) };
    let Some(after) = policies(kernel, tx, mount, &read).await else { return Ok(()) };
    if before.is_subset(&after) {
        return Ok(());
    }
    let lifted = Lifted { policies: Vec::from_iter(&before - &after), ..Lifted::default() };
    let mut entry = make_entry(kernel, call, tx, "object", path)?;
    entry.mount.clone_from(&mount.id);
    let guard = Guard { is_edit: true, ..Guard::of_mounts(vec![mount.accessor.clone()]) };
    guard.lifting(Some(lifted)).store(tx, &entry)
}

/// `None` if the object is missing or unreadable, in which case nobody can log in with it.
async fn policies(
    kernel: &Kernel,
    tx: &mut Transaction,
    mount: &MountRecord,
    read: &Request,
) -> Option<BTreeSet<String>> {
    let response = kernel.read_mount(tx, mount, read).await.ok()?;
    let data: Value = serde_json::from_slice(response.data.as_deref()?).ok()?;
    let lists = ["token_policies", "policies"].into_iter().filter_map(|it| data[it].as_array());
    // GitHub's mappings have their policies in `value`.
    let mapped = data["value"].as_str().into_iter().flat_map(|it| it.split(','));
    let names = lists.flatten().filter_map(Value::as_str).chain(mapped);
    Some(names.map(|it| it.trim().to_lowercase()).collect())
}
