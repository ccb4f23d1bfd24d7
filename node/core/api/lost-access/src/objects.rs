//! Objects that one row stores and one path manages: the users, roles and settings of auth methods,
//! token roles, the roles of secrets engines, and the objects of the OIDC provider.

use std::collections::BTreeSet;

use conclave_kernel::{Error, Operation, errors};
use conclave_lost_writes::AreaContext;
use conclave_mount::RouteTable;
use conclave_mount::effects::Action;
use conclave_mount::internal::Facts;
use conclave_mount::repair::{Fate, LostRow, Remedy};
use serde_json::{Map, Value, json};

use crate::holders::Holder;
use crate::requests::{self, read_as, scratch};
use crate::settings::{Merge, Versions, entries};
use crate::trashed::Trashed;
use crate::{findings, obtained, tables};

/// Storage directories, and the API paths of their objects.
const SYSTEM: [(&str, &str); 6] = [
    ("token-roles/", "auth/token/roles/"),
    ("oidc/assignments/", ASSIGNMENTS),
    ("oidc/clients/", "identity/oidc/client/"),
    ("oidc/providers/", "identity/oidc/provider/"),
    ("oidc/roles/", "identity/oidc/role/"),
    ("oidc/scopes/", "identity/oidc/scope/"),
];
const ASSIGNMENTS: &str = "identity/oidc/assignment/";
const DELETED_BY_BOTH: &str = "The old cluster deleted it too, so it stays in the trash if its mount or namespace is restored.";

/// Repairs a lost row that stores a token role or an object of the OIDC provider.
pub(crate) async fn of_system(
    cx: &mut AreaContext<'_>,
    lost: &mut LostRow<'_>,
) -> Result<(), Error> {
    let row = lost.path;
    if ["oidc/client-ids/", "oidc/key-users/"].iter().any(|index| row.starts_with(index)) {
        lost.ignore();
    }
    let path = SYSTEM.iter().find_map(|(rows, api)| Some([api, row.strip_prefix(rows)?].concat()));
    let Some(path) = path else { return Ok(()) };
    repair(cx, lost, &path, &path).await
}

/// Repairs a mount's lost row if it stores an object that gives access, such as a user or role.
pub(crate) async fn of_mount(
    cx: &mut AreaContext<'_>,
    lost: &mut LostRow<'_>,
) -> Result<(), Error> {
    let Some(mount) = cx.mount.filter(|it| it.plugin().is_none()) else {
        return Ok(());
    };
    let engine = cx.kernel.engines.of(mount)?;
    let routes = engine.routes(&mount.options);
    // A key that generates codes is a credential. Other keys protect data, so their engines decide.
    let gives_access = mount.is_auth()
        || match lost.path.split_once('/') {
            Some(("role" | "roles", _)) => true,
            Some(("keys", _)) => lost.value.is_none() && facts(cx).keys_are_credentials,
            _ => false,
        };
    if !gives_access {
        return Ok(());
    }
    let is_object = |name: &String| {
        let read = routes.find_route(Operation::Read, name);
        let effects =
            read.and_then(|it| engine.effects(&mount.options, Operation::Read, it.pattern));
        effects.is_some_and(|it| it.action == Action::Show)
            && routes.find_route(Operation::Write, name).is_some()
    };
    let names = [lost.path.to_owned(), lost.path.replacen("roles/", "role/", 1)];
    let Some(name) = names.into_iter().find(is_object) else {
        return obtained::with_secret_id(cx, lost).await;
    };
    repair(cx, lost, &format!("{}{name}", mount.path), &name).await
}

/// Handles a user or role that both clusters deleted: marks its entry in this cluster's trash, so
/// that it does not return with its mount or namespace. A row that both clusters lack is not
/// uploaded, so this hook runs on the old cluster's trash record instead.
pub(crate) async fn deleted_by_both(
    cx: &mut AreaContext<'_>,
    lost: &mut LostRow<'_>,
) -> Result<(), Error> {
    let directory = if cx.mount.is_some() { "trash/" } else { "trash/objects/" };
    let deletion = lost.path.strip_prefix(directory).and_then(|it| it.rsplit_once('/'));
    let is_new = lost.value.is_some() && lost.fate == Fate::Absent;
    let Some((name, _)) = deletion.filter(|_| is_new) else { return Ok(()) };
    let rows = match cx.mount {
        None => Vec::from_iter(
            SYSTEM.iter().filter_map(|(rows, api)| Some([rows, name.strip_prefix(api)?].concat())),
        ),
        Some(mount) if mount.is_auth() || name.starts_with("role") => {
            vec![name.to_owned(), name.replacen("role/", "roles/", 1)]
        }
        Some(_) => return Ok(()),
    };
    for row in rows {
        if lost.old.fate(&row)? == Fate::Deleted
            && !lost.old.rows().contains(&row)?
            && let Some(trashed) = Trashed::find(cx, lost, name, &row)?
            && trashed.end_access(cx.tx)?
        {
            lost.report(findings::repaired(name, DELETED_BY_BOTH));
            return obtained::by_logins_of(cx, lost, name).await;
        }
    }
    Ok(())
}

