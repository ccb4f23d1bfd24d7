//! Entities, groups and aliases.

use conclave_kernel::identity::membership::{self, Member};
use conclave_kernel::identity::{
    AliasRecord, ENTITIES, ENTITY_ALIASES, EntityRecord, GROUP_ALIASES, GROUPS, GroupRecord,
};
use conclave_kernel::{Error, Operation};
use conclave_lost_writes::AreaContext;
use conclave_mount::repair::{Fate, LostRow, Remedy};
use serde_json::{Value, json};

use crate::holders::{self, Holder, Loss};
use crate::memberships::{self, object};
use crate::requests::{self, scratch};
use crate::settings::{Merge, Versions};
use crate::tables::Mounts;
use crate::{disabled_logins, findings};

pub(crate) async fn repair(cx: &mut AreaContext<'_>, lost: &mut LostRow<'_>) -> Result<(), Error> {
    let row = lost.path.strip_prefix("identity/").unwrap_or_default();
    match row.split_once('/').unwrap_or((row, "")) {
        ("entities", id) => entity(cx, lost, id).await,
        ("groups", id) => group(cx, lost, id).await,
        ("entity-aliases", id) => alias(cx, lost, Member::Entity, id).await,
        ("group-aliases", id) => alias(cx, lost, Member::Group, id).await,
        ("memberships", id) => memberships::of_member(cx, lost, id).await,
        ("mfa", _) => conclave_mfa::repair::settings(cx.tx, lost),
        ("mfa-keys", id) => conclave_mfa::repair::keys(cx.tx, lost, id),
        // Indexes, and the bookkeeping of logins and sweeps.
        _ => {
            lost.ignore();
            Ok(())
        }
    }
}

async fn entity(cx: &mut AreaContext<'_>, lost: &mut LostRow<'_>, id: &str) -> Result<(), Error> {
    let current = ENTITIES.load(cx.tx, id)?.filter(|_| is_shared(lost));
    match (lost.decode::<EntityRecord>()?, current) {
        (None, Some(current)) => return delete_entity(cx, lost, &current).await,
        (Some(old), Some(current)) => {
            disabled_logins::block(cx, lost, &old).await?;
            return edit_entity(cx, lost, &old, &current).await;
        }
        (Some(old), None) if old.disabled && lost.fate == Fate::Absent => {
            disabled_logins::block(cx, lost, &old).await?;
            lost.decline();
        }
        (Some(old), None) if !is_from_login(&old) => {}
        (_, None) => lost.ignore(),
    }
    Ok(())
}

async fn edit_entity(
    cx: &mut AreaContext<'_>,
    lost: &mut LostRow<'_>,
    old: &EntityRecord,
    own: &EntityRecord,
) -> Result<(), Error> {
    let view = |it: &EntityRecord| json!({"name": it.name, "metadata": it.metadata, "policies": it.policies, "disabled": it.disabled});
    let base = &lost.decode_base()?.as_ref().map_or(Value::Null, view);
    let is_disabling = old.disabled && base["disabled"] == false;
    let (old, current) = (&view(old), &view(own));
    let holder = EntityRecord { disabled: own.disabled || is_disabling, ..own.clone() };
    let mut merge = Merge::of(
        cx,
        (Holder::Entity(&holder), requests::write_route(cx, "identity/entity/id/ID")),
        Versions { base, old, current },
    )
    .await?;
    // A removed person is a disabled entity, with a mark in its metadata and a new name.
    for field in ["metadata", "name"] {
        let is_taken = field == "name"
            && ENTITIES.by_name(cx.tx, old[field].as_str().unwrap_or_default())?.is_some();
        if is_disabling && base[field] == current[field] && old[field] != base[field] && !is_taken {
            merge.changes.insert(field.into(), old[field].clone());
            merge.unproven.retain(|it| it != field);
        }
    }
    merge.has_rest &= ["name", "policies", "disabled"]
        .iter()
        .any(|it| *merge.changes.get(*it).unwrap_or(&current[it]) != old[it]);
    write(cx, lost, merge, ("entity", &own.id, &own.name)).await
}

