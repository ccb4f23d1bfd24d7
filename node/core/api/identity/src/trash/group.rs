//! Deleted groups and group aliases.

use std::collections::BTreeSet;

use conclave_barrier::Transaction;
use conclave_kernel::identity::membership::{self, Member};
use conclave_kernel::identity::{AliasRecord, GROUP_ALIASES, GROUPS, GroupRecord, Indexed};
use conclave_kernel::restorable::{Guard, Lifted, Restorable, Restoring, name_in_use};
use conclave_kernel::{Error, policy_store};
use prost::Message;

use super::suspended::{self, next_roster, release};
use super::{can_return, id_path, is_enabled, lifted, mount_is_gone, path, rejoin};

/// Tags are never reused.
#[derive(Message)]
#[doc(hidden)]
pub struct DeletedGroup {
    #[prost(message, required, tag = "1")]
    pub group: GroupRecord,
    #[prost(message, optional, tag = "2")]
    pub alias: Option<AliasRecord>,
    /// Those of the groups that contained it.
    #[prost(message, repeated, tag = "3")]
    pub rosters: Vec<GroupRecord>,
}

impl DeletedGroup {
    /// Deletes a group with its alias.
    pub(crate) fn take(tx: &mut Transaction, group: GroupRecord) -> Result<Self, Error> {
        let alias = GROUP_ALIASES.load(tx, &group.alias_id)?;
        if let Some(alias) = &alias {
            GROUP_ALIASES.remove(tx, alias)?;
        }
        let rosters = membership::rosters(tx, &group.id)?;
        membership::leave_all(tx, Member::Group, &group.id)?;
        membership::set_kept(tx, &group, true)?;
        GROUPS.remove(tx, &group)?;
        Ok(Self { group, alias, rosters })
    }
}

impl Restorable for DeletedGroup {
    const KIND: &str = "group";

    fn guard(&self) -> Option<Guard> {
        let mut guard = Guard::default();
        guard.id_path = id_path("group", &self.group.id);
        Some(guard)
    }

    fn lifted(&self, tx: &mut Transaction) -> Result<Option<Lifted>, Error> {
        lifted::of(tx, &[&self.group.id]).map(Some)
    }

    fn restore(self, cx: &mut Restoring<'_>) -> Result<(), Error> {
        let Self { mut group, alias, rosters } = self;
        if GROUPS.find(cx.tx, &group.key())?.is_some() || GROUPS.load(cx.tx, &group.id)?.is_some() {
            return Err(name_in_use("a group"));
        }
        let subgroups = BTreeSet::from_iter(membership::members(cx.tx, &group, Member::Group)?);
        for parent in &rosters {
            if membership::is_current(cx.tx, parent)? {
                membership::refuse_cycle(cx.tx, parent, &subgroups)?;
            }
        }
        match alias {
            Some(alias) if can_return(cx, &GROUP_ALIASES, &alias)? => {
                attach(cx, &mut group, &alias)?
            }
            Some(_) => {
                release(cx.tx, &group)?;
                (group.alias_id, group.roster) = (String::new(), next_roster(&group));
                group.version += 1;
            }
            None => membership::set_kept(cx.tx, &group, false)?,
        }
        GROUPS.add(cx.tx, &group)?;
        rejoin(cx, &rosters, Member::Group, &group.id)?;
        cx.outcome.objects.push(id_path("group", &group.id));
        policy_store::invalidate_acls(cx.tx)
    }

    fn erase(self, tx: &mut Transaction) -> Result<(), Error> {
        release(tx, &self.group)
    }
}

/// Tags are never reused.
#[derive(Message)]
#[doc(hidden)]
pub struct DeletedAlias {
    #[prost(message, required, tag = "1")]
    pub alias: AliasRecord,
    /// Its group's member list before the deletion.
    #[prost(uint64, tag = "2")]
    pub roster: u64,
    /// Its group's path.
    #[prost(string, tag = "3")]
    pub owner: String,
}

impl DeletedAlias {
    /// Deletes an alias, and empties its group.
    pub(crate) fn take(
        tx: &mut Transaction,
        alias: AliasRecord,
        now_ms: u64,
    ) -> Result<Self, Error> {
        GROUP_ALIASES.remove(tx, &alias)?;
        let Some(before) = GROUPS.load(tx, &alias.owner_id)? else {
            return Ok(Self { owner: id_path("group", &alias.owner_id), alias, roster: 0 });
        };
        membership::set_kept(tx, &before, true)?;
        let group = GroupRecord {
            alias_id: String::new(),
            roster: next_roster(&before),
            version: before.version + 1,
            updated_ms: now_ms,
            ..before.clone()
        };
        GROUPS.replace(tx, &before, &group)?;
        let owner = path("group", &group.id, &group.name);
        policy_store::invalidate_acls(tx).map(|()| Self { alias, roster: before.roster, owner })
    }
}

impl Restorable for DeletedAlias {
    const KIND: &str = "group-alias";

    fn guard(&self) -> Option<Guard> {
        Some(Guard::default().needing([self.owner.clone()]))
    }

    fn lifted(&self, tx: &mut Transaction) -> Result<Option<Lifted>, Error> {
        lifted::of(tx, &[&self.alias.owner_id]).map(Some)
    }

    fn restore(self, cx: &mut Restoring<'_>) -> Result<(), Error> {
        let before = GROUPS.load(cx.tx, &self.alias.owner_id)?;
        let before = before.ok_or_else(|| {
            Error::invalid(format!("its group was deleted; restore {} first", self.owner))
        })?;
        if !before.alias_id.is_empty() {
            return Err(Error::invalid("the group has another alias; delete it first"));
        }
        if !can_return(cx, &GROUP_ALIASES, &self.alias)? {
            return Err(mount_is_gone());
        }
        let mut group =
            GroupRecord { roster: self.roster, version: before.version + 1, ..before.clone() };
        attach(cx, &mut group, &self.alias)?;
        GROUPS.replace(cx.tx, &before, &group)?;
        cx.outcome.rejoined.push((path("group", &group.id, &group.name), group.updated_ms));
        cx.outcome.objects =
            vec![id_path("group", &group.id), path("group", &group.id, &group.name)];
        policy_store::invalidate_acls(cx.tx)
    }

    fn erase(self, tx: &mut Transaction) -> Result<(), Error> {
        release(
            tx,
            &GroupRecord { id: self.alias.owner_id, roster: self.roster, ..GroupRecord::default() },
        )
    }
}

/// Stores a group's alias. The members return too, or else with the auth mount.
fn attach(
    cx: &mut Restoring<'_>,
    group: &mut GroupRecord,
    alias: &AliasRecord,
) -> Result<(), Error> {
    group.alias_id.clone_from(&alias.id);
    GROUP_ALIASES.add(cx.tx, alias)?;
    membership::set_kept(cx.tx, group, false)?;
    if is_enabled(cx, alias)? {
        return Ok(());
    }
    suspended::empty(cx.kernel, cx.tx, &alias.accessor, group)
}
