//! `identity/group…`: entities and groups that share policies.

use std::collections::BTreeSet;

use conclave_barrier::Transaction;
use conclave_mount::fields::{Object, Pairs, TextList};
use conclave_mount::{BodyFields, word};
use serde::{Deserialize, Serialize};

use super::membership::{self, Member};
use super::record::GroupRecord;
use super::shelf::{ENTITIES, GROUP_ALIASES, GROUPS, Kept, Shelf};
use super::{checks, make_id, views};
use crate::routes::Ask;
use crate::{Error, Response, policies};

/// Makes a group, or changes the one that the body names.
pub(super) fn write(ask: &mut Ask<'_>) -> Result<Response, Error> {
    let Object(body): Object<Body> = ask.request.parse()?;
    update(ask, body)
}

pub(super) fn write_by_id(ask: &mut Ask<'_>) -> Result<Response, Error> {
    let Object(body): Object<Body> = ask.request.parse()?;
    let id = Some(ask.name().to_owned());
    update(ask, Body { id, ..body })
}

pub(super) fn write_by_name(ask: &mut Ask<'_>) -> Result<Response, Error> {
    let Object(body): Object<Body> = ask.request.parse()?;
    // The path is in lower case; templates have the name as it was given.
    let name = Some(
        GROUPS.by_name(ask)?.map_or_else(|| ask.name_as_sent().to_owned(), |group| group.name),
    );
    // Policies have judged the path: no id in the body leads to another one.
    update(ask, Body { id: None, name, ..body })
}

fn update(ask: &mut Ask<'_>, body: Body) -> Result<Response, Error> {
    let before = GROUPS.meant(ask.tx, body.id.as_deref(), body.name.as_deref())?;
    let mut group = before.clone().unwrap_or_default();
    let members = body.apply(before.is_none(), &mut group)?;
    let is_same = before.as_ref() == Some(&group);
    if before.is_none() {
        group.id = make_id(&ask.core.ports);
    }
    let mut changed = before.is_some() && !is_same;
    for (kind, ids) in members {
        let ids = known_members(ask, kind, ids)?;
        changed |= membership::set_members(ask.tx, &group, kind, &ids)?;
    }
    if changed {
        policies::touch(ask.tx)?;
    }
    let Some(before) = before else {
        let group = add(ask, group)?;
        return Response::json(&MadeView { id: &group.id, name: &group.name });
    };
    if changed {
        replace(ask.tx, &before, group, ask.call.now_ms)?;
    }
    Ok(Response::empty())
}

/// Adds a group, under a name of its own where it was given none.
pub(super) fn add(ask: &mut Ask<'_>, mut group: GroupRecord) -> Result<GroupRecord, Error> {
    if group.name.is_empty() {
        group.name = format!("group_{}", group.id);
    }
    group.created_ms = ask.call.now_ms;
    group.updated_ms = ask.call.now_ms;
    group.version = 1;
    GROUPS.add(ask.tx, &group)?;
    Ok(group)
}

pub(super) fn replace(
    tx: &mut Transaction,
    before: &GroupRecord,
    mut group: GroupRecord,
    now_ms: u64,
) -> Result<(), Error> {
    group.updated_ms = now_ms;
    group.version += 1;
    GROUPS.replace(tx, before, &group)
}

fn known_members(
    ask: &mut Ask<'_>,
    kind: Member,
    ids: Vec<String>,
) -> Result<BTreeSet<String>, Error> {
    match kind {
        Member::Entity => refuse_unknown(ask, &ENTITIES, &ids)?,
        Member::Group => refuse_unknown(ask, &GROUPS, &ids)?,
    }
    Ok(ids.into_iter().collect())
}

fn refuse_unknown<T: Kept>(
    ask: &mut Ask<'_>,
    shelf: &Shelf<T>,
    ids: &[String],
) -> Result<(), Error> {
    for id in ids {
        if shelf.load(ask.tx, id)?.is_none() {
            return Err(Error::invalid(format!(
                "invalid {} ID among the members; remove IDs that no longer exist",
                shelf.what()
            )));
        }
    }
    Ok(())
}

