//! `sys/trash/restore`: brings an entry back.

use std::sync::Arc;

use conclave_barrier::Transaction;
use conclave_kernel::endpoint::Context;
use conclave_kernel::leases::{self, BulkRevocation};
use conclave_kernel::mounts::MountRecord;
use conclave_kernel::transaction::{aside, update};
use conclave_kernel::{Error, Response, authorization, errors};
use conclave_mount::fields::Boolean;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;

use super::scope::{Found, Scope, not_in_trash};
use super::{contents, index, item, mount, namespace, password_policy, policy};

#[derive(Deserialize, JsonSchema)]
pub(super) struct Body {
    /// The entry to restore. The default is the latest deletion at the path.
    id: Option<String>,
    /// Another path for a mount, or for a secret or key within its mount.
    to: Option<String>,
    /// Also restore what the same token deleted in the mount or namespace during the hour before.
    /// The default is true.
    contents: Option<Boolean>,
}

pub(super) async fn restore(cx: &mut Context<'_>, body: Body) -> Result<Response, Error> {
    let (scope, path) = (Scope::of(cx)?, cx.name());
    let to = body.to.as_deref().map_or(path, |to| to.strip_suffix('/').unwrap_or(to));
    conclave_mount::path::check(to)
        .map_err(|rule| Error::invalid(format!("'to' is not canonical: {rule}")))?;
    let is_forbidden =
        |text: &str| scope.acl.forbids(scope.call.location.path.as_str(), "to", text);
    if to != path && (is_forbidden(to) || is_forbidden(&format!("{to}/"))) {
        return Err(errors::permission_denied());
    }
    let ids = scope.find(cx.tx, path, body.id.as_deref(), 2)?;
    let found = scope.load(cx.tx, &ids[0])?.ok_or_else(not_in_trash)?;
    // The pipeline commits this last, so a mount or namespace appears with all its contents.
    let mut warnings = apply(&scope, cx.tx, &found, to)?;
    let mut skipped = 0;
    let is_policy = matches!(found.entry.kind.as_str(), policy::KIND | password_policy::KIND);
    if found.owner.is_none() && !is_policy {
        cx.progress.begin();
        let inside = prepare(cx, scope, &found, to).await?;
        if !matches!(body.contents, Some(Boolean(false))) {
            let counts = Box::pin(contents::restore(&inside, &found.entry)).await?;
            if counts.restored > 0 {
                return cx.restart();
            }
            skipped = counts.skipped;
        }
    }
    if skipped > 0 {
        warnings
            .push("some of its contents are still in the trash; restore each by its path".into());
    }
    if ids.len() > 1 {
        warnings.push("the trash also has an earlier deletion at this path".into());
    }
    let response = Response::json(&json!({
        "id": found.entry.id,
        "path": to,
        "kind": found.entry.kind,
        "contents_restored": found.entry.contents_restored,
        "contents_skipped": skipped,
    }))?;
    Ok(Response { warnings, ..response })
}

/// Authorizes and writes the restore of one entry. Returns warnings.
pub(super) fn apply(
    scope: &Scope<'_>,
    tx: &mut Transaction,
    found: &Found,
    to: &str,
) -> Result<Vec<String>, Error> {
    let Found { entry, path, owner } = found;
    let warnings = match (owner, entry.kind.as_str()) {
        (Some(owner), _) => item::restore(scope, tx, owner, entry, to).map(|()| Vec::new()),
        (None, policy::KIND | password_policy::KIND | namespace::KIND) if to != path => {
            Err(Error::invalid(format!("a {} cannot be renamed; omit 'to'", entry.kind)))
        }
        (None, policy::KIND) => policy::restore(scope, tx, entry),
        (None, password_policy::KIND) => {
            password_policy::restore(scope, tx, entry).map(|()| Vec::new())
        }
        (None, namespace::KIND) => namespace::restore(scope, tx, entry),
        (None, _) => mount::restore(scope, tx, entry, to),
    }?;
    index::remove(tx, entry).map(|()| warnings)
}

/// Ends the leases of a mount or namespace that the background revocation has not reached, so that
/// none is valid again. Returns the scope of its contents.
async fn prepare<'a>(
    cx: &mut Context<'a>,
    mut scope: Scope<'a>,
    found: &Found,
    to: &str,
) -> Result<Scope<'a>, Error> {
    let (kernel, now_ms) = (cx.kernel, cx.call.now_ms);
    let tx = &mut aside(&kernel.barrier, cx.tx);
    if found.entry.kind == namespace::KIND {
        scope.namespace = namespace::record(kernel, tx, &found.entry)?;
        scope.acl =
            authorization::token_acl(kernel, &cx.caller()?.record, &scope.namespace, now_ms, tx)?;
        let id = scope.namespace.id()?;
        if leases::any_in(tx, id)? {
            let all = BulkRevocation::below(&cx.call.unique, (id, ""), now_ms, false);
            update(&kernel.barrier, |tx, _| leases::schedule(tx, &all)).await?;
            Box::pin(leases::finish(kernel, &all)).await?;
        }
    } else {
        let mount = MountRecord { path: format!("{to}/"), ..mount::record(tx, &found.entry)? };
        Box::pin(leases::finish_mount(kernel, &mount.id)).await?;
        scope.pending_mount = Some(Arc::new(mount));
    }
    Ok(scope)
}
