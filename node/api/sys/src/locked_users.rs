//! `sys/locked-users`: who is locked out, and letting them in again.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::iter::once;
use std::sync::Arc;

use serde::Serialize;

use crate::lock_out::{self, Suspect};
use crate::mounts::MountTable;
use crate::namespaces::{NamespaceRecord, shown_id};
use crate::routes::Ask;
use crate::{Error, ErrorCode, Response};

/// The names that may not log in now, whether anybody has them or not, here and in the namespaces
/// below; of one mount where `mount_accessor` is asked for.
pub(super) fn list(ask: &mut Ask<'_>) -> Result<Response, Error> {
    let tenants = tenants(ask)?;
    let mounts = tenants.iter().flat_map(|tenant| tenant.mounts.mounts());
    let mut locked = lock_out::locked_out(ask.tx, mounts, &ask.core.settings, ask.call.now_ms)?;
    if let Some(accessor) = ask.request.query.get("mount_accessor") {
        locked.retain(|of, _| of == accessor);
    }
    let views = tenants.iter().map(|tenant| NamespaceView::new(tenant, &locked));
    let mut by_namespace: Vec<_> = views.filter(|view| view.counts > 0).collect();
    by_namespace.sort_by_key(|view| Reverse(view.counts));
    let total = by_namespace.iter().map(|view| view.counts).sum();
    Response::json(&LockedView { by_namespace, total })
}

/// A namespace that can be looked into.
struct Tenant {
    namespace: Arc<NamespaceRecord>,
    mounts: Arc<MountTable>,
}

/// The namespace of the request and those below. One that is sealed or under a lock shows nothing, nor does one
/// where the caller is denied this path. A deny holds however old its policy is, so what was compiled for this
/// namespace can tell.
fn tenants(ask: &mut Ask<'_>) -> Result<Vec<Tenant>, Error> {
    let (core, acl, here) = (ask.core, ask.acl, &ask.call.place.namespace);
    let (table, mut tenants) = (core.namespaces.at(ask.tx)?, Vec::new());
    let is_denied = |path: &str| acl.denies(&format!("{path}sys/locked-users"));
    let below = table.below(&here.path).filter(|namespace| {
        table.lock_on(namespace).is_none() && !namespace.below(&here.path).is_some_and(is_denied)
    });
    for namespace in once(here).chain(below) {
        match core.enter(ask.tx, namespace.id()?) {
            Err(error) if error.code == ErrorCode::Sealed => continue,
            entered => entered?,
        }
        let mounts = core.mounts.at(ask.tx)?;
        tenants.push(Tenant { namespace: namespace.clone(), mounts });
    }
    core.enter(ask.tx, here.id()?)?;
    Ok(tenants)
}

/// Forgets the failures of a name. The answer is the same where there are none.
pub(super) fn unlock(ask: &mut Ask<'_>) -> Result<Response, Error> {
    let table = ask.core.mounts.at(ask.tx)?;
    let accessor = ask.request.path.split('/').nth(2).unwrap_or_default();
    let mut mounts = table.mounts().filter(|mount| mount.is_auth());
    let mount = mounts.find(|mount| mount.accessor == accessor).ok_or_else(|| {
        Error::invalid("no auth mount in this namespace has this accessor; see 'sys/auth'")
    })?;
    if let Some(suspect) = Suspect::new(ask.core, mount, ask.name()) {
        suspect.forget(ask.tx, ask.call.now_ms)?;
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
            namespace_id: shown_id(&tenant.namespace.id),
            namespace_path: &tenant.namespace.path,
            counts: mount_accessors.iter().map(|mount| mount.counts).sum(),
            mount_accessors,
        }
    }
}
