//! Members that the old cluster took from groups, or added to them.

use conclave_kernel::identity::membership::{self, Member};
use conclave_kernel::identity::{ENTITIES, EntityRecord, GROUPS, GroupRecord};
use conclave_kernel::{Error, policy_store};
use conclave_lost_writes::AreaContext;
use conclave_lost_writes::internal::has_decided_membership;
use conclave_mount::repair::{Fate, LostRow, Remedy, Severity};

use crate::findings;
use crate::holders::Loss;
use crate::requests::scratch;
use crate::restrictions::Restrictions;

/// Removes an entity or group from the groups that it left in the old cluster, and reports those
/// that it joined there. Each log entry removes one membership, so that each safety check sees the
/// earlier removals.
pub(crate) async fn of_member(
    cx: &mut AreaContext<'_>,
    lost: &mut LostRow<'_>,
    id: &str,
) -> Result<(), Error> {
    lost.ignore();
    let Some(member) = Named::load(cx, lost, id)? else { return Ok(()) };
    let base = membership::decode(lost.base.as_deref().unwrap_or_default())?;
    let was_in = |group: &GroupRecord| base.iter().any(|(id, _)| *id == group.id);
    let mut kept = Vec::new();
    for (id, roster) in membership::decode(lost.value.as_deref().unwrap_or_default())? {
        kept.extend(old_group(lost, &id)?.filter(|group| group.roster == roster));
    }
    let own = membership::direct(cx.tx, id)?;
    for group in own.iter().filter(|it| was_in(it) && !kept.iter().any(|old| old.id == it.id)) {
        // A deleted group goes to the trash with its members.
        if old_group(lost, &group.id)?.is_some()
            && (disable_first(cx, lost, id)? || member.leave(cx, lost, group).await?)
        {
            lost.again();
            return Ok(());
        }
    }
    kept.retain(|old| !old.external && !was_in(old) && !own.iter().any(|it| it.id == old.id));
    for group in &kept {
        member.report_addition(cx, lost, group).await?;
    }
    Ok(())
}

