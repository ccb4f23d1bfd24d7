//! From a request's namespace and path to the namespace that it is about.
//!
//! Clients name a namespace in a header, in front of the path, or partly in each: `team` with
//! `build/kv/x` is `team/build` with `kv/x`.

use std::borrow::Cow;
use std::sync::{Arc, LazyLock};

use conclave_barrier::{NamespaceId, Transaction};
use conclave_mount::{Operation, path};

use super::not_found;
use super::record::{NamespaceRecord, NamespaceTable};
use crate::canonical::CanonicalPath;
use crate::mounts::{MountTable, Target};
use crate::{Core, Error, ErrorCode, Request, errors, routes};

/// Where a request leads: a namespace, and a path in it.
#[derive(Clone)]
pub(crate) struct Place<'a> {
    pub(crate) namespace: Arc<NamespaceRecord>,
    pub(crate) path: Cow<'a, CanonicalPath>,
    /// The request names a namespace that is not there. Its whole path stands in the root then, where
    /// policy decides who may know that.
    is_nowhere: bool,
    /// The mounts there, where the place was found among them.
    mounts: Option<Arc<MountTable>>,
}

/// Takes the name of a namespace as clients write it: empty, `/` and `root` for the root; any other with
/// or without a slash at either end.
///
/// # Errors
/// `InvalidRequest` where it is not canonical, naming the rule.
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

impl<'a> Place<'a> {
    fn in_root(path: Cow<'a, CanonicalPath>, is_nowhere: bool) -> Self {
        static ROOT: LazyLock<Arc<NamespaceRecord>> = LazyLock::new(Arc::default);
        Self { namespace: ROOT.clone(), path, is_nowhere, mounts: None }
    }

    /// The path from the root on, for what counts across namespaces.
    pub(crate) fn whole(&self, path: &str) -> String {
        [self.namespace.path.as_str(), path].concat()
    }

    /// The namespace that a path leads into from this one, which may be this one, and the rest of the path.
    pub(crate) fn follow<'p>(
        &self,
        table: &NamespaceTable,
        path: &'p str,
    ) -> (Arc<NamespaceRecord>, &'p str) {
        let whole = self.whole(path);
        let (found, rest) = table.split(&whole);
        match found.filter(|found| found.below(&self.namespace.path).is_some()) {
            Some(namespace) => (namespace.clone(), &path[path.len() - rest.len()..]),
            None => (self.namespace.clone(), path),
        }
    }

    /// Where `path` leads, as one of these namespaces knows it.
    fn find(
        table: &NamespaceTable,
        named: &str,
        path: &str,
        operation: Operation,
    ) -> Result<Self, Error> {
        let whole = [named, path].concat();
        let (found, rest) = table.split(&whole);
        match found.filter(|found| found.path.starts_with(named)) {
            Some(namespace) => Ok(Self {
                namespace: namespace.clone(),
                path: Cow::Owned(CanonicalPath::new(rest, operation)?),
                is_nowhere: false,
                mounts: None,
            }),
            None => {
                let path = CanonicalPath::new(&whole, operation)?;
                Ok(Self::in_root(Cow::Owned(path), !named.is_empty()))
            }
        }
    }
}

