//! Who is in which group.
//!
//! ```text
//! identity/memberships/<member id>                         the lists that an entity or group is on
//! identity/members/<group id>/<roster>/entities/<id>       the lists themselves, a row a member
//! identity/members/<group id>/<roster>/groups/<id>
//! identity/old-rosters/<group id>.<roster>                 a list out of force that is being swept
//! ```
//!
//! A place on a list counts only while the group is there and has that list in force. So a group of
//! any size ends, or comes to stand for something else, by one row.

use std::collections::BTreeSet;

use bytes::Bytes;
use conclave_barrier::{Path, Transaction};
use prost::Message;

use super::record::{GroupRecord, Membership, MembershipsRecord};
use super::table::GROUPS;
use crate::{Error, errors, rows};

/// What may be in a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Member {
    /// An entity.
    Entity,
    /// A subgroup.
    Group,
}

/// Members in one answer.
const MEMBERS_MAX: usize = 100_000;

/// How many members one request may add and take away: all in one entry.
const CHANGES_MAX: usize = 1000;

/// The groups above somebody, each once.
#[derive(Default)]
pub struct Above {
    /// That it is in itself.
    pub direct: Vec<GroupRecord>,
    /// That those are in, and so on.
    pub inherited: Vec<GroupRecord>,
}

/// The groups above a member.
pub fn above(tx: &mut Transaction, member_id: &str) -> Result<Above, Error> {
    let direct = direct(tx, member_id)?;
    let mut seen: BTreeSet<String> = direct.iter().map(|group| group.id.clone()).collect();
    let mut open: Vec<String> = seen.iter().cloned().collect();
    let mut inherited = Vec::new();
    while let Some(id) = open.pop() {
        for group in self::direct(tx, &id)? {
            if seen.insert(group.id.clone()) {
                open.push(group.id.clone());
                inherited.push(group);
            }
        }
    }
    Ok(Above { direct, inherited })
}

/// The groups that a member is in itself.
pub fn direct(tx: &mut Transaction, member_id: &str) -> Result<Vec<GroupRecord>, Error> {
    let mut groups = Vec::new();
    for place in places(tx, member_id)? {
        let group = GROUPS.load(tx, &place.group_id)?;
        groups.extend(group.filter(|group| group.roster == place.roster));
    }
    Ok(groups)
}

/// The ids of a group's members, sorted.
pub fn members(
    tx: &mut Transaction,
    group: &GroupRecord,
    kind: Member,
) -> Result<Vec<String>, Error> {
    let list = list(&group.id, group.roster, kind);
    Ok(tx.list(&list, None, MEMBERS_MAX).map_err(errors::from_barrier)?.names)
}

/// Makes `wanted` a group's members of this kind. That they are there is for the caller to know.
/// Tells whether anything changed.
pub fn set_members(
    tx: &mut Transaction,
    group: &GroupRecord,
    kind: Member,
    wanted: &BTreeSet<String>,
) -> Result<bool, Error> {
    let now: BTreeSet<String> = members(tx, group, kind)?.into_iter().collect();
    let (joining, leaving): (Vec<_>, Vec<_>) =
        (wanted.difference(&now).collect(), now.difference(wanted).collect());
    if joining.len() + leaving.len() > CHANGES_MAX {
        return Err(Error::invalid(format!(
            "a request may add or remove at most {CHANGES_MAX} members of a group"
        )));
    }
    if kind == Member::Group && !joining.is_empty() {
        refuse_cycle(tx, group, &joining)?;
    }
    for id in &joining {
        join(tx, group, kind, id)?;
    }
    for id in &leaving {
        leave(tx, group, kind, id)?;
    }
    Ok(!joining.is_empty() || !leaving.is_empty())
}

/// A group that were in itself, however far round, would have no end.
fn refuse_cycle(
    tx: &mut Transaction,
    group: &GroupRecord,
    joining: &[&String],
) -> Result<(), Error> {
    let Above { direct, inherited } = above(tx, &group.id)?;
    let mut above = direct.iter().chain(&inherited).map(|group| &group.id).chain([&group.id]);
    match above.find(|id| joining.contains(id)) {
        Some(id) => Err(Error::invalid(format!(
            "cycle detected in group memberships: {id} would contain itself"
        ))),
        None => Ok(()),
    }
}

