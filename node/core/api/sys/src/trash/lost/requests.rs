//! The requests that show, restore and purge the lost values at a path.

use conclave_kernel::endpoint::Context;
use conclave_kernel::internal::Data;
use conclave_kernel::transaction::aside;
use conclave_kernel::{Error, Operation, Request, Response, errors};
use conclave_mount::effects::Detail;
use conclave_mount::fields::{Boolean, Integer};
use conclave_mount::repair::ACCESS;
use conclave_mount::trash::{Action, Item};
use conclave_mount::{Transactional, lost_value};
use conclave_policy::Capability;
use conclave_routes::lost_writes::{RestoreRequest, Restored, Selection};
use conclave_routes::trash::{Kind, Purged};
use serde_json::value::RawValue;
use serde_json::{Value, json};

use super::stored::{Stored, ValueKey, is_hidden, mount_path, not_found, storage};
use super::{containers, objects, restrictions, system};
use crate::trash::scope::{Owner, Scope, item_of};
use crate::trash::{item, kinds};

/// The kinds of findings that restoring an object's newest value resolves.
const RESOLVED: [&str; 4] = [lost_value::FINDING_KIND, ACCESS, "password", "settings"];

/// The most values that one log entry erases.
const PURGED_MAX: usize = 64;

pub(super) async fn show(cx: &mut Context<'_>, selection: Selection) -> Result<Response, Error> {
    let scope = Scope::of(cx)?;
    let stored = open(&selection, cx, &scope)?;
    let (path, data) = match Secret::of(cx, &stored)? {
        Some(secret) => {
            (secret.path(&stored.found.entry.name), secret.engine.body(secret.data, None))
        }
        None => (settings_path(&stored), stored.value.data.clone()),
    };
    // A rule may allow reading only the current version.
    let query = (stored.value.version > 0).then(|| json!({"version": stored.value.version}));
    let read = cx.step(Operation::Read, &path, query.unwrap_or_default());
    let read = Request { wrap: cx.call.request.wrap, ..read };
    cx.run_nested(read, Some(Response { data: Some(data), ..Response::empty() })).await
}

pub(super) async fn restore(
    cx: &mut Context<'_>,
    body: RestoreRequest,
) -> Result<Data<Restored>, Error> {
    let RestoreRequest { id, version, to, overwrite, allow_wider_access, dry_run } = body;
    let scope = Scope::of(cx)?;
    if dry_run == Some(Boolean(true)) {
        return Err(Error::invalid("'dry_run' is not supported; read 'sys/lost-writes/show/PATH'"));
    }
    let stored = open(&Selection { id, version }, cx, &scope)?;
    let Stored { found, value } = &stored;
    let to = &crate::trash::restore::target(&scope, found, to.as_deref())?;
    let may_overwrite = matches!(overwrite, Some(Boolean(true)));
    let (exists, mut warnings) = if Kind::of(&value.kind).is_container() {
        (false, containers::restore(&scope, cx.tx, &stored, to)?)
    } else if let Some(secret) = Secret::of(cx, &stored)? {
        secret.restore(cx, &scope, &stored, to).await?
    } else if *to != found.path {
        return Err(Error::invalid("only a secret or mount can be renamed; omit 'to'"));
    } else if let Some(owner) = &found.owner {
        Box::pin(objects::restore(cx, &scope, owner, &stored, &settings_path(&stored))).await?
    } else {
        Box::pin(system::restore(cx, &scope, &stored)).await?
    };
    // This follows the authorization, so that it reveals nothing. The error discards the writes.
    if exists && !may_overwrite {
        return Err(Error::invalid(
            "the object exists; compare it with the lost value, and replace it with 'overwrite' \
             (CLI: -overwrite)",
        ));
    }
    let is_agreed = allow_wider_access == Some(Boolean(true));
    warnings.extend(Box::pin(restrictions::check(cx, &scope, &stored, to, is_agreed)).await?);
    let others = ValueKey::all(cx.kernel, cx.tx, &found.path)?;
    if others.first().is_some_and(|newest| newest.id == found.entry.id) {
        for kind in RESOLVED {
            conclave_lost_writes::mark_restored(cx.tx, kind, &found.path)?;
        }
    }
    if let Some(kind) = stored.own_finding() {
        conclave_lost_writes::mark_restored(cx.tx, kind, &found.path)?;
    }
    warnings.extend((others.len() > 1).then(|| "this path has further lost values".to_owned()));
    stored.remove(cx.tx)?;
    let restored =
        Restored { id: found.entry.id.clone(), path: to.clone(), kind: value.kind.clone() };
    Ok(Data::new(&restored)?.with_warnings(warnings))
}