/// Removes the next member that the old cluster dropped by replacing a group's whole member list,
/// and returns `false` if none is left. Such members have no lost row of their own, because their
/// rows change only in a later sweep.
pub(crate) async fn of_replaced_list(
    cx: &mut AreaContext<'_>,
    lost: &mut LostRow<'_>,
    group: &GroupRecord,
) -> Result<bool, Error> {
    let tx = &mut scratch(cx);
    let mut ids = membership::members(tx, group, Member::Entity)?;
    ids.extend(membership::members(tx, group, Member::Group)?);
    ids.retain(|id| *id > lost.cursor);
    ids.sort_unstable();
    for id in ids {
        let row = format!("identity/memberships/{id}");
        let base = membership::decode(&lost.old.base(&row)?.unwrap_or_default())?;
        if !lost.old.is_lost(&row)?
            && base.iter().any(|(id, _)| *id == group.id)
            && let Some(member) = Named::load(cx, lost, &id)?
        {
            member.leave(cx, lost, group).await?;
            lost.again_from(id);
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns the API path of an entity or group: by name if that makes a valid path, and otherwise by
/// ID.
pub(crate) fn object(kind: &str, id: &str, name: &str) -> String {
    let path = format!("identity/{kind}/name/{name}").to_lowercase();
    if conclave_mount::path::check(&path).is_ok() {
        path
    } else {
        format!("identity/{kind}/id/{id}")
    }
}

struct Named {
    kind: Member,
    id: String,
    name: String,
}

impl Named {
    /// Loads the type and name of the member `id`. Returns `None` if the old cluster has deleted
    /// it.
    fn load(
        cx: &mut AreaContext<'_>,
        lost: &mut LostRow<'_>,
        id: &str,
    ) -> Result<Option<Self>, Error> {
        let named = |kind, name| Self { kind, id: id.into(), name };
        let old = lost.old.rows().load::<EntityRecord>(&format!("identity/entities/{id}"))?;
        Ok(match old {
            Some(old) => Some(named(Member::Entity, ENTITIES.load(cx.tx, id)?.unwrap_or(old).name)),
            None => old_group(lost, id)?.map(|group| named(Member::Group, group.name)),
        })
    }

    /// Removes the member from a group, unless that could lift a restriction, and reports the
    /// outcome. Returns whether it was removed.
    async fn leave(
        &self,
        cx: &mut AreaContext<'_>,
        lost: &mut LostRow<'_>,
        group: &GroupRecord,
    ) -> Result<bool, Error> {
        let after = &mut scratch(cx);
        let loss = Loss::of(after, &group.id, &group.policies)?;
        membership::leave(after, group, self.kind, &self.id)?;
        if !loss.is_safe(cx, &self.id, after).await? {
            let consequence = "The old cluster removed this member; it stays here, because leaving may lift a restriction.";
            lost.report(
                findings::unapplied(&self.within(group), consequence)
                    .remedy(self.remedy(group, "remove")),
            );
            return Ok(false);
        }
        membership::leave(cx.tx, group, self.kind, &self.id)?;
        GROUPS.replace(
            cx.tx,
            group,
            &GroupRecord { version: group.version + 1, ..group.clone() },
        )?;
        policy_store::invalidate_acls(cx.tx)?;
        lost.report(findings::repaired(
            &self.within(group),
            "The old cluster removed this member, so it is removed here too.",
        ));
        Ok(true)
    }

    /// Reports that only the old cluster added the member to a group. The repair never adds it,
    /// because approvals, templates and OIDC assignments can grant access through any group. The
    /// finding is critical if the group also restricts, and advises no addition that would undo a
    /// removal.
    async fn report_addition(
        &self,
        cx: &mut AreaContext<'_>,
        lost: &mut LostRow<'_>,
        group: &GroupRecord,
    ) -> Result<(), Error> {
        let missing = Loss::of(&mut scratch(cx), &group.id, &group.policies)?;
        let enforced = conclave_mfa::enforced_ids(cx.kernel, cx.tx, &[])?;
        let consequence = "Only the old cluster added this member, so the group's grants and restrictions do not apply to it.";
        let mut finding = findings::unapplied(&self.within(group), consequence);
        if Restrictions::load(cx).await?.uncovered_by(&missing.policies).is_empty()
            && !missing.ids.iter().any(|id| enforced.contains(id))
        {
            finding.severity = Severity::Warning;
        }
        let mut remedy = self.remedy(group, "add");
        if has_decided_membership(cx, &group.id, self.kind, &self.id)? {
            finding.consequence = REMOVED_HERE.into();
            remedy = Remedy::Read(object("group", &group.id, &group.name));
        }
        lost.report(finding.remedy(remedy));
        Ok(())
    }

    fn within(&self, group: &GroupRecord) -> String {
        format!("{} ({})", object("group", &group.id, &group.name), self.name)
    }

    fn remedy(&self, group: &GroupRecord, verb: &str) -> Remedy {
        let path = object("group", &group.id, &group.name);
        match self.kind {
            Member::Group => Remedy::write(path, [("member_group_ids", "IDS")]),
            // Its next login corrects an external membership.
            Member::Entity if group.external => {
                Remedy::write(format!("identity/entity/id/{}", self.id), [("disabled", true)])
            }
            Member::Entity => Remedy::patch(path, &format!("{verb}_entity_names"), &self.name),
        }
    }
}

fn old_group(lost: &mut LostRow<'_>, id: &str) -> Result<Option<GroupRecord>, Error> {
    lost.old.rows().load(&format!("identity/groups/{id}"))
}

/// Disables an entity that the old cluster disabled, before its own row is repaired, because a
/// disabled entity can safely leave any group. Returns whether it did.
fn disable_first(
    cx: &mut AreaContext<'_>,
    lost: &mut LostRow<'_>,
    id: &str,
) -> Result<bool, Error> {
    let row = format!("identity/entities/{id}");
    let is_due = lost.old.fate(&row)? == Fate::Unchanged
        && lost.old.rows().load::<EntityRecord>(&row)?.is_some_and(|old| old.disabled);
    let Some(own) = ENTITIES.load(cx.tx, id)?.filter(|it| is_due && !it.disabled) else {
        return Ok(false);
    };
    ENTITIES.replace(cx.tx, &own, &EntityRecord { disabled: true, ..own.clone() })?;
    let consequence = "The old cluster disabled it, so it is disabled here too.";
    lost.report(findings::restricted(&object("entity", id, &own.name), consequence));
    policy_store::invalidate_acls(cx.tx).map(|()| true)
}

const REMOVED_HERE: &str = "The old cluster added this member, but this cluster has removed it, replaced the member list, or deleted one of the two. It stays outside the group.";
