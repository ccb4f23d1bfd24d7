//! `sys/mounts` and `sys/auth`: mount management.

mod disable;
mod enable;
pub(crate) mod extras;
mod plugin;
mod remount;
mod tune;
mod ui;
mod view;

use std::collections::BTreeMap;

use conclave_barrier::Transaction;
use conclave_kernel::canonical::CanonicalPath;
use conclave_kernel::endpoint::Context;
use conclave_kernel::events::emit;
use conclave_kernel::mounts::{AUTH_PREFIX, MountRecord, MountTable};
use conclave_kernel::{Error, Kernel, Operation, Response, errors, rows};
use conclave_mount::effects::Detail;
use conclave_mount::{Event, StorageError};

use extras::ExtrasTable;
use view::MountView;

pub(crate) use disable::disable;
pub use enable::import_mount;
pub(crate) use enable::{Body as EnableBody, enable};
pub(crate) use remount::{remount, status};
pub(crate) use tune::{read as read_tuning, write as tune};
pub(crate) use ui::{all as ui_all, one as ui_one};

pub(crate) fn all(cx: &mut Context<'_>) -> Result<Response, Error> {
    let (table, extras) = (cx.kernel.mounts.at(cx.tx)?, ExtrasTable::load(cx.tx)?);
    let mut views = BTreeMap::new();
    for mount in table.listed().filter(|mount| !mount.is_auth()) {
        views.insert(&mount.path, MountView::new(cx.tx, mount, &extras)?);
    }
    Response::json(&views)
}

pub(crate) fn all_auth(cx: &mut Context<'_>) -> Result<Response, Error> {
    let (table, extras) = (cx.kernel.mounts.at(cx.tx)?, ExtrasTable::load(cx.tx)?);
    let mut views = BTreeMap::new();
    for mount in table.listed() {
        if let Some(path) = mount.path.strip_prefix(AUTH_PREFIX) {
            views.insert(path, MountView::new(cx.tx, mount, &extras)?);
        }
    }
    Response::json(&views)
}

pub(crate) fn one(cx: &mut Context<'_>) -> Result<Response, Error> {
    let (table, extras) = (cx.kernel.mounts.at(cx.tx)?, ExtrasTable::load(cx.tx)?);
    // As in Vault, `sys/auth` reads only a mount's own path.
    let path = if is_below_sys_auth(cx) { path(cx) } else { enclosing_path(cx, &table)? };
    let mount = listed_at(&table, &path)?;
    Response::json(&MountView::new(cx.tx, mount, &extras)?)
}

fn listed_at<'t>(table: &'t MountTable, path: &str) -> Result<&'t MountRecord, Error> {
    table.listed().find(|mount| mount.path == path).ok_or_else(|| not_mounted(path))
}

/// The mount's full path, with a trailing slash.
fn path(cx: &Context<'_>) -> String {
    let prefix = if is_below_sys_auth(cx) { AUTH_PREFIX } else { "" };
    [prefix, cx.name(), "/"].concat()
}

/// Like [`path`], but a path inside a mount means that mount. The caller's policies must then also
/// allow the request at the mount's own path, or a longer path would bypass a `deny`.
fn enclosing_path(cx: &Context<'_>, table: &MountTable) -> Result<String, Error> {
    let path = path(cx);
    let mount = table.listed().find(|mount| path.starts_with(&mount.path));
    let Some(mount) = mount.filter(|mount| mount.path != path) else { return Ok(path) };
    let name = mount.path.strip_prefix(AUTH_PREFIX).filter(|_| is_below_sys_auth(cx));
    let own = cx.route.pattern.replace("*path", name.unwrap_or(&mount.path).trim_end_matches('/'));
    let sent = cx.call.request;
    let mut request = cx.step(sent.operation, &own, serde_json::Value::Null);
    (request.body, request.query) = (sent.body.clone(), sent.query.clone());
    cx.check(&request).map(|_| mount.path.clone())
}