pub(super) async fn purge(
    cx: &mut Context<'_>,
    selection: Selection,
) -> Result<Data<Purged>, Error> {
    let scope = Scope::of(cx)?;
    let all = find(&selection, cx, &scope, PURGED_MAX + 1)?;
    for stored in all.iter().take(PURGED_MAX) {
        let (entry, kind) = (&stored.found.entry, Kind::of(&stored.value.kind));
        match &stored.found.owner {
            Some(owner) => authorize(&scope, owner, &item_of(entry), Action::Purge)?,
            None => scope.require(Capability::Delete, &kinds::api_path(kind, &entry.name))?,
        }
        if kind.is_container() {
            containers::erase(cx.tx, stored)?;
        }
        if let Some(kind) = stored.own_finding() {
            conclave_lost_writes::withdraw(cx.tx, kind, &stored.found.path)?;
        }
        stored.remove(cx.tx)?;
    }
    let path = cx.name();
    if ValueKey::all(cx.kernel, cx.tx, path)?.is_empty() {
        Box::pin(restrictions::note_purge(&scope, cx.tx, &all[0])).await?;
        for kind in [lost_value::FINDING_KIND, "settings"] {
            conclave_lost_writes::withdraw(cx.tx, kind, path)?;
        }
    }
    Data::new(&Purged { purged: all.len().min(PURGED_MAX) as u64, more: all.len() > PURGED_MAX })
}

/// Loads up to `limit` of the selected values at the request's path, newest first. Fails if the
/// caller can see none.
fn find(
    selection: &Selection,
    cx: &mut Context<'_>,
    scope: &Scope<'_>,
    limit: usize,
) -> Result<Vec<Stored>, Error> {
    let (path, mut found) = (cx.name(), Vec::new());
    for key in ValueKey::all(cx.kernel, cx.tx, path)? {
        if found.len() < limit && selection.id.as_ref().is_none_or(|id| *id == key.id) {
            // The listing is a condition of the commit already.
            let stored = key.load(&mut aside(&cx.kernel.barrier, cx.tx))?;
            if selection.version.is_none_or(|Integer(it)| it == stored.value.version)
                && !scope.hides(&stored.found)
            {
                found.push(stored);
            }
        }
    }
    if found.is_empty() && is_hidden(scope, cx.tx, path)? {
        return Err(errors::permission_denied());
    }
    if found.is_empty() { Err(not_found()) } else { Ok(found) }
}

/// Loads the newest selected value, to show or restore it. If it is a deleted version of a secret,
/// the caller also needs the permission to undelete it.
fn open(selection: &Selection, cx: &mut Context<'_>, scope: &Scope<'_>) -> Result<Stored, Error> {
    let stored = find(selection, cx, scope, 1)?.pop().ok_or_else(not_found)?;
    if let Some(owner) = &stored.found.owner
        && (1..=cx.call.now_ms).contains(&stored.value.deletion_ms)
    {
        authorize(scope, owner, &item_of(&stored.found.entry), Action::Restore)?;
    }
    Ok(stored)
}

/// Checks the permissions that the engine requires for an action, and lists them in the error. That
/// reveals no name, because the item is in the request's path.
fn authorize(
    scope: &Scope<'_>,
    owner: &Owner,
    item: &Item<'_>,
    action: Action,
) -> Result<(), Error> {
    item::authorize(scope, owner, item, action).map_err(|error| {
        let needed = owner.hooks.permissions(&owner.mount.options, item, action).into_iter();
        let needed =
            needed.map(|it| format!("{} on {}{}", it.capability, owner.mount.path, it.path));
        Error::new(error.code, format!("{} ({})", error.message, Vec::from_iter(needed).join(", ")))
    })
}

fn settings_path(Stored { found, value }: &Stored) -> String {
    let route = value.route.as_deref().unwrap_or_default();
    [mount_path(found.owner.as_ref()), route, &found.entry.name].concat()
}

/// A lost secret, and the API that its mount has now.
struct Secret<'a> {
    owner: &'a Owner,
    engine: &'static dyn Transactional,
    data: &'a RawValue,
}

impl<'a> Secret<'a> {
    fn of(cx: &Context<'_>, Stored { found, value }: &'a Stored) -> Result<Option<Self>, Error> {
        let (Some(owner), None) = (&found.owner, &value.route) else { return Ok(None) };
        let engine = cx.kernel.engines.of(&owner.mount)?.transactional(&owner.mount.options);
        let parts = engine.zip(serde_json::from_slice(&value.data).ok());
        let (engine, data) = parts.ok_or_else(|| Error::internal("a lost secret is unreadable"))?;
        Ok(Some(Self { owner, engine, data }))
    }

    fn path(&self, name: &str) -> String {
        format!("{}{}", self.owner.mount.path, self.engine.path(name))
    }

    /// Writes the lost secret to the path `to` through its ordinary route. Returns whether that
    /// replaces a value which no version keeps, and warnings.
    async fn restore(
        &self,
        cx: &mut Context<'_>,
        scope: &Scope<'_>,
        Stored { found, .. }: &Stored,
        to: &str,
    ) -> Result<(bool, Vec<String>), Error> {
        let name = to.strip_prefix(&self.owner.mount.path);
        let name = name.ok_or_else(|| Error::invalid("'to' must be a path in the same mount"))?;
        if to != found.path {
            authorize(scope, self.owner, &item_of(&found.entry), Action::Rename)?;
            cx.call.note(Detail::Copy { from: found.entry.name.clone(), to: name.into() });
        }
        let version = self.engine.version(name, &mut storage(cx.tx, Some(self.owner)))?;
        let (mount, path) = (&self.owner.mount, self.engine.path(name));
        let exists =
            version.is_none() && objects::read(cx.kernel, cx.tx, mount, &path).await?.is_some();
        let write = cx.step(Operation::Write, &self.path(name), Value::Null);
        let write = Request { body: self.engine.body(self.data, version), ..write };
        Ok((exists, cx.run_nested(write, None).await?.warnings))
    }
}
