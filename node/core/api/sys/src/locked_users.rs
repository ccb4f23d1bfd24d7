//! `sys/locked-users`: lists and unlocks locked-out users.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::iter::once;
use std::sync::Arc;

use conclave_kernel::endpoint::Context;
use conclave_kernel::lockout::{self, LoginName};
use conclave_kernel::mounts::MountTable;
use conclave_kernel::namespaces::{NamespaceRecord, display_id};
use conclave_kernel::{Error, ErrorCode, Response};
use schemars::JsonSchema;
use serde::Serialize;

/// Lists locked-out names, whether or not the users exist, in this namespace and its descendants.
pub(crate) fn list(cx: &mut Context<'_>) -> Result<Response, Error> {
    let tenants = tenants(cx)?;
    let mounts = tenants.iter().flat_map(|tenant| tenant.mounts.mounts());
    let mut locked = lockout::locked_out(cx.tx, mounts, &cx.kernel.settings, cx.call.now_ms)?;
    if let Some(accessor) = cx.request.query.get("mount_accessor") {
        locked.retain(|of, _| of == accessor);
    }
    let views = tenants.iter().map(|tenant| NamespaceView::new(tenant, &locked));
    let mut by_namespace: Vec<_> = views.filter(|view| view.counts > 0).collect();
    by_namespace.sort_by_key(|view| Reverse(view.counts));
    let total = by_namespace.iter().map(|view| view.counts).sum();
    Response::json(&LockedView { by_namespace, total })
}

/// The query of [`list`].
#[derive(JsonSchema)]
#[expect(dead_code, reason = "it only declares the query")]
pub(crate) struct ListQuery {
    /// List only this auth mount's users.
    mount_accessor: Option<String>,
}

struct Tenant {
    namespace: Arc<NamespaceRecord>,
    mounts: Arc<MountTable>,
}

/// The request's namespace and its descendants, except sealed, locked and denied ones. The current
/// ACL suffices, because a deny also covers namespaces newer than its policy.
fn tenants(cx: &mut Context<'_>) -> Result<Vec<Tenant>, Error> {
    let (kernel, here) = (cx.kernel, &cx.call.location.namespace);
    let (table, mut tenants) = (kernel.namespaces.at(cx.tx)?, Vec::new());
    let is_denied = |path: &str| cx.hides(&format!("{path}sys/locked-users"));
    let below: Vec<_> = table
        .below(&here.path)
        .filter(|namespace| {
            table.lock_on(namespace).is_none()
                && !namespace.below(&here.path).is_some_and(is_denied)
        })
        .collect();
    for namespace in once(here).chain(below) {
        match kernel.enter(cx.tx, namespace.id()?) {
            Err(error) if error.code == ErrorCode::Sealed => continue,
            entered => entered?,
        }
        let mounts = kernel.mounts.at(cx.tx)?;
        tenants.push(Tenant { namespace: namespace.clone(), mounts });
    }
    kernel.enter(cx.tx, here.id()?)?;
    Ok(tenants)
}

/// Clears a name's failed logins. Succeeds even if there are none.
pub(crate) fn unlock(cx: &mut Context<'_>) -> Result<Response, Error> {
    let table = cx.kernel.mounts.at(cx.tx)?;
    let accessor = cx.request.path.split('/').nth(2).unwrap_or_default();
    let mut mounts = table.mounts().filter(|mount| mount.is_auth());
    let mount = mounts.find(|mount| mount.accessor == accessor).ok_or_else(|| {
        Error::invalid("no auth mount in this namespace has this accessor; see 'sys/auth'")
    })?;
    if let Some(login_name) = LoginName::new(cx.kernel, mount, cx.name()) {
        login_name.forget_locally(cx.kernel, cx.call.now_ms);
        login_name.forget(cx.tx, cx.call.now_ms)?;
    }
    Ok(Response::empty())
}

#[derive(Serialize)]
struct LockedView<'a> {
    by_namespace: Vec<NamespaceView<'a>>,
    total: usize,
}

#[derive(Serialize)]
struct NamespaceView<'a> {
    namespace_id: String,
    namespace_path: &'a str,
    counts: usize,
    mount_accessors: Vec<MountView<'a>>,
}

#[derive(Serialize)]
struct MountView<'a> {
    mount_accessor: &'a str,
    counts: usize,
    alias_identifiers: &'a [String],
}

impl<'a> NamespaceView<'a> {
    fn new(tenant: &'a Tenant, locked: &'a BTreeMap<String, Vec<String>>) -> Self {
        let view = |accessor: &'a str| {
            let names = locked.get(accessor)?;
            Some(MountView {
                mount_accessor: accessor,
                counts: names.len(),
                alias_identifiers: names,
            })
        };
        let mounts = tenant.mounts.mounts();
        let mount_accessors: Vec<_> = mounts.filter_map(|mount| view(&mount.accessor)).collect();
        Self {
            namespace_id: display_id(&tenant.namespace.id),
            namespace_path: &tenant.namespace.path,
            counts: mount_accessors.iter().map(|mount| mount.counts).sum(),
            mount_accessors,
        }
    }
}