/// The path to enable or disable. Auth mounts must go through `sys/auth`, which requires `sudo`.
fn path_to_change(cx: &Context<'_>) -> Result<String, Error> {
    let path = path(cx);
    check_path(&path)?;
    if path.starts_with(AUTH_PREFIX) && !is_below_sys_auth(cx) {
        return Err(Error::invalid(format!(
            "cannot mount or disable {path:?} here: the path is reserved for auth methods; use \
             'sys/auth'"
        )));
    }
    Ok(path)
}

fn is_below_sys_auth(cx: &Context<'_>) -> bool {
    cx.route.pattern.starts_with("sys/auth/")
}

/// Terraform matches these messages to detect a missing mount.
fn not_mounted(path: &str) -> Error {
    Error::invalid(match path.strip_prefix(AUTH_PREFIX) {
        Some(short) => format!("No auth engine at {short}; see 'sys/auth'"),
        None => format!("No secret engine mount at {path}; see 'sys/mounts'"),
    })
}

/// Rejects a path with a mount or namespace at, above or below it.
fn check_free(cx: &mut Context<'_>, path: &str) -> Result<(), Error> {
    check_free_in(cx.kernel, cx.tx, &cx.call.location.namespace.path, path)
}

/// [`check_free`] in the transaction's namespace, whose path is `here`.
pub(crate) fn check_free_in(
    kernel: &Kernel,
    tx: &mut Transaction,
    here: &str,
    path: &str,
) -> Result<(), Error> {
    let (mounts, namespaces) =
        (kernel.mounts.at(tx)?, kernel.namespaces.peek(&kernel.barrier, tx)?);
    let name = path.split_inclusive('/').next().unwrap_or_default();
    let child = [here, name].concat();
    // The commit conflicts with a new or restored child, but not with namespaces elsewhere.
    tx.count(&rows::namespace_secrets(), true).map_err(errors::from_barrier)?;
    for deleted in namespaces.removed().filter(|deleted| deleted.path == child) {
        namespaces.require_unchanged(tx, deleted.id()?)?;
    }
    let mount = mounts.conflict(path).map(|mount| mount.path.as_str());
    let taken = mount.or_else(|| namespaces.get(&child).map(|_| name));
    // Scripts match the whole message, in which Vault omits this prefix.
    match taken.map(|taken| taken.strip_prefix("auth/").unwrap_or(taken)) {
        Some(taken) => Err(Error::invalid(format!("path is already in use at {taken}"))),
        None => Ok(()),
    }
}

/// Checks that the path stays valid below the longest route that manages mounts.
pub(crate) fn check_addressable(path: &str) -> Result<(), Error> {
    CanonicalPath::new(path, Operation::List)?;
    let longest = ["sys/internal/ui/mounts/", path.trim_end_matches('/')].concat();
    conclave_mount::path::check(&longest).map_err(|rule| {
        Error::invalid(format!("the mount path is too long to manage below 'sys/': {rule}"))
    })
}

/// Rejects built-in paths.
pub(crate) fn check_path(path: &str) -> Result<(), Error> {
    const PROTECTED: [&str; 6] =
        ["sys/", "cubbyhole/", "identity/", "audit/", "auth/token/", "auth/"];
    let is_protected = PROTECTED.iter().any(|protected| {
        path == *protected || (*protected != AUTH_PREFIX && path.starts_with(protected))
    });
    if is_protected {
        return Err(Error::invalid(format!(
            "cannot mount, move or disable {path:?}: it is built in"
        )));
    }
    Ok(())
}

/// Emits an event that affects all secrets of a mount.
fn emit_for_mount(cx: &mut Context<'_>, event_type: &str, mount: &str) -> Result<(), StorageError> {
    if mount.starts_with(AUTH_PREFIX) {
        return Ok(());
    }
    emit(cx.kernel, cx.tx, mount, Event { event_type, ..Event::default() })
}

/// Names a mount for the access history by the path that manages it.
fn note_changed(cx: &Context<'_>, mount: &str) {
    let table = if mount.starts_with(AUTH_PREFIX) { "sys/" } else { "sys/mounts/" };
    cx.call.note(Detail::Object([table, mount.trim_end_matches('/')].concat()));
}
