//! `identity/group`: entities and groups that share policies.

use conclave_barrier::Transaction;
use conclave_kernel::endpoint::Context;
use conclave_kernel::identity::membership::{self, Member};
use conclave_kernel::identity::{GROUPS, GroupRecord, validate};
use conclave_kernel::ids::make_id;
use conclave_kernel::{Error, Response, policy_store};
use conclave_mount::Hint;
use conclave_mount::fields::{Pairs, StringList};
use conclave_mount::internal::Meaning;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::member_lists::{self, MemberLists, Replacement};
use crate::trash::group::DeletedGroup;
use crate::{changed, trash, views};

pub(crate) async fn write_by_id(cx: &mut Context<'_>, body: Body) -> Result<Response, Error> {
    let id = Some(cx.name().to_owned());
    write(cx, Body { id, ..body }).await
}

pub(crate) async fn write_by_name(cx: &mut Context<'_>, body: Body) -> Result<Response, Error> {
    // The path is lowercased, but policy templates need the original case.
    let name = Some(
        GROUPS
            .by_name(cx.tx, cx.name())?
            .map_or_else(|| cx.name_as_sent().to_owned(), |group| group.name),
    );
    // Policies authorized the path, so an ID in the body must not override it.
    write(cx, Body { id: None, name, ..body }).await
}

pub(crate) async fn write(cx: &mut Context<'_>, body: Body) -> Result<Response, Error> {
    let before = GROUPS.select(cx.tx, body.id.as_deref(), body.name.as_deref())?;
    let mut group = before.clone().unwrap_or_default();
    let members: MemberLists = body.apply(before.is_none(), &mut group)?;
    let is_same = before.as_ref() == Some(&group);
    if before.is_none() {
        group.id = member_lists::staged_group_id(cx)?.unwrap_or_else(|| make_id(&cx.kernel.ports));
    }
    if let Some(before) = &before {
        removal(cx.tx, before, &group.policies, &members)?.note(
            cx,
            "group",
            &group.id,
            &group.name,
        )?;
    }
    let changed = match Box::pin(member_lists::replace(cx, &mut group, members)).await? {
        Replacement::Unchanged => before.is_some() && !is_same,
        Replacement::Changed => true,
        Replacement::Staged => return cx.restart(),
    };
    if changed {
        policy_store::invalidate_acls(cx.tx)?;
    }
    let Some(before) = before else {
        let group = add(cx, group)?;
        return Response::json(&CreatedView { id: &group.id, name: &group.name });
    };
    changed::group(cx, &before);
    changed::group(cx, &group);
    if changed {
        replace(cx.tx, &before, group, cx.call.now_ms)?;
    }
    Ok(Response::empty())
}

/// Generates a name if there is none.
pub(crate) fn add(cx: &mut Context<'_>, mut group: GroupRecord) -> Result<GroupRecord, Error> {
    if group.name.is_empty() {
        group.name = format!("group_{}", group.id);
    }
    group.created_ms = cx.call.now_ms;
    group.updated_ms = cx.call.now_ms;
    group.version = 1;
    GROUPS.add(cx.tx, &group)?;
    changed::group(cx, &group);
    Ok(group)
}

pub(crate) fn replace(
    tx: &mut Transaction,
    before: &GroupRecord,
    mut group: GroupRecord,
    now_ms: u64,
) -> Result<(), Error> {
    group.updated_ms = now_ms;
    group.version += 1;
    GROUPS.replace(tx, before, &group)
}

pub(crate) fn read_by_id(cx: &mut Context<'_>) -> Result<Response, Error> {
    let group = GROUPS.load(cx.tx, cx.name())?;
    views::group(cx, &group.ok_or_else(Error::not_found)?)
}

pub(crate) fn read_by_name(cx: &mut Context<'_>) -> Result<Response, Error> {
    let group = GROUPS.by_name(cx.tx, cx.name())?;
    views::group(cx, &group.ok_or_else(Error::not_found)?)
}

