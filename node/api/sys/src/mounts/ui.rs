//! `sys/internal/ui/mounts`: which mounts the caller may see, and which version of KV a path has.

use std::collections::BTreeMap;

use serde::Serialize;

use super::view::{BriefView, MountView};
use crate::help::is_shown;
use crate::mounts::{AUTH_PREFIX, MountRecord};
use crate::namespaces::check_unlocked;
use crate::routes::Anybody;
use crate::{Error, ErrorCode, Response};

/// Every mount that the caller may see. A login page has no token yet, and learns what it needs to offer
/// the methods that are for everybody.
pub(in crate::sys) fn all(mut ask: Anybody<'_>) -> Result<Response, Error> {
    let acl = ask.acl()?;
    let table = ask.core.mounts.at(ask.tx)?;
    let shown = table.listed().filter(|mount| is_shown(mount, Some(&acl)));
    if ask.call.request.token.is_none() {
        return Response::json(&Mounts::new(shown, BriefView::new));
    }
    Response::json(&Mounts::new(shown, |mount| MountView::effective(mount, &ask.core.settings)))
}

/// The mount that serves a path, which may lead into a namespace below. One that is not there and one that the
/// caller may not see are the same to the caller, in the words that clients look for.
pub(in crate::sys) fn one(mut ask: Anybody<'_>) -> Result<Response, Error> {
    let (core, place, path) = (ask.core, ask.call.place, [ask.name(), "/"].concat());
    let namespaces = core.namespaces.at(ask.tx)?;
    let (namespace, own) = place.follow(&namespaces, &path);
    let acl = ask.acl_in(&namespace)?;
    check_unlocked(&namespaces, &namespace, place.path.as_str())?;
    let table = core.at_home(ask.tx, namespace.id()?, |tx| core.mounts.at(tx))?;
    let mount = table.listed().find(|mount| own.starts_with(&mount.path));
    let mount = mount.filter(|mount| acl.shows_mount(&mount.path));
    let mount = mount.ok_or_else(|| {
        Error::new(
            ErrorCode::PermissionDenied,
            format!(
                "preflight capability check returned 403, please ensure client's policies grant \
                 access to path \"{path}\""
            ),
        )
    })?;
    let path = &path[..path.len() - own.len() + mount.path.len()];
    let path = path.strip_prefix(AUTH_PREFIX).unwrap_or(path);
    Response::json(&Mount { path, mount: MountView::effective(mount, &core.settings) })
}

#[derive(Serialize)]
struct Mounts<'a, V> {
    auth: BTreeMap<&'a str, V>,
    secret: BTreeMap<&'a str, V>,
}

impl<'a, V> Mounts<'a, V> {
    fn new(
        shown: impl Iterator<Item = &'a MountRecord>,
        view: impl Fn(&'a MountRecord) -> V,
    ) -> Self {
        let mut mounts = Self { auth: BTreeMap::new(), secret: BTreeMap::new() };
        for mount in shown {
            match mount.path.strip_prefix(AUTH_PREFIX) {
                Some(short) => mounts.auth.insert(short, view(mount)),
                None => mounts.secret.insert(&mount.path, view(mount)),
            };
        }
        mounts
    }
}

#[derive(Serialize)]
struct Mount<'a> {
    path: &'a str,
    #[serde(flatten)]
    mount: MountView<'a>,
}
