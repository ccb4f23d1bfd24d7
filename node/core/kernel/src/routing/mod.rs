//! Resolves a request's namespace, and the route or mount in it.
//!
//! Clients name a namespace in a header, as a path prefix, or both: `team` with `build/kv/x` equals
//! `team/build` with `kv/x`.

mod implied;
pub(crate) mod parked;
mod target;

use std::borrow::Cow;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use conclave_barrier::Transaction;
use conclave_mount::{Operation, path};

use crate::canonical::CanonicalPath;
use crate::mounts::MountTable;
use crate::namespaces::{NamespaceRecord, NamespaceTable, not_found};
use crate::{Error, ErrorCode, Kernel, Request, errors, system_route, tokens, transaction};

pub use target::Target;

/// A namespace and a canonical path in it.
#[derive(Clone)]
pub struct Location<'a> {
    /// The request's namespace. The root namespace has the default record.
    pub namespace: Arc<NamespaceRecord>,
    /// The canonical path, relative to the namespace.
    pub path: Cow<'a, CanonicalPath>,
    /// Whether the namespace does not exist. The full path is then authorized in the root
    /// namespace, so only callers with access there learn that it is missing.
    is_unknown_namespace: bool,
    /// The mount table, if locating the request has already read it.
    mounts: Option<Arc<MountTable>>,
}

/// Normalizes a namespace name. Empty, `/` and `root` mean the root namespace; leading and trailing
/// slashes are optional.
///
/// # Errors
/// `InvalidRequest` if it is not canonical, naming the violated rule.
pub fn check_name(text: &str) -> Result<String, Error> {
    let bare = text.strip_prefix('/').unwrap_or(text);
    let bare = bare.strip_suffix('/').unwrap_or(bare);
    if bare == "root" || matches!(text, "" | "/") {
        return Ok(String::new());
    }
    path::check(bare)
        .map_err(|rule| Error::invalid(format!("the namespace is not canonical: {rule}")))?;
    Ok([bare, "/"].concat())
}

impl<'a> Location<'a> {
    fn in_root(path: Cow<'a, CanonicalPath>, is_unknown_namespace: bool) -> Self {
        static ROOT: LazyLock<Arc<NamespaceRecord>> = LazyLock::new(Arc::default);
        Self { namespace: ROOT.clone(), path, is_unknown_namespace, mounts: None }
    }

    pub(crate) fn within(namespace: Arc<NamespaceRecord>, path: &'a CanonicalPath) -> Self {
        Self { namespace, ..Self::in_root(Cow::Borrowed(path), false) }
    }

    /// Prefixes `path` with the namespace's path.
    pub fn full_path(&self, path: &str) -> String {
        [self.namespace.path.as_str(), path].concat()
    }

    /// Splits a relative path into its namespace, which may be this one, and the rest.
    pub fn follow<'p>(
        &self,
        table: &NamespaceTable,
        path: &'p str,
    ) -> (Arc<NamespaceRecord>, &'p str) {
        let full_path = self.full_path(path);
        let (found, rest) = table.split(&full_path);
        match found.filter(|found| found.below(&self.namespace.path).is_some()) {
            Some(namespace) => (namespace.clone(), &path[path.len() - rest.len()..]),
            None => (self.namespace.clone(), path),
        }
    }

    fn find(
        table: &NamespaceTable,
        named: &str,
        path: &str,
        operation: Operation,
    ) -> Result<Self, Error> {
        let full_path = [named, path].concat();
        let (found, rest) = table.split(&full_path);
        match found.filter(|found| found.path.starts_with(named)) {
            Some(namespace) => Ok(Self {
                namespace: namespace.clone(),
                path: Cow::Owned(CanonicalPath::new(rest, operation)?),
                is_unknown_namespace: false,
                mounts: None,
            }),
            None => {
                let path = CanonicalPath::new(&full_path, operation)?;
                Ok(Self::in_root(Cow::Owned(path), !named.is_empty()))
            }
        }
    }
}

/// Finds the request's namespace and moves the transaction into it.
pub(crate) fn locate<'a>(
    kernel: &Kernel,
    request: &Request,
    path: &'a CanonicalPath,
    tx: &mut Transaction,
) -> Result<Location<'a>, Error> {
    let mut named = check_name(&request.namespace)?;
    if named.is_empty() {
        named = implied::namespace(kernel, request, path.as_str(), tx)?;
    }
    if named.is_empty() {
        let in_root = Location::in_root(Cow::Borrowed(path), false);
        if system_route::is_system_path(path.as_str()) {
            return Ok(in_root);
        }
        let mounts = kernel.mounts.at(tx)?;
        if mounts.find(path.as_str()).is_some() {
            return Ok(Location { mounts: Some(mounts), ..in_root });
        }
    }
    let table = kernel.namespaces.peek(&kernel.barrier, tx)?;
    let location = Location::find(&table, &named, &request.path, request.operation)?;
    table.require_unchanged(tx, location.namespace.id()?)?;
    if let Err(locked) = check_unlocked(&table, &location.namespace, location.path.as_str())
        && !answers_leak(kernel, request, &table, &location, tx)?
    {
        return Err(locked);
    }
    kernel.enter(tx, location.namespace.id()?)?;
    Ok(location)
}

/// Whether a token from outside the lock traces or revokes a leak, which is often its reason.
fn answers_leak(
    kernel: &Kernel,
    request: &Request,
    table: &NamespaceTable,
    location: &Location<'_>,
    tx: &mut Transaction,
) -> Result<bool, Error> {
    let is_leak = location.path.as_str().starts_with("sys/access/leak/");
    let Some(token) = request.token.as_ref().filter(|_| is_leak) else { return Ok(false) };
    let Some((_, token)) = tokens::find(&kernel.barrier, tx, token.expose())? else {
        return Ok(false);
    };
    Ok(table.by_id(token.namespace()?).is_none_or(|home| table.lock_on(home).is_none()))
}