pub(crate) fn delete_by_id(cx: &mut Context<'_>) -> Result<Response, Error> {
    let group = GROUPS.load(cx.tx, cx.name())?;
    delete(cx, group)
}

pub(crate) fn delete_by_name(cx: &mut Context<'_>) -> Result<Response, Error> {
    let group = GROUPS.by_name(cx.tx, cx.name())?;
    delete(cx, group)
}

fn delete(cx: &mut Context<'_>, group: Option<GroupRecord>) -> Result<Response, Error> {
    let Some(group) = group else { return Ok(Response::empty()) };
    changed::group(cx, &group);
    let path = trash::path("group", &group.id, &group.name);
    let deleted = DeletedGroup::take(cx.tx, group)?;
    policy_store::invalidate_acls(cx.tx)?;
    cx.discard(&path, deleted)
}

/// The policies and members that a write takes from the group.
fn removal(
    tx: &mut Transaction,
    before: &GroupRecord,
    policies: &[String],
    members: &MemberLists,
) -> Result<trash::Removal, Error> {
    let mut removal = trash::Removal::of_policies(&before.policies, policies);
    for (kind, wanted) in members {
        let now = membership::members(tx, before, *kind)?;
        removal.member_ids.extend(now.into_iter().filter(|id| !wanted.contains(id)));
    }
    Ok(removal)
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct Body {
    /// ID of the group to update. A new group is created if neither ID nor name exists.
    #[schemars(transform = Meaning::Other)]
    id: Option<String>,
    /// The name. It is unique without regard to case.
    #[schemars(transform = Meaning::Neutral)]
    name: Option<String>,
    /// `internal`, or `external` if logins determine its members.
    #[serde(rename = "type")]
    #[schemars(transform = Hint::OneOf(&["internal", "external"]))]
    #[schemars(transform = Meaning::Other)]
    kind: Option<String>,
    /// Metadata. Policy templates can use it.
    #[schemars(transform = Meaning::Other)]
    metadata: Option<Pairs>,
    /// Policies added to the tokens of all members.
    #[schemars(transform = Hint::Essential(1), transform = Hint::policies())]
    #[schemars(transform = Meaning::Policies)]
    policies: Option<StringList>,
    /// IDs of the member entities. Replaces the current list.
    #[schemars(transform = Hint::Essential(2), transform = Hint::Reference("identity/entity/id"))]
    #[schemars(transform = Meaning::Other)]
    member_entity_ids: Option<StringList>,
    /// IDs of the member groups. Replaces the current list.
    #[schemars(transform = Hint::Essential(3), transform = Hint::Reference("identity/group/id"))]
    #[schemars(transform = Meaning::Other)]
    member_group_ids: Option<StringList>,
}

impl Body {
    /// Updates the group and returns the member lists to replace.
    fn apply(self, is_new: bool, group: &mut GroupRecord) -> Result<MemberLists, Error> {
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
            validate::name(&name)?;
            group.name = name;
        }
        if let Some(Pairs(metadata)) = self.metadata {
            validate::metadata(&metadata)?;
            group.metadata = metadata;
        }
        if let Some(StringList(policies)) = self.policies {
            group.policies = validate::policies(&policies)?;
        }
        let requested =
            [(Member::Entity, self.member_entity_ids), (Member::Group, self.member_group_ids)];
        let members: MemberLists = requested
            .into_iter()
            .filter_map(|(kind, ids)| ids.map(|StringList(ids)| (kind, ids.into_iter().collect())))
            .collect();
        if group.external && members.iter().all(|(_, ids)| ids.is_empty()) {
            return Ok(MemberLists::new());
        }
        if group.external {
            return Err(Error::invalid(
                "members can't be set manually for external groups: logins determine them",
            ));
        }
        Ok(members)
    }
}

#[derive(Serialize)]
struct CreatedView<'a> {
    id: &'a str,
    name: &'a str,
}