async fn write(
    cx: &mut AreaContext<'_>,
    lost: &mut LostRow<'_>,
    mut merge: Merge,
    (kind, id, name): (&str, &str, &str),
) -> Result<(), Error> {
    let (path, body) = (format!("identity/{kind}/id/{id}"), Value::Object(merge.changes.clone()));
    if !merge.changes.is_empty() && !requests::send(cx, Operation::Write, &path, &body).await? {
        merge.refuse();
    }
    lost.ignore();
    merge.report(lost, &object(kind, id, name));
    Ok(())
}

async fn delete_entity(
    cx: &mut AreaContext<'_>,
    lost: &mut LostRow<'_>,
    entity: &EntityRecord,
) -> Result<(), Error> {
    let id = &entity.id;
    let (path, object) = (&format!("identity/entity/id/{id}"), &object("entity", id, &entity.name));
    let finding = if let Some(row) = lost.old.get(&format!("identity/merged/{id}"))? {
        let into = String::from_utf8_lossy(&row.value);
        findings::unapplied(
            object,
            "The old cluster merged it into an entity whose restrictions it lacks here.",
        )
        .remedy(Remedy::write(
            "identity/entity/merge",
            [("from_entity_ids", id.to_string()), ("to_entity_id", into.to_string())],
        ))
    } else if may_detach(cx, entity).await? && requests::delete(cx, path).await? {
        findings::deleted(object)
    } else if requests::send(cx, Operation::Write, path, &json!({"disabled": true})).await? {
        lost.report(findings::restricted(object, "The deleted entity is disabled here."));
        findings::not_deleted(
            object,
            "it is only disabled here, because a new login would escape its restrictions",
        )
    } else {
        findings::not_deleted(object, findings::MAY_GRANT)
    };
    lost.report(finding);
    Ok(())
}

/// Whether an entity's aliases can be removed without granting access. Their next login gets a new
/// entity, which keeps only the external groups, so the other policies and groups must not restrict
/// anything.
async fn may_detach(cx: &mut AreaContext<'_>, entity: &EntityRecord) -> Result<bool, Error> {
    if entity.alias_ids.is_empty() || entity.disabled {
        return Ok(entity.alias_ids.is_empty());
    }
    let after = &mut scratch(cx);
    let mut loss = Loss::of(after, &entity.id, &entity.policies)?;
    loss.ids.extend(entity.merged_ids.clone());
    ENTITIES.replace(after, entity, &EntityRecord { policies: Vec::new(), ..entity.clone() })?;
    for group in membership::direct(after, &entity.id)?.iter().filter(|it| !it.external) {
        membership::leave(after, group, Member::Entity, &entity.id)?;
    }
    loss.is_safe(cx, &entity.id, after).await
}

async fn group(cx: &mut AreaContext<'_>, lost: &mut LostRow<'_>, id: &str) -> Result<(), Error> {
    let view = |it: &GroupRecord| json!({"name": it.name, "metadata": it.metadata, "policies": it.policies});
    match (lost.decode::<GroupRecord>()?, GROUPS.load(cx.tx, id)?.filter(|_| is_shared(lost))) {
        (Some(old), Some(own)) => {
            let base = lost.decode_base::<GroupRecord>()?;
            let is_replaced = base.as_ref().is_some_and(|base| base.roster != old.roster);
            if is_replaced && memberships::of_replaced_list(cx, lost, &own).await? {
                return Ok(());
            }
            let (base, old, current) =
                (&base.as_ref().map_or(Value::Null, view), &view(&old), &view(&own));
            let merge = Merge::of(
                cx,
                (Holder::Group(&own), requests::write_route(cx, "identity/group/id/ID")),
                Versions { base, old, current },
            )
            .await?;
            write(cx, lost, merge, ("group", id, &own.name)).await?;
        }
        (None, Some(own)) => {
            let (path, object) =
                (format!("identity/group/id/{id}"), object("group", id, &own.name));
            if holders::may_empty(cx, &own).await? && requests::delete(cx, &path).await? {
                lost.report(findings::deleted(&object));
                return Ok(());
            }
            let (current, old) = (&view(&own), &json!({"policies": []}));
            let merge = Merge::of(
                cx,
                (Holder::Group(&own), requests::write_route(cx, "identity/group/id/ID")),
                Versions { base: current, old, current },
            )
            .await?;
            if !merge.changes.is_empty()
                && requests::send(cx, Operation::Write, &path, &merge.changes.into()).await?
            {
                lost.report(findings::restricted(
                    &object,
                    "The deleted group has lost the policies that only grant.",
                ));
            }
            lost.report(findings::not_deleted(&object, findings::MAY_GRANT));
        }
        (Some(_), None) => {}
        (None, None) => lost.ignore(),
    }
    Ok(())
}