/// Puts a member into a group.
pub fn join(
    tx: &mut Transaction,
    group: &GroupRecord,
    kind: Member,
    id: &str,
) -> Result<(), Error> {
    let place = Membership { group_id: group.id.clone(), roster: group.roster };
    let mut places = places(tx, id)?;
    places.retain(|known| known.group_id != group.id);
    places.push(place);
    put_places(tx, id, places)?;
    let row = member(&group.id, group.roster, kind, id);
    tx.put(&row, Bytes::new()).map_err(errors::from_barrier)
}

/// Takes a member out of a group.
pub(crate) fn leave(
    tx: &mut Transaction,
    group: &GroupRecord,
    kind: Member,
    id: &str,
) -> Result<(), Error> {
    let mut places = places(tx, id)?;
    places.retain(|known| known.group_id != group.id);
    put_places(tx, id, places)?;
    let row = member(&group.id, group.roster, kind, id);
    tx.delete(&row).map_err(errors::from_barrier)
}

/// Takes a member off every list.
pub fn leave_all(tx: &mut Transaction, kind: Member, id: &str) -> Result<(), Error> {
    for place in places(tx, id)? {
        let row = member(&place.group_id, place.roster, kind, id);
        tx.delete(&row).map_err(errors::from_barrier)?;
    }
    put_places(tx, id, Vec::new())
}

/// Notes that a list is out of force, so that it is swept.
pub fn abandon(tx: &mut Transaction, group: &GroupRecord) -> Result<(), Error> {
    let name = format!("{}.{}", group.id, group.roster);
    tx.put(&rows::identity(&[OLD_ROSTERS, &name]), Bytes::new()).map_err(errors::from_barrier)
}

/// Takes up to `count` members off a list out of force. Tells whether there was one.
pub fn sweep(tx: &mut Transaction, count: usize) -> Result<bool, Error> {
    let Some(name) = first_abandoned(tx)? else { return Ok(false) };
    let (group_id, roster) = name
        .split_once('.')
        .and_then(|(id, roster)| Some((id, roster.parse().ok()?)))
        .ok_or_else(|| Error::internal("invalid member list in the identity clean-up queue"))?;
    let mut left = count;
    for kind in [Member::Entity, Member::Group] {
        let list = list(group_id, roster, kind);
        let page = tx.list(&list, None, left).map_err(errors::from_barrier)?;
        left -= page.names.len();
        for id in &page.names {
            let mut places = places(tx, id)?;
            places.retain(|place| place.group_id != group_id || place.roster != roster);
            put_places(tx, id, places)?;
            let row = member(group_id, roster, kind, id);
            tx.delete(&row).map_err(errors::from_barrier)?;
        }
    }
    if left > 0 {
        tx.delete(&rows::identity(&[OLD_ROSTERS, &name])).map_err(errors::from_barrier)?;
    }
    Ok(true)
}

/// The name of a list out of force that may still have rows.
pub fn first_abandoned(tx: &mut Transaction) -> Result<Option<String>, Error> {
    let page = tx.list(&rows::identity(&[OLD_ROSTERS]), None, 1).map_err(errors::from_barrier)?;
    Ok(page.names.into_iter().next())
}

fn places(tx: &mut Transaction, id: &str) -> Result<Vec<Membership>, Error> {
    let record: Option<MembershipsRecord> = rows::read(tx, &rows::identity(&[MEMBERSHIPS, id]))?;
    Ok(record.map(|record| record.groups).unwrap_or_default())
}

fn put_places(tx: &mut Transaction, id: &str, groups: Vec<Membership>) -> Result<(), Error> {
    let row = rows::identity(&[MEMBERSHIPS, id]);
    let written = match groups.is_empty() {
        true => tx.delete(&row),
        false => tx.put(&row, MembershipsRecord { groups }.encode_to_vec().into()),
    };
    written.map_err(errors::from_barrier)
}

fn list(group_id: &str, roster: u64, kind: Member) -> Path {
    let kind = match kind {
        Member::Entity => "entities",
        Member::Group => "groups",
    };
    rows::identity(&["members", group_id, &roster.to_string(), kind])
}

fn member(group_id: &str, roster: u64, kind: Member, id: &str) -> Path {
    let mut row = list(group_id, roster, kind);
    row.segments.push(id.to_owned());
    row
}

const MEMBERSHIPS: &str = "memberships";
const OLD_ROSTERS: &str = "old-rosters";