/// The length of the namespace prefix of `path`, from cached tables. `named` is the namespace in
/// the header.
pub fn namespace_bytes(kernel: &Kernel, named: &str, path: &str) -> usize {
    let table = kernel.namespaces.current();
    let Ok(named) = check_name(named) else { return 0 };
    if table.is_empty() || (named.is_empty() && kernel.mounts.current().find(path).is_some()) {
        return 0;
    }
    let full_path = [named.as_str(), path].concat();
    let (_, rest) = table.split(&full_path);
    path.len().saturating_sub(rest.len())
}

/// Finds the system route or engine that serves a location, in the transaction's view.
pub(crate) fn target_of(
    kernel: &Kernel,
    location: &Location<'_>,
    operation: Operation,
    tx: &mut Transaction,
) -> Result<Target, Error> {
    if location.is_unknown_namespace {
        return Err(not_found());
    }
    let mounts = location.mounts.clone().map_or_else(|| kernel.mounts.at(tx), Ok)?;
    Target::find(kernel, &mounts, &location.path, operation)
}

/// Routes a path with cached tables, which may be stale. Not for authorization.
pub(crate) fn cached_target(
    kernel: &Kernel,
    namespace: &str,
    path: &str,
    operation: Operation,
) -> Result<(Location<'static>, Result<Target, Error>), Error> {
    let named = check_name(namespace)?;
    let canonical = CanonicalPath::new(path, operation)?;
    let root = kernel.mounts.current();
    if named.is_empty()
        && (system_route::is_system_path(canonical.as_str())
            || root.find(canonical.as_str()).is_some())
    {
        let target = Target::find(kernel, &root, &canonical, operation);
        return Ok((Location::in_root(Cow::Owned(canonical), false), target));
    }
    let location = Location::find(&kernel.namespaces.current(), &named, path, operation)?;
    let id = location.namespace.id()?;
    // A follower that only forwards would never learn of a new mount, and so forward for ever.
    let path = location.path.as_str();
    let has_route =
        |table: &Arc<MountTable>| system_route::is_system_path(path) || table.find(path).is_some();
    let table = kernel.mounts.current_in(id).filter(has_route).or_else(|| {
        kernel.in_namespace(&mut kernel.transaction(), id, |tx| kernel.mounts.at(tx)).ok()
    });
    let target = match table.filter(|_| !location.is_unknown_namespace) {
        Some(table) => Target::find(kernel, &table, &location.path, operation),
        None if system_route::is_system_path(location.path.as_str()) => {
            Target::find(kernel, &root, &location.path, operation)
        }
        None => Err(errors::no_handler(location.path.as_str())),
    };
    Ok((location, target))
}

/// Whether a plugin serves `path`, on a cluster that knows [`Request::query_lists`].
pub async fn is_plugin_path(kernel: &Kernel, namespace: &str, path: &str) -> bool {
    const QUERY_LISTS_LEVEL: u32 = 6;
    const CATCH_UP_TIME_MAX: Duration = Duration::from_secs(2);
    // The mount may be new. Without a quorum, this node's own state decides.
    let catch_up = Box::pin(transaction::begin(&kernel.barrier));
    drop(kernel.ports.within(CATCH_UP_TIME_MAX, catch_up).await);
    let find = |tx: &mut Transaction| {
        kernel.require_feature_level(QUERY_LISTS_LEVEL, "lists in queries")?;
        let table = kernel.namespaces.at(tx)?;
        let location = Location::find(&table, &check_name(namespace)?, path, Operation::List)?;
        kernel.enter(tx, location.namespace.id()?)?;
        target_of(kernel, &location, Operation::List, tx)
    };
    find(&mut kernel.transaction()).is_ok_and(|target| target.is_plugin())
}

/// Rejects every path but the unlock path in a locked namespace and its descendants.
pub fn check_unlocked(
    table: &NamespaceTable,
    namespace: &NamespaceRecord,
    path: &str,
) -> Result<(), Error> {
    if path.starts_with(UNLOCK_PATH) {
        return Ok(());
    }
    let Some(locked) = table.lock_on(namespace) else { return Ok(()) };
    Err(Error::new(
        ErrorCode::Sealed,
        format!(
            "API access to this namespace has been locked by an administrator - {:?} must be \
             unlocked to gain access.",
            locked.path
        ),
    ))
}

/// The route that unlocks the current namespace or a descendant.
pub const UNLOCK_PATH: &str = "sys/namespaces/api-lock/unlock";

#[cfg(test)]
mod tests {
    use super::*;

    /// CVE-2026-55775: `root` inside a namespace path must not resolve to the parent.
    #[test]
    fn a_namespace_name_is_canonical_or_refused() {
        for root in ["", "/", "root", "root/", "/root/"] {
            assert_eq!(check_name(root).unwrap(), "", "{root:?}");
        }
        for team in ["team", "team/", "/team", "/team/"] {
            assert_eq!(check_name(team).unwrap(), "team/");
        }
        assert_eq!(
            check_name("team/root").unwrap(),
            "team/root/",
            "only a leading `root` is special"
        );
        for bad in ["..", ".", "//", "team//", "team//a", "team/..", "a/%2e%2e", "a\\..", "a\0"] {
            assert!(check_name(bad).is_err(), "{bad:?}");
        }
    }
}
