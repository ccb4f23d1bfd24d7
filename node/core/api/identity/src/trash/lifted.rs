//! Describes what a deletion or write takes from entities, so that a restore can tell whether that
//! restricted it. All functions read the state before the change.

use conclave_barrier::Transaction;
use conclave_kernel::Error;
use conclave_kernel::endpoint::Context;
use conclave_kernel::identity::{ENTITIES, ENTITY_ALIASES, GROUP_ALIASES, GROUPS, membership};
use conclave_kernel::internal::trash_kept_ms;
use conclave_kernel::restorable::{self, Guard, Holder, Lifted};
use conclave_kernel::transaction::aside;

use super::path;

/// With more entities or groups, a guard does not name them.
const NAMED_MAX: usize = 64;

/// All that comes with these entities and groups, including the groups above them.
pub fn of(tx: &mut Transaction, ids: &[&str]) -> Result<Lifted, Error> {
    let mut lifted = Lifted::default();
    for &id in ids {
        if let Some(entity) = ENTITIES.load(tx, id)? {
            lifted.was_disabled |= entity.disabled;
            lifted.policies.extend(entity.policies);
            lifted.ids.extend(entity.merged_ids.into_iter().chain([entity.id]));
        }
        let above = membership::above(tx, id)?;
        for group in GROUPS.load(tx, id)?.into_iter().chain(above.direct).chain(above.inherited) {
            lifted.policies.extend(group.policies);
            lifted.ids.push(group.id);
        }
    }
    for list in [&mut lifted.policies, &mut lifted.ids] {
        list.sort_unstable();
        list.dedup();
    }
    Ok(lifted)
}

/// What an entity's logins lose if they no longer lead to it.
pub(super) fn of_entity(tx: &mut Transaction, id: &str) -> Result<Lifted, Error> {
    let mut lifted = of(tx, &[id])?;
    lifted.holders = holders(tx, &[id.to_owned()])?;
    Ok(lifted)
}

/// The guard of an auth mount with external groups, which also applied to logins at other mounts.
pub fn guard_of_mount(tx: &mut Transaction, accessor: &str) -> Result<Option<Guard>, Error> {
    let aliases = GROUP_ALIASES.of_mount(tx, accessor, NAMED_MAX + 1)?;
    let ids = Vec::from_iter(aliases.iter().map(|alias| alias.owner_id.as_str()));
    let lifted = (ids.len() <= NAMED_MAX).then(|| of(tx, &ids)).transpose()?;
    Ok((!ids.is_empty()).then(|| Guard::default().lifting(lifted)))
}

/// What a write removes from an entity or group. Terraform destroys some resources this way.
pub(crate) struct Removal {
    pub(crate) policies: Vec<String>,
    pub(crate) member_ids: Vec<String>,
}

impl Removal {
    pub(crate) fn of_policies(before: &[String], after: &[String]) -> Self {
        let policies = before.iter().filter(|name| !after.contains(name)).cloned().collect();
        Self { policies, member_ids: Vec::new() }
    }

    /// Writes its guard, if it removes anything.
    pub(crate) fn note(
        self,
        cx: &mut Context<'_>,
        kind: &str,
        id: &str,
        name: &str,
    ) -> Result<(), Error> {
        let Self { policies, member_ids } = self;
        if (policies.is_empty() && member_ids.is_empty())
            || trash_kept_ms(cx.tx, cx.call.now_ms)? == 0
        {
            return Ok(());
        }
        let tx = &mut aside(&cx.kernel.barrier, cx.tx);
        let losers = if policies.is_empty() { &member_ids[..] } else { &[id.to_owned()] };
        let mut lifted = Lifted::default();
        lifted.policies = policies;
        if !member_ids.is_empty() {
            lifted = of(tx, &[id])?;
        }
        lifted.holders = holders(tx, losers)?;
        let mut guard = Guard::default().lifting(Some(lifted));
        guard.is_edit = true;
        let entry = restorable::make_entry(cx.kernel, cx.call, cx.tx, kind, &path(kind, id, name))?;
        guard.store(cx.tx, &entry)
    }
}

/// The entities with these IDs. It is empty, for anyone, if they are many or one is a group.
fn holders(tx: &mut Transaction, ids: &[String]) -> Result<Vec<Holder>, Error> {
    let mut holders = Vec::new();
    for id in ids {
        let Some(entity) = ENTITIES.load(tx, id)?.filter(|_| ids.len() <= NAMED_MAX) else {
            return Ok(Vec::new());
        };
        let mut holder = Holder::default();
        for id in &entity.alias_ids {
            holder.logins.extend(ENTITY_ALIASES.load(tx, id)?.map(|it| (it.accessor, it.name)));
        }
        holder.id = entity.id;
        holders.push(holder);
    }
    Ok(holders)
}