pub(super) fn read_by_id(ask: &mut Ask<'_>) -> Result<Response, Error> {
    let group = GROUPS.by_id(ask)?;
    views::group(ask, &group.ok_or_else(Error::not_found)?)
}

pub(super) fn read_by_name(ask: &mut Ask<'_>) -> Result<Response, Error> {
    let group = GROUPS.by_name(ask)?;
    views::group(ask, &group.ok_or_else(Error::not_found)?)
}

pub(super) fn delete_by_id(ask: &mut Ask<'_>) -> Result<Response, Error> {
    let group = GROUPS.by_id(ask)?;
    delete(ask, group)
}

pub(super) fn delete_by_name(ask: &mut Ask<'_>) -> Result<Response, Error> {
    let group = GROUPS.by_name(ask)?;
    delete(ask, group)
}

fn delete(ask: &mut Ask<'_>, group: Option<GroupRecord>) -> Result<Response, Error> {
    let Some(group) = group else { return Ok(Response::empty()) };
    if let Some(alias) = GROUP_ALIASES.load(ask.tx, &group.alias_id)? {
        GROUP_ALIASES.remove(ask.tx, &alias)?;
    }
    membership::leave_all(ask.tx, Member::Group, &group.id)?;
    membership::abandon(ask.tx, &group)?;
    GROUPS.remove(ask.tx, &group)?;
    policies::touch(ask.tx)?;
    Ok(Response::empty())
}

pub(super) const GROUP: BodyFields = BodyFields::of::<Body>(&[
    word("id", "ID of the group to update. A new group is created if neither ID nor name exists."),
    word("name", "The name. It is unique without regard to case."),
    word("type", "`internal`, or `external` if logins determine its members."),
    word("metadata", "Metadata. Policy templates can use it."),
    word("policies", "Policies added to the tokens of all members."),
    word("member_entity_ids", "IDs of the member entities. Replaces the current list."),
    word("member_group_ids", "IDs of the member groups. Replaces the current list."),
]);

#[derive(Deserialize)]
struct Body {
    id: Option<String>,
    name: Option<String>,
    #[serde(rename = "type")]
    kind: Option<String>,
    metadata: Option<Pairs>,
    policies: Option<TextList>,
    member_entity_ids: Option<TextList>,
    member_group_ids: Option<TextList>,
}

impl Body {
    /// Changes the group, and tells whose members are to be set.
    fn apply(
        self,
        is_new: bool,
        group: &mut GroupRecord,
    ) -> Result<Vec<(Member, Vec<String>)>, Error> {
        if let Some(kind) = self.kind.filter(|kind| !kind.is_empty()) {
            let external = match kind.as_str() {
                "internal" => false,
                "external" => true,
                _ => {
                    return Err(Error::invalid(
                        "invalid group type; expected internal or external",
                    ));
                }
            };
            if !is_new && external != group.external {
                return Err(Error::invalid("group type cannot be changed"));
            }
            group.external = external;
        }
        if let Some(name) = self.name.filter(|name| !name.is_empty()) {
            checks::name(&name)?;
            group.name = name;
        }
        if let Some(Pairs(metadata)) = self.metadata {
            checks::metadata(&metadata)?;
            group.metadata = metadata;
        }
        if let Some(TextList(policies)) = self.policies {
            group.policies = checks::policies(&policies)?;
        }
        let asked =
            [(Member::Entity, self.member_entity_ids), (Member::Group, self.member_group_ids)];
        let members: Vec<_> = asked
            .into_iter()
            .filter_map(|(kind, ids)| ids.map(|TextList(ids)| (kind, ids)))
            .collect();
        if group.external && !members.is_empty() {
            return Err(Error::invalid(
                "members can't be set manually for external groups: logins determine them",
            ));
        }
        Ok(members)
    }
}

#[derive(Serialize)]
struct MadeView<'a> {
    id: &'a str,
    name: &'a str,
}
