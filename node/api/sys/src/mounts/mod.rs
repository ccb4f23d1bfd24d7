//! `sys/mounts` and `sys/auth`: what is mounted where.

mod disable;
mod enable;
mod remount;
mod tune;
mod ui;
mod view;

use std::collections::BTreeMap;

use crate::canonical::CanonicalPath;
use crate::mounts::{AUTH_PREFIX, MountRecord, MountTable};
use crate::routes::Ask;
use crate::{Error, Operation, Response};

pub(super) use disable::disable;
pub(super) use enable::{ENABLE, enable};
pub(super) use remount::{REMOUNT, remount, status};
pub(super) use tune::{TUNING, read as read_tuning, write as tune};
pub(super) use ui::{all as ui_all, one as ui_one};
use view::MountView;

/// Every secrets engine.
pub(super) fn all(ask: &mut Ask<'_>) -> Result<Response, Error> {
    let table = ask.core.mounts.at(ask.tx)?;
    let engines = table.listed().filter(|mount| !mount.is_auth());
    let views: BTreeMap<_, _> = engines.map(|mount| (&mount.path, MountView::new(mount))).collect();
    Response::json(&views)
}

/// Every auth method, without the prefix that all share.
pub(super) fn all_auth(ask: &mut Ask<'_>) -> Result<Response, Error> {
    let table = ask.core.mounts.at(ask.tx)?;
    let views: BTreeMap<_, _> = table
        .listed()
        .filter_map(|mount| Some((mount.path.strip_prefix(AUTH_PREFIX)?, MountView::new(mount))))
        .collect();
    Response::json(&views)
}

/// The mount at exactly the path that the request names.
pub(super) fn one(ask: &mut Ask<'_>) -> Result<Response, Error> {
    let table = ask.core.mounts.at(ask.tx)?;
    Response::json(&MountView::new(listed_at(&table, &path(ask))?))
}

fn listed_at<'t>(table: &'t MountTable, path: &str) -> Result<&'t MountRecord, Error> {
    table.listed().find(|mount| mount.path == path).ok_or_else(|| not_mounted(path))
}

/// The whole path of the mount that the request names, with its slash.
fn path(ask: &Ask<'_>) -> String {
    let prefix = if is_below_sys_auth(ask) { AUTH_PREFIX } else { "" };
    [prefix, ask.name(), "/"].concat()
}

/// The same of a mount that is to come or to go. Auth methods do that where it needs `sudo`, and by no other
/// name.
fn path_to_change(ask: &Ask<'_>) -> Result<String, Error> {
    let path = path(ask);
    check_path(&path)?;
    if path.starts_with(AUTH_PREFIX) && !is_below_sys_auth(ask) {
        return Err(Error::invalid(format!(
            "cannot mount or disable {path:?} here: the path is reserved for auth methods; use \
             'sys/auth'"
        )));
    }
    Ok(path)
}

fn is_below_sys_auth(ask: &Ask<'_>) -> bool {
    ask.route.pattern.starts_with("sys/auth/")
}

/// In the words by which Terraform knows that it is gone.
fn not_mounted(path: &str) -> Error {
    Error::invalid(match path.strip_prefix(AUTH_PREFIX) {
        Some(short) => format!("No auth engine at {short}; see 'sys/auth'"),
        None => format!("No secret engine mount at {path}; see 'sys/mounts'"),
    })
}

/// Whether no mount and no namespace is at, above or below a path.
fn check_free(ask: &mut Ask<'_>, path: &str) -> Result<(), Error> {
    let mounts = ask.core.mounts.at(ask.tx)?;
    let here = &ask.call.place.namespace.path;
    let namespaces = ask.core.namespaces.at(ask.tx)?;
    let mut below = namespaces.below(here).filter_map(|namespace| namespace.below(here));
    let mount = mounts.conflict(path).map(|mount| mount.path.as_str());
    let taken = mount.or_else(|| {
        below.find(|namespace| path.starts_with(namespace) || namespace.starts_with(path))
    });
    match taken {
        Some(taken) => Err(Error::invalid(format!("path is already in use at {taken}"))),
        None => Ok(()),
    }
}

/// Whether a mount at this path could be reached, tuned and disabled. Of the routes that name a mount,
/// the one below adds most to its path, in bytes and in segments.
fn check_addressable(path: &str) -> Result<(), Error> {
    CanonicalPath::new(path, Operation::List)?;
    let longest = ["sys/internal/ui/mounts/", path.trim_end_matches('/')].concat();
    conclave_mount::path::check(&longest).map_err(|rule| {
        Error::invalid(format!("the mount path is too long to manage below 'sys/': {rule}"))
    })
}

/// Why nothing can be mounted, moved or disabled there.
fn check_path(path: &str) -> Result<(), Error> {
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
