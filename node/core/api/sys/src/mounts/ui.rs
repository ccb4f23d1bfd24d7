//! `sys/internal/ui/mounts`: which mounts the caller may see, and which version of KV a path has.

use std::collections::BTreeMap;

use conclave_kernel::endpoint::Context;
use conclave_kernel::help::is_visible;
use conclave_kernel::mounts::{AUTH_PREFIX, MountRecord};
use conclave_kernel::routing::check_unlocked;
use conclave_kernel::{Error, ErrorCode, Response};
use serde::Serialize;

use super::view::{BriefView, MountView};

/// Lists visible mounts. Without a token, returns only the summary that a login page needs.
pub(crate) fn all(cx: &mut Context<'_>) -> Result<Response, Error> {
    let acl = cx.sent_token_acl(&cx.call.location.namespace)?;
    let table = cx.kernel.mounts.at(cx.tx)?;
    let shown = table.listed().filter(|mount| is_visible(mount, Some(&acl)));
    if cx.call.request.token.is_none() {
        return Response::json(&Mounts::new(shown, |mount| Ok(BriefView::new(mount)))?);
    }
    let settings = &cx.kernel.settings;
    Response::json(&Mounts::new(shown, |mount| MountView::effective(cx.tx, mount, settings))?)
}

/// Finds the mount of a path, possibly in a descendant namespace. Missing and hidden mounts get the
/// same error, whose message clients match.
pub(crate) fn one(cx: &mut Context<'_>) -> Result<Response, Error> {
    let (kernel, location, path) = (cx.kernel, cx.call.location, [cx.name(), "/"].concat());
    let namespaces = kernel.namespaces.at(cx.tx)?;
    let (namespace, own) = location.follow(&namespaces, &path);
    let acl = cx.sent_token_acl(&namespace)?;
    check_unlocked(&namespaces, &namespace, location.path.as_str())?;
    let table = kernel.in_namespace(cx.tx, namespace.id()?, |tx| kernel.mounts.at(tx))?;
    let mount = table.listed().find(|mount| own.starts_with(&mount.path));
    let mount = mount.filter(|mount| acl.shows_mount(&mount.path));
    let mount = mount.ok_or_else(|| {
        let reason = conclave_mount::Reason::HiddenMount;
        Error::new(
            ErrorCode::PermissionDenied,
            format!(
                "{reason} returned 403, please ensure client's policies grant \
                 access to path \"{path}\""
            ),
        )
    })?;
    let path = &path[..path.len() - own.len() + mount.path.len()];
    let path = path.strip_prefix(AUTH_PREFIX).unwrap_or(path);
    Response::json(&Mount { path, mount: MountView::effective(cx.tx, mount, &kernel.settings)? })
}

#[derive(Serialize)]
struct Mounts<'a, V> {
    auth: BTreeMap<&'a str, V>,
    secret: BTreeMap<&'a str, V>,
}

impl<'a, V> Mounts<'a, V> {
    fn new(
        shown: impl Iterator<Item = &'a MountRecord>,
        mut view: impl FnMut(&'a MountRecord) -> Result<V, Error>,
    ) -> Result<Self, Error> {
        let mut mounts = Self { auth: BTreeMap::new(), secret: BTreeMap::new() };
        for mount in shown {
            match mount.path.strip_prefix(AUTH_PREFIX) {
                Some(short) => mounts.auth.insert(short, view(mount)?),
                None => mounts.secret.insert(&mount.path, view(mount)?),
            };
        }
        Ok(mounts)
    }
}

#[derive(Serialize)]
struct Mount<'a> {
    path: &'a str,
    #[serde(flatten)]
    mount: MountView<'a>,
}
