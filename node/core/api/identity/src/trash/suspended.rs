//! The members of the external groups of an auth mount in the trash. They return with the mount,
//! because a group may deny access to tokens that its members got elsewhere.
//!
//! ```text
//! identity/suspended-rosters/<accessor>
//! ```

use conclave_barrier::{Path, Transaction};
use conclave_kernel::identity::{GROUPS, GroupRecord, membership};
use conclave_kernel::trash::GUARDS_LEVEL;
use conclave_kernel::{Error, Kernel, errors, policy_store, rows};
use prost::Message;

use super::id_path;

/// The restore rewrites all groups in one log entry.
const BYTES_MAX: u64 = 512 << 10;

/// What a group takes of that entry, besides its record.
const GROUP_BYTES: u64 = 1024;

/// Tags are never reused.
#[derive(Message)]
#[doc(hidden)]
pub struct Suspended {
    /// Only `id`, `alias_id` and `roster` are set.
    #[prost(message, repeated, tag = "1")]
    pub groups: Vec<GroupRecord>,
    /// The size of all emptied groups. Those beyond [`BYTES_MAX`] are not kept.
    #[prost(uint64, tag = "2")]
    pub bytes: u64,
}

/// Gives a group an empty member list, and keeps the old one. The caller must store the group.
pub(crate) fn empty(
    kernel: &Kernel,
    tx: &mut Transaction,
    accessor: &str,
    group: &mut GroupRecord,
) -> Result<(), Error> {
    let mut suspended: Suspended = rows::read(tx, &row(accessor))?.unwrap_or_default();
    if suspended.groups.iter().any(|kept| kept.id == group.id && kept.alias_id == group.alias_id) {
        return Ok(());
    }
    suspended.bytes += GROUP_BYTES + group.encoded_len() as u64;
    let is_known = kernel.operator.feature_level() >= GUARDS_LEVEL;
    if is_known && suspended.bytes <= BYTES_MAX {
        membership::set_kept(tx, group, true)?;
        let GroupRecord { id, alias_id, roster, .. } = group.clone();
        suspended.groups.push(GroupRecord { id, alias_id, roster, ..GroupRecord::default() });
    } else {
        membership::abandon(tx, group)?;
    }
    if is_known {
        rows::write(tx, &row(accessor), &suspended)?;
    }
    (group.roster, group.version) = (next_roster(group), group.version + 1);
    Ok(())
}

/// Returns their members to the external groups of a restored auth mount. The result has the paths
/// of the groups that stay empty.
pub fn refill_groups(tx: &mut Transaction, accessor: &str) -> Result<Vec<String>, Error> {
    let Suspended { groups, bytes } = take(tx, accessor)?;
    let mut lost = Vec::from_iter((bytes > BYTES_MAX).then(|| id_path("group", "*")));
    for kept in groups {
        if let Some(now) = GROUPS.load(tx, &kept.id)?.filter(|it| it.alias_id == kept.alias_id) {
            membership::set_kept(tx, &kept, false)?;
            let group =
                GroupRecord { roster: kept.roster, version: now.version + 1, ..now.clone() };
            GROUPS.replace(tx, &now, &group)?;
            policy_store::invalidate_acls(tx)?;
        } else {
            release(tx, &kept)?;
            lost.push(id_path("group", &kept.id));
        }
    }
    Ok(lost)
}

/// Releases the member lists of a mount that has left the trash.
pub(crate) fn erase(tx: &mut Transaction, accessor: &str) -> Result<(), Error> {
    take(tx, accessor)?.groups.iter().try_for_each(|kept| release(tx, kept))
}

/// Releases a kept member list to the cleanup.
pub(super) fn release(tx: &mut Transaction, group: &GroupRecord) -> Result<(), Error> {
    membership::set_kept(tx, group, false)?;
    membership::abandon(tx, group)
}

/// An unused number for an external group's member list. A restore lowers `roster`, but never
/// `version`.
pub(crate) fn next_roster(group: &GroupRecord) -> u64 {
    group.roster.max(group.version) + 1
}

fn take(tx: &mut Transaction, accessor: &str) -> Result<Suspended, Error> {
    let suspended = rows::read(tx, &row(accessor))?.unwrap_or_default();
    tx.delete(&row(accessor)).map_err(errors::from_barrier).map(|()| suspended)
}

fn row(accessor: &str) -> Path {
    rows::identity(&["suspended-rosters", accessor])
}