/// Applies the old cluster's deletion of one object, or those of its edits that remove access.
/// `path` is the object's API path, and `name` is that path without its mount.
async fn repair(
    cx: &mut AreaContext<'_>,
    lost: &mut LostRow<'_>,
    path: &str,
    name: &str,
) -> Result<(), Error> {
    if lost.fate == Fate::Deleted
        && lost.value.is_some()
        && let Some(trashed) = Trashed::find(cx, lost, name, lost.path)?
    {
        // A deletion erases the value of the fork, so it keeps only what both clusters allowed.
        let current = &read_as(cx, path, Some(trashed.value.clone())).await?;
        let old = &read_as(cx, path, lost.value.clone()).await?;
        let versions = Versions { base: current, old, current };
        return narrow(cx, lost, (path, name), versions, Some(&trashed)).await;
    }
    if matches!(lost.fate, Fate::Absent | Fate::Deleted) {
        if lost.value.is_none() {
            lost.ignore();
            if lost.fate == Fate::Absent
                && cx.tx.get(cx.row).map_err(errors::from_barrier)?.is_some()
            {
                lost.report(findings::newer(name));
            }
        }
        return Ok(());
    }
    let stored = cx.tx.get(cx.row).map_err(errors::from_barrier)?.map(|row| row.value);
    let current = &read_as(cx, path, stored).await?;
    let old = &read_as(cx, path, lost.value.clone()).await?;
    // An OIDC client's secret is revoked by deleting the client and creating it again.
    let is_replaced = cx.mount.is_none() && old["client_secret"] != current["client_secret"];
    if lost.value.is_none() || is_replaced {
        return delete(cx, lost, path, name, current).await;
    }
    let base = &read_as(cx, path, lost.base.clone()).await?;
    narrow(cx, lost, (path, name), Versions { base, old, current }, None).await
}

/// Applies the changes that remove access, to the object or to its record in the trash.
async fn narrow(
    cx: &mut AreaContext<'_>,
    lost: &mut LostRow<'_>,
    (path, name): (&str, &str),
    versions: Versions<'_>,
    trashed: Option<&Trashed>,
) -> Result<(), Error> {
    let Versions { old, current, .. } = versions;
    let mut merge =
        Merge::of(cx, (Holder::Role(path), requests::write_route(cx, name)), versions).await?;
    // Writing a configuration can call an external system, or reset a credential that is not shown.
    if !merge.changes.is_empty()
        && (name.starts_with("config")
            || is_external(cx)?
            || !write(cx, path, current, &merge.changes, trashed).await?)
    {
        merge.refuse();
    }
    let facts = facts(cx);
    if name.starts_with("config") && facts.rotates_root {
        merge.unproven.retain(|field| !facts.is_rotation_field(field));
        // Without the fork's values, the fields may be those that this cluster changed.
        merge.remedy = Some(match lost.fate {
            Fate::Unchanged => write_remedy(name, &merge.unproven, old),
            _ => Remedy::Read(name.into()),
        });
    }
    merge.report(lost, name);
    Ok(())
}

/// Whether changing the mount's roles may call an external system.
fn is_external(cx: &AreaContext<'_>) -> Result<bool, Error> {
    let Some(mount) = cx.mount.filter(|it| !it.is_auth()) else { return Ok(false) };
    Ok(cx.kernel.engines.of(mount)?.trash().is_none() || facts(cx).rotates_root)
}

/// Returns the facts of the mount's engine. A system object has none.
fn facts(cx: &AreaContext<'_>) -> Facts {
    cx.mount.map(|mount| cx.kernel.engines.facts(mount)).unwrap_or_default()
}