impl Core {
    /// Finds the namespace that a request is about, and takes the transaction there. `path` is the
    /// request's.
    pub(crate) fn locate<'a>(
        &self,
        request: &Request,
        path: &'a CanonicalPath,
        tx: &mut Transaction,
    ) -> Result<Place<'a>, Error> {
        let named = check_name(&request.namespace)?;
        if named.is_empty() {
            let in_root = Place::in_root(Cow::Borrowed(path), false);
            if routes::is_own(path.as_str()) {
                return Ok(in_root);
            }
            let mounts = self.mounts.at(tx)?;
            if mounts.find(path.as_str()).is_some() {
                return Ok(Place { mounts: Some(mounts), ..in_root });
            }
        }
        let table = self.namespaces.at(tx)?;
        let place = Place::find(&table, &named, &request.path, request.operation)?;
        check_unlocked(&table, &place.namespace, place.path.as_str())?;
        self.enter(tx, place.namespace.id()?)?;
        Ok(place)
    }

    /// Takes the transaction into a namespace.
    pub(crate) fn enter(&self, tx: &mut Transaction, id: NamespaceId) -> Result<(), Error> {
        self.namespaces.enter(&self.barrier, tx, id)
    }

    /// How many bytes at the beginning of `path` name namespaces, as far as this node has heard: doors
    /// that look at paths then look at the rest. `named` is the namespace that the client names beside.
    pub fn namespace_bytes(&self, named: &str, path: &str) -> usize {
        let table = self.namespaces.current();
        let Ok(named) = check_name(named) else { return 0 };
        if table.is_empty() || (named.is_empty() && self.mounts.current().find(path).is_some()) {
            return 0;
        }
        let whole = [named.as_str(), path].concat();
        let (_, rest) = table.split(&whole);
        path.len().saturating_sub(rest.len())
    }

    /// What serves a place in this transaction's view, which is in its namespace.
    pub(crate) fn target_of(
        &self,
        place: &Place<'_>,
        operation: Operation,
        tx: &mut Transaction,
    ) -> Result<Target, Error> {
        if place.is_nowhere {
            return Err(not_found());
        }
        let mounts = place.mounts.clone().map_or_else(|| self.mounts.at(tx), Ok)?;
        mounts.route(&place.path, operation, &self.engines)
    }

    /// The same as far as this node has heard, for what needs no authority: where a request runs, and
    /// what it is called.
    pub(crate) fn known_target(
        &self,
        namespace: &str,
        path: &str,
        operation: Operation,
    ) -> Result<(Place<'static>, Result<Target, Error>), Error> {
        let named = check_name(namespace)?;
        let canonical = CanonicalPath::new(path, operation)?;
        let root = self.mounts.current();
        if named.is_empty()
            && (routes::is_own(canonical.as_str()) || root.find(canonical.as_str()).is_some())
        {
            let target = root.route(&canonical, operation, &self.engines);
            return Ok((Place::in_root(Cow::Owned(canonical), false), target));
        }
        let place = Place::find(&self.namespaces.current(), &named, path, operation)?;
        let target =
            match self.mounts.current_in(place.namespace.id()?).filter(|_| !place.is_nowhere) {
                Some(table) => table.route(&place.path, operation, &self.engines),
                None if routes::is_own(place.path.as_str()) => {
                    root.route(&place.path, operation, &self.engines)
                }
                None => Err(errors::no_handler(place.path.as_str())),
            };
        Ok((place, target))
    }
}

/// Refuses a path of a namespace that is locked, or is below one that is. What ends a lock goes through.
pub(crate) fn check_unlocked(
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

/// Ends the lock of the namespace that it stands in, or of one below.
pub(crate) const UNLOCK_PATH: &str = "sys/namespaces/api-lock/unlock";

#[cfg(test)]
mod tests {
    use super::*;

    /// THREATS row 39: one spelling is one namespace, and nothing means a namespace above.
    #[test]
    fn row_039_a_namespace_is_what_it_says_or_refused() {
        for root in ["", "/", "root", "root/", "/root/"] {
            assert_eq!(check_name(root).unwrap(), "", "{root:?}");
        }
        for team in ["team", "team/", "/team", "/team/"] {
            assert_eq!(check_name(team).unwrap(), "team/");
        }
        assert_eq!(check_name("team/root").unwrap(), "team/root/", "which is none: it has no name");
        for bad in ["..", ".", "//", "team//", "team//a", "team/..", "a/%2e%2e", "a\\..", "a\0"] {
            assert!(check_name(bad).is_err(), "{bad:?}");
        }
    }
}
