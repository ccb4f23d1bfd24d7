//! `sys/trash/restore`: brings an entry back.

use std::sync::Arc;

use conclave_barrier::{Path, Transaction};
use conclave_kernel::endpoint::Context;
use conclave_kernel::leases::{self, BulkRevocation};
use conclave_kernel::mounts::{BuiltIn, MountRecord};
use conclave_kernel::restorable::Guard;
use conclave_kernel::transaction::{aside, update};
use conclave_kernel::trash::{Content, Entry, GUARDS_LEVEL};
use conclave_kernel::{Error, Response, errors, rows};
use conclave_mount::effects::Detail;
use conclave_mount::fields::Boolean;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;

use super::apply::apply;
use super::contents::Contents;
use super::guards::{self, Opens, Subject};
use super::report::{HIDDEN, Omitted, summary};
use super::scope::{Found, Scope, not_in_trash};
use super::{index, kinds, mount, namespace};

#[derive(Deserialize, JsonSchema)]
pub(super) struct Body {
    /// The entry to restore. The default is the latest deletion at the path.
    id: Option<String>,
    /// Another path for a mount, or for a secret or key within its mount.
    to: Option<String>,
    /// Also restore what the same token deleted in the mount or namespace during the hour before.
    /// The default is true.
    contents: Option<Boolean>,
    /// Report what the restore would do, and change nothing. A GET is always a dry run.
    dry_run: Option<Boolean>,
    /// Allow logins even if policies, groups, MFA or other restrictions do not return.
    allow_logins: Option<Boolean>,
}

pub(super) async fn restore(cx: &mut Context<'_>, body: Body) -> Result<Response, Error> {
    let is_set = |flag: &Option<Boolean>| matches!(flag, Some(Boolean(true)));
    let is_dry = is_set(&body.dry_run) || cx.call.request.operation.reads();
    let (scope, is_allowed) = (Scope::of(cx)?, is_set(&body.allow_logins));
    let ids = scope.find(cx.tx, cx.name(), body.id.as_deref(), 2)?;
    let mut found = scope.load(cx.tx, &ids[0])?.ok_or_else(not_in_trash)?;
    let to = &target(&scope, &found, body.to.as_deref())?;
    let inside = inside(cx, &scope, &found, to)?;
    let scratch = &mut aside(&cx.kernel.barrier, cx.tx);
    let tx = if is_dry { scratch } else { &mut *cx.tx };
    // The pipeline commits this last, so a mount or namespace appears with all its contents.
    let outcome = apply(&scope, tx, &found, to)?;
    let mut contents = Contents::default();
    if let Some(inside) = &inside {
        let has_contents = !matches!(body.contents, Some(Boolean(false)));
        if !is_dry {
            cx.progress.begin();
            Box::pin(end_leases(inside)).await?;
        }
        match (has_contents, is_dry) {
            (true, true) => Box::pin(contents.simulate(inside, &mut found.entry)).await?,
            (true, false) => Box::pin(contents.restore(inside, &found.entry)).await?,
            (false, _) => {}
        }
        if contents.has_restored {
            return cx.restart();
        }
    }
    let subject = Subject {
        entry: &found.entry,
        full_path: scope.call.location.full_path(&found.path),
        opens: opens(inside.as_ref(), &found),
        lost_groups: &outcome.lost_groups,
    };
    let missing =
        Box::pin(guards::missing(inside.as_ref().unwrap_or(&scope), &subject, &contents)).await?;
    let mut report =
        Report { is_dry, contents, missing, logins_closed: false, warnings: outcome.warnings };
    if subject.opens != Opens::Data {
        let row = inside.as_ref().and_then(closed_row);
        report.settle_logins(tx, &found.entry, row, is_allowed, to)?;
    }
    if ids.len() > 1 {
        report.warnings.push("the trash also has an earlier deletion at this path".into());
    }
    if !is_dry {
        note(&scope, &found, to, outcome.objects);
    }
    report.into_response(&found, to)
}

struct Report {
    is_dry: bool,
    contents: Contents,
    /// The guards that do not return.
    missing: Vec<Omitted>,
    logins_closed: bool,
    warnings: Vec<String>,
}

impl Report {
    /// Closes the logins if guards are missing. Without a row that does so, refuses the restore.
    fn settle_logins(
        &mut self,
        tx: &mut Transaction,
        entry: &Entry,
        row: Option<Path>,
        is_allowed: bool,
        to: &str,
    ) -> Result<(), Error> {
        let is_blocked = self.missing.iter().any(|one| one.blocks);
        match row {
            Some(row) if is_allowed => tx.delete(&row).map_err(errors::from_barrier)?,
            // Deleting and restoring again must not open them.
            Some(row) if is_blocked || rows::read::<()>(tx, &row)?.is_some() => {
                let first = rows::read(tx, &row)?.unwrap_or_else(|| index::dating(entry));
                rows::write(tx, &row, &first)?;
                self.logins_closed = true;
                self.warnings.push(format!(
                    "logins stay closed until you run `conclave trash allow-logins {to}`"
                ));
            }
            None if !is_allowed && is_blocked => {
                let refusal = format!(
                    "this restore could widen access, because restrictions are missing: {}; \
                     restore them first, or set 'allow_logins' (CLI: -allow-logins)",
                    summary(&self.missing)
                );
                if !self.is_dry {
                    return Err(Error::invalid(refusal));
                }
                self.logins_closed = true;
                self.warnings.push("the restore needs 'allow_logins' (CLI: -allow-logins)".into());
            }
            _ => {}
        }
        Ok(())
    }