/// Deletes an alias that the old cluster took from its entity or group, unless that could grant
/// access. Renaming or moving an alias counts too, because its login then no longer leads to that
/// owner.
async fn alias(
    cx: &mut AreaContext<'_>,
    lost: &mut LostRow<'_>,
    owner: Member,
    id: &str,
) -> Result<(), Error> {
    let (table, kind, owners) = match owner {
        Member::Entity => (ENTITY_ALIASES, "entity-alias", "identity/entities"),
        Member::Group => (GROUP_ALIASES, "group-alias", "identity/groups"),
    };
    let old = lost.decode::<AliasRecord>()?;
    let Some(own) = table.load(cx.tx, id)?.filter(|_| is_shared(lost)) else {
        let row = old.as_ref().map(|old| format!("identity/entities/{}", old.owner_id));
        let entity = row.map(|row| lost.old.rows().load(&row)).transpose()?;
        if entity.is_none_or(|entity| entity.as_ref().is_some_and(is_from_login)) {
            lost.ignore();
        }
        return Ok(());
    };
    let base = lost.decode_base::<AliasRecord>()?.unwrap_or_else(|| own.clone());
    let link =
        |it: &AliasRecord| (it.name.to_lowercase(), it.accessor.clone(), it.owner_id.clone());
    if old.as_ref().is_some_and(|old| link(old) == link(&base) || link(&own) != link(&base)) {
        return Ok(());
    }
    let has_mount = |it: Mounts| it.all.iter().any(|it| it.accessor == own.accessor);
    let had_mount = lost
        .old
        .base("mounts")?
        .and_then(|it| prost::Message::decode(it).ok())
        .is_some_and(has_mount);
    let is_unmounted = had_mount && !lost.old.rows().load("mounts")?.is_some_and(has_mount);
    if is_unmounted || !lost.old.contains(&format!("{owners}/{}", base.owner_id))? {
        // It goes to the trash with its mount or owner.
        lost.ignore();
        return Ok(());
    }
    let is_safe = match (ENTITIES.load(cx.tx, &own.owner_id)?, GROUPS.load(cx.tx, &own.owner_id)?) {
        (Some(entity), _) => may_detach(cx, &entity).await?,
        (_, Some(group)) => holders::may_empty(cx, &group).await?,
        _ => true,
    };
    let path = &format!("identity/{kind}/id/{id}");
    let finding = match is_safe && requests::delete(cx, path).await? {
        true => findings::repaired(
            path,
            format!(
                "The old cluster took the alias {:?} from its owner, so it is deleted here.",
                own.name
            ),
        ),
        false => findings::not_deleted(path, findings::MAY_GRANT),
    };
    lost.report(finding);
    if old.is_some() {
        lost.decline();
    }
    Ok(())
}

/// Whether both clusters have had the object since the fork.
fn is_shared(lost: &LostRow<'_>) -> bool {
    matches!(lost.fate, Fate::Unchanged | Fate::Rewritten)
}

/// Whether an entity has a generated name and no settings, so that the next login would create an
/// equivalent one.
fn is_from_login(entity: &EntityRecord) -> bool {
    entity.name.starts_with("entity_")
        && entity.policies.is_empty()
        && entity.metadata.is_empty()
        && !entity.disabled
}
