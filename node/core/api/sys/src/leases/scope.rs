//! Which namespaces' leases a request covers.
//!
//! A deleted namespace has no API of its own, so its leases belong to its nearest live ancestor.
//! Ancestry follows IDs: a new namespace with the same name inherits nothing.

use std::sync::Arc;

use conclave_barrier::NamespaceId;
use conclave_kernel::endpoint::Context;
use conclave_kernel::leases::Origin;
use conclave_kernel::namespaces::{NamespaceRecord, NamespaceTable};
use conclave_kernel::{Error, Kernel};
use conclave_mount::fields::Boolean;
use conclave_policy::{AccessRequest, Acl, Capability};

pub(super) struct Scope<'a> {
    table: Arc<NamespaceTable>,
    id: NamespaceId,
    here: &'a NamespaceRecord,
    /// The caller's ACL and the request's path, if child namespaces are included.
    children: Option<(&'a Acl, &'a str)>,
}

impl<'a> Scope<'a> {
    /// The request's namespace, and those that were deleted from it.
    pub(super) fn own(cx: &mut Context<'a>) -> Result<Self, Error> {
        let (table, here) = (cx.kernel.namespaces.at(cx.tx)?, &*cx.call.location.namespace);
        Ok(Self { table, id: cx.tx.namespace(), here, children: None })
    }

    /// Like [`Self::own`], with descendants if the query has `include_child_namespaces`.
    pub(super) fn requested(cx: &mut Context<'a>) -> Result<Self, Error> {
        let sent = cx.request.query.get("include_child_namespaces");
        let flag = sent.map(|text| serde_json::from_value(text.as_str().into())).transpose();
        let flag =
            flag.map_err(|_| Error::invalid("'include_child_namespaces' must be true or false"))?;
        let children =
            flag.is_some_and(|Boolean(flag)| flag).then_some((&**cx.acl(), &*cx.request.path));
        Ok(Self { children, ..Self::own(cx)? })
    }

    /// The mounts in scope that have pending revocations.
    pub(super) fn origins(&self, kernel: &Kernel) -> Result<Vec<Origin>, Error> {
        Origin::all(kernel, |id| self.contains(id))
    }

    /// The live descendants in scope.
    pub(super) fn children(&self) -> impl Iterator<Item = &Arc<NamespaceRecord>> {
        let below = self.children.map(|_| self.table.below(&self.here.path));
        below.into_iter().flatten().filter(|child| self.includes(child))
    }

    /// The deleted namespaces in scope, with their relative paths.
    pub(super) fn deleted(&self) -> impl Iterator<Item = (NamespaceId, &str)> {
        let deleted = self.table.removed();
        let deleted = deleted.filter_map(|one| Some((one.id().ok()?, one.below(&self.here.path)?)));
        deleted.filter(|(id, _)| self.contains(*id))
    }

    /// Whether a namespace was deleted.
    pub(super) fn is_deleted(&self, id: NamespaceId) -> bool {
        id != NamespaceId::ROOT && self.table.path_of(id).is_none()
    }

    /// A mount's namespace, relative to the request's.
    pub(super) fn relative<'o>(&self, origin: &'o Origin) -> &'o str {
        origin.namespace_path().strip_prefix(&self.here.path).unwrap_or_default()
    }

    /// A namespace's path, relative to the request's.
    pub(super) fn path_of(&self, id: NamespaceId) -> &str {
        self.table.by_id(id).and_then(|one| one.below(&self.here.path)).unwrap_or_default()
    }

    pub(super) fn contains(&self, mut id: NamespaceId) -> bool {
        while let Some(namespace) = self.table.by_id(id) {
            if !namespace.removed {
                return id == self.id || self.includes(namespace);
            }
            id = namespace.parent().unwrap_or(NamespaceId::ROOT);
        }
        // Leases of namespaces that earlier versions erased belong to the root namespace.
        self.id == NamespaceId::ROOT
    }

    /// A descendant is omitted if it is locked, or if the caller may not read the same path there.
    fn includes(&self, child: &NamespaceRecord) -> bool {
        let found = self.children.zip(child.below(&self.here.path));
        found.is_some_and(|((acl, path), below)| {
            let path = [below, path].concat();
            self.table.lock_on(child).is_none()
                && acl.decide(&AccessRequest::new(&path, Capability::Read)).allowed
        })
    }
}