/// Builds the remedy that writes these fields. Only `token_` fields get the old cluster's values.
/// The others get a placeholder, because they may contain a password.
fn write_remedy(name: &str, fields: &[String], old: &Value) -> Remedy {
    let value = |field: &String| match &old[field] {
        _ if !field.starts_with("token_") => "VALUE".to_owned(),
        list @ Value::Array(_) => entries(list).join(","),
        Value::String(text) => text.clone(),
        value => value.to_string(),
    };
    Remedy::write(name, BTreeSet::from_iter(fields).into_iter().map(|it| (it, value(it))))
}

/// Deletes an object that the old cluster deleted, unless that could grant access or not be
/// reversible, and reports the outcome.
async fn delete(
    cx: &mut AreaContext<'_>,
    lost: &mut LostRow<'_>,
    path: &str,
    name: &str,
    current: &Value,
) -> Result<(), Error> {
    if cx.mount.is_some_and(|it| !it.is_auth()) {
        // No trash keeps a key, so it must be the one that the old cluster destroyed.
        let is_deleted = match name.starts_with("keys/") {
            true => lost.fate == Fate::Unchanged && requests::delete(cx, path).await?,
            false => !is_external(cx)? && tables::discard(cx, path).await?,
        };
        lost.report(match is_deleted {
            true => findings::deleted(name),
            false => findings::not_deleted(
                name,
                "it still works here, because a deletion may not be reversible",
            ),
        });
        return Ok(());
    }
    obtained::by_logins(cx, lost).await?;
    let only_grants = cx.mount.is_none() || current.get("token_policies").is_some();
    // The user of a mapping can still log in without it.
    let mapped = current.get("policies").or(current.get("value")).map(entries);
    let is_safe = match mapped.filter(|_| !only_grants && entries(&current["groups"]).is_empty()) {
        Some(policies) => Holder::Role(path).may_lose(cx, &policies, &[]).await?,
        None => only_grants,
    };
    let nobody = json!({"entity_ids": [], "group_ids": []});
    let finding = if !is_safe {
        findings::not_deleted(name, findings::MAY_GRANT)
    } else if requests::delete(cx, path).await? {
        findings::deleted(name)
    } else if path.starts_with(ASSIGNMENTS)
        && requests::send(cx, Operation::Write, path, &nobody).await?
    {
        findings::repaired(
            name,
            "The old cluster deleted it; it was in use here, and is now empty.",
        )
    } else {
        findings::not_deleted(name, "it was still in use here")
    };
    lost.report(finding);
    if lost.value.is_some() {
        lost.decline();
    }
    Ok(())
}

/// Writes the changed fields if a trial shows that no other field changes with them, and returns
/// whether it did. Some routes keep omitted fields and others reset them, so it tries the changes
/// alone, and then with all current settings.
async fn write(
    cx: &mut AreaContext<'_>,
    path: &str,
    current: &Value,
    changes: &Map<String, Value>,
    trashed: Option<&Trashed>,
) -> Result<bool, Error> {
    let mut wanted = current.as_object().cloned().unwrap_or_default();
    wanted.retain(|field, _| current.get(format!("token_{field}")).is_none());
    wanted.extend(changes.clone());
    let mut all = wanted.clone();
    all.retain(|_, value| !value.is_null());
    for body in [changes.clone(), all].map(Value::Object) {
        let trial = &mut scratch(cx);
        if let Some(trashed) = trashed {
            trial.put(cx.row, trashed.value.clone()).map_err(errors::from_barrier)?;
        }
        if requests::try_in(cx, trial, Operation::Write, path, &body).await?.is_none() {
            continue;
        }
        let shown = requests::read(cx, trial, path).await?;
        let set = |value: &Value| BTreeSet::from_iter(entries(value));
        let is_as_wanted = |(field, value): (&String, &Value)| {
            let is_list = value.is_array() || (value.is_string() && changes.contains_key(field));
            shown[field] == *value || (is_list && set(&shown[field]) == set(value))
        };
        if wanted.iter().all(is_as_wanted) {
            let Some(trashed) = trashed else {
                return requests::send(cx, Operation::Write, path, &body).await;
            };
            let written = trial.get(cx.row).map_err(errors::from_barrier)?;
            return written.map_or(Ok(false), |it| trashed.replace(cx.tx, it.value).map(|()| true));
        }
    }
    Ok(false)
}