    fn into_response(self, Found { entry, .. }: &Found, to: &str) -> Result<Response, Error> {
        let Self { is_dry, contents, missing, logins_closed, mut warnings } = self;
        for (what, all) in [
            ("restrictions that are missing", &missing),
            ("contents that stay in the trash", &contents.skipped),
        ] {
            if !all.is_empty() {
                warnings.push(format!("{what}: {}", summary(all)));
            }
        }
        if contents.unexamined > 0 {
            warnings.push(format!(
                "the dry run is incomplete; entries that it did not examine: {}",
                contents.unexamined
            ));
        }
        let named =
            |it: &Content| json!({"path": it.path, "kind": it.kind, "warnings": it.warnings});
        let response = Response::json(&json!({
            "id": entry.id,
            "path": to,
            "kind": entry.kind,
            "dry_run": is_dry,
            "contents_restored": entry.contents_restored,
            "contents_skipped": contents.skipped_count,
            "restored": Vec::from_iter(entry.contents.iter().map(named)),
            "skipped": contents.skipped,
            "missing": missing,
            "logins_closed": logins_closed,
        }))?;
        Ok(Response { warnings, ..response })
    }
}

/// The path to restore to.
fn target(scope: &Scope<'_>, found: &Found, to: Option<&str>) -> Result<String, Error> {
    let to = to.map(|to| to.strip_suffix('/').unwrap_or(to)).filter(|to| *to != found.path);
    let Some(to) = to else { return Ok(found.path.clone()) };
    conclave_mount::path::check(to)
        .map_err(|rule| Error::invalid(format!("'to' is not canonical: {rule}")))?;
    let is_forbidden =
        |text: &str| scope.acl.forbids(scope.call.location.path.as_str(), "to", text);
    if is_forbidden(to) || is_forbidden(&format!("{to}/")) {
        return Err(errors::permission_denied());
    }
    Ok(to.into())
}

/// The scope of the contents of a mount or namespace.
fn inside<'a>(
    cx: &mut Context<'a>,
    scope: &Scope<'a>,
    found: &Found,
    to: &str,
) -> Result<Option<Scope<'a>>, Error> {
    if found.owner.is_some() || kinds::of(&found.entry).is_some() {
        return Ok(None);
    }
    let (kernel, mut scope) = (cx.kernel, scope.clone());
    let tx = &mut aside(&kernel.barrier, cx.tx);
    if found.entry.kind == namespace::KIND {
        let record = namespace::record(kernel, tx, &found.entry)?;
        scope = scope.in_namespace(tx, record)?;
    } else {
        let mount = MountRecord { path: format!("{to}/"), ..mount::record(tx, &found.entry)? };
        scope.pending_mount = Some(Arc::new(mount));
    }
    Ok(Some(scope))
}

/// Ends the leases that the background revocation has not reached, so that none is valid again.
async fn end_leases(inside: &Scope<'_>) -> Result<(), Error> {
    let (kernel, call, id) = (inside.kernel, inside.call, inside.namespace.id()?);
    if let Some(mount) = &inside.pending_mount {
        Box::pin(leases::finish_mount(kernel, &mount.id)).await?;
    } else if leases::any_in(&mut kernel.transaction(), id)? {
        let all = BulkRevocation::below(&call.unique, (id, ""), call.now_ms, false);
        update(&kernel.barrier, |tx, _| leases::schedule(tx, &all)).await?;
        Box::pin(leases::finish(kernel, &all)).await?;
    }
    Ok(())
}

fn opens<'a>(inside: Option<&'a Scope<'_>>, Found { entry, owner, .. }: &'a Found) -> Opens<'a> {
    let pending = inside.and_then(|inside| inside.pending_mount.as_deref());
    match (owner.as_ref().map(|owner| &*owner.mount).or(pending), entry.kind.as_str()) {
        (Some(_), "object") if !Guard::is_role(&entry.name) => Opens::Data,
        (Some(mount), _) if mount.is_auth() => Opens::Logins(&mount.accessor),
        (None, "token-role") => Opens::Logins(BuiltIn::TOKEN.accessor),
        (None, "entity" | "entity-alias" | "group" | "group-alias") => Opens::Identity,
        (None, namespace::KIND) => Opens::Namespace,
        _ => Opens::Data,
    }
}

/// The row that closes a container's logins, if every member honors it.
fn closed_row(inside: &Scope<'_>) -> Option<Path> {
    (inside.kernel.operator.feature_level() >= GUARDS_LEVEL).then(|| match &inside.pending_mount {
        Some(mount) => rows::closed_mount(&mount.id),
        None => rows::closed_namespace(&inside.namespace.id),
    })
}

/// Tells the access history what has returned to the request's namespace.
fn note(
    scope: &Scope<'_>,
    Found { entry, path, owner }: &Found,
    to: &str,
    mut objects: Vec<String>,
) {
    objects.insert(0, kinds::api_path(&entry.kind, to));
    if entry.kind != namespace::KIND {
        objects.extend(entry.contents.iter().map(|it| it.path.clone()).filter(|it| it != HIDDEN));
    }
    for object in objects {
        scope.call.note(Detail::Object(object));
    }
    if owner.is_some() && to != path {
        scope.call.note(Detail::Copy { from: path.clone(), to: to.into() });
    }
}
