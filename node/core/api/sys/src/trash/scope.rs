//! A caller's view of one namespace's trash: which entries it has, and what the caller may do.

use std::sync::Arc;

use conclave_barrier::Transaction;
use conclave_kernel::call::Call;
use conclave_kernel::endpoint::Context;
use conclave_kernel::mounts::{MountRecord, MountStorage};
use conclave_kernel::namespaces::NamespaceRecord;
use conclave_kernel::system_route::is_system_path;
use conclave_kernel::trash::Entry;
use conclave_kernel::{Error, ErrorCode, Kernel, authorization, errors, transaction};
use conclave_mount::Storage;
use conclave_mount::trash::{Action, Item, Trash, directory};
use conclave_policy::{AccessRequest, Acl, Capability, Factor, Usage};
use conclave_routes::trash::Kind;

use super::object::Objects;
use super::report::HIDDEN;
use super::{index, kinds};

/// The most entries that one listing or look-up reads.
pub(super) const EXAMINED_MAX: usize = 10_000;

#[derive(Clone)]
pub(super) struct Scope<'a> {
    pub(super) kernel: &'a Kernel,
    pub(super) call: &'a Call<'a>,
    pub(super) namespace: NamespaceRecord,
    pub(super) acl: Arc<Acl>,
    /// A mount that is being restored. Its secrets and keys are visible already.
    pub(super) pending_mount: Option<Arc<MountRecord>>,
    pub(super) first_unexpired: String,
    usage: Arc<Usage>,
    /// The approvals that the request has received, or that a previewed restore would need.
    approved: Vec<Factor>,
}

/// An entry that can be restored.
pub(super) struct Found {
    pub(super) entry: Entry,
    /// Its path in the namespace. That of a secret or key follows its mount.
    pub(super) path: String,
    /// Set for a secret or key.
    pub(super) owner: Option<Owner>,
}

/// The mount of a secret or key, and its engine's hooks.
#[derive(Clone)]
pub(super) struct Owner {
    pub(super) mount: Arc<MountRecord>,
    pub(super) hooks: &'static dyn Trash,
}

impl Owner {
    pub(super) fn new(kernel: &Kernel, mount: Arc<MountRecord>) -> Option<Self> {
        let hooks = kernel.engines.of(&mount).ok()?.trash().unwrap_or(&Objects);
        (!mount.is_built_in()).then_some(Self { mount, hooks })
    }
}

pub(super) fn item_of(entry: &Entry) -> Item<'_> {
    Item::new(&entry.kind, &entry.name, &entry.id)
}

impl<'a> Scope<'a> {
    /// Creates the caller's view of the trash in the request's namespace.
    pub(super) fn of(cx: &mut Context<'a>) -> Result<Self, Error> {
        let (kernel, call) = (cx.kernel, cx.call);
        let mut approved = cx.approvals().to_vec();
        let usage = authorization::usage(kernel, call.request, &cx.caller()?.record, cx.tx)?;
        let own = AccessRequest {
            usage: Some(&usage),
            ..AccessRequest::new(call.location.path.as_str(), Capability::Update)
        };
        if call.request.operation.reads() && cx.route.pattern.starts_with("sys/trash/") {
            approved.extend(cx.acl().required_factors(&own, &[]).unwrap_or_default());
        }
        Ok(Self {
            approved,
            kernel,
            call,
            namespace: NamespaceRecord::clone(&call.location.namespace),
            acl: cx.acl().clone(),
            pending_mount: None,
            first_unexpired: index::first_unexpired(cx.tx, call.now_ms)?,
            usage: Arc::new(usage),
        })
    }

    /// Loads an entry, unless it has expired, its mount is disabled, or a later write superseded it.
    pub(super) fn load(&self, tx: &mut Transaction, id: &str) -> Result<Option<Found>, Error> {
        let entry = index::load(tx, id)?.filter(|entry| entry.id >= self.first_unexpired);
        let Some(entry) = entry else { return Ok(None) };
        if entry.mount.is_empty() {
            return Ok(Some(Found { path: entry.name.clone(), entry, owner: None }));
        }
        let table = self.kernel.mounts.at(tx)?;
        let pending = self.pending_mount.as_ref().filter(|mount| mount.id == entry.mount);
        let mount = table.by_id(&entry.mount).or(pending).cloned();
        let Some(owner) = mount.and_then(|mount| Owner::new(self.kernel, mount)) else {
            return Ok(None);
        };
        if !owner.hooks.is_restorable(&mut MountStorage::new(tx, &owner.mount), &item_of(&entry))? {
            return Ok(None);
        }
        let path = [owner.mount.path.as_str(), &entry.name].concat();
        Ok(Some(Found { entry, path, owner: Some(owner) }))
    }

    /// Returns the IDs of up to `limit` restorable entries at `path`, newest first, or only `id` if
    /// that is set. Fails if there are none.
    pub(super) fn find(
        &self,
        tx: &mut Transaction,
        path: &str,
        id: Option<&str>,
        limit: usize,
    ) -> Result<Vec<String>, Error> {
        let tx = &mut transaction::aside(&self.kernel.barrier, tx);
        if path.is_empty() {
            return self.find_by_id(tx, id);
        }
        let mut names = index::children(tx, &format!("objects/{path}"))?;
        let (table, mut hint) = (self.kernel.mounts.at(tx)?, None);
        if let Some(Owner { mount, .. }) =
            table.find(path).and_then(|mount| Owner::new(self.kernel, mount.clone()))
        {
            hint = self.api_path_hint(&mount, path);
            let directory = directory(&path[mount.path.len()..]);
            names.extend(MountStorage::new(tx, &mount).list(&directory, None, usize::MAX)?.names);
        }
        names.retain(|name| !name.ends_with('/') && id.is_none_or(|id| id == name));
        names.sort_unstable();
        let mut found = Vec::new();
        for name in names.into_iter().rev().take(EXAMINED_MAX) {
            if found.len() < limit && self.load(tx, &name)?.is_some() {
                found.push(name);
            }
        }
        if !found.is_empty() {
            return Ok(found);
        }
        let below = self.child_hint(tx, path)?.map(|text| Error::new(ErrorCode::NotFound, text));
        Err(hint.or(below).unwrap_or_else(not_in_trash))
    }

    /// Selects an entry without its path, which may be too long for a request. The rules for that
    /// path still apply.
    fn find_by_id(&self, tx: &mut Transaction, id: Option<&str>) -> Result<Vec<String>, Error> {
        let id = id.filter(|id| {
            (1..=64).contains(&id.len()) && id.bytes().all(|it| it.is_ascii_hexdigit())
        });
        let id = id.ok_or_else(|| Error::invalid("specify a path, or an 'id' from 'sys/trash'"))?;
        let found = self.load(tx, id)?.ok_or_else(not_in_trash)?;
        let path = format!("{}/{}", self.call.location.path.as_str(), found.path);
        let capability = Capability::of(self.call.request.operation, true);
        self.require(capability, &path).map_err(|_| errors::permission_denied())?;
        Ok(vec![found.entry.id])
    }

    /// Whether a rule denies `path`, or has conditions that this request does not meet.
    pub(super) fn denies(&self, capability: Capability, path: &str) -> bool {
        self.acl.denies(path) && !self.acl.decide(&self.access(capability, path)).allowed
    }

    /// Whether the caller is denied every capability on `path`, in which case responses must not
    /// reveal it.
    pub(super) fn hides_path(&self, path: &str) -> bool {
        Capability::ALL.into_iter().all(|capability| self.denies(capability, path))
    }

    /// Returns an API path for a response, or a placeholder if the caller's policies hide it.
    pub(super) fn shown<'p>(&self, path: &'p str) -> &'p str {
        if self.hides_path(path) { HIDDEN } else { path }
    }

    /// Loads the newest unexpired entry at the path of a mount, namespace or object of a system
    /// route.
    pub(super) fn latest(&self, tx: &mut Transaction, path: &str) -> Result<Option<Entry>, Error> {
        let ids = index::children(tx, &format!("objects/{path}"))?.into_iter();
        let id = ids.filter(|id| !id.ends_with('/') && *id >= self.first_unexpired).max();
        id.map_or(Ok(None), |id| index::load(tx, &id))
    }

    /// Creates the same caller's view of another namespace's trash, with the ACL that its token has
    /// there.
    pub(super) fn in_namespace(
        &self,
        tx: &mut Transaction,
        namespace: NamespaceRecord,
    ) -> Result<Self, Error> {
        let caller = self.call.permit.caller.as_ref().ok_or_else(errors::permission_denied)?;
        let tx = &mut transaction::aside(&self.kernel.barrier, tx);
        let acl = authorization::token_acl(
            self.kernel,
            &caller.record,
            &namespace,
            self.call.now_ms,
            tx,
        )?;
        Ok(Self { namespace, acl, ..self.clone() })
    }

    /// Whether the caller's policies hide the entry's name, so that responses must not reveal it.
    pub(super) fn hides(&self, Found { entry, owner, path }: &Found) -> bool {
        let Some(Owner { mount, hooks }) = owner else {
            return self.hides_path(&kinds::api_path(Kind::of(&entry.kind), path));
        };
        let uses = hooks.permissions(&mount.options, &item_of(entry), Action::Rename);
        // Engines list the paths that show the item itself first.
        let mut reads = uses.iter().take_while(|permission| permission.capability == "read");
        reads.any(|read| self.hides_path(&[mount.path.as_str(), &read.path].concat()))
    }

    fn access<'s>(&'s self, capability: Capability, path: &'s str) -> AccessRequest<'s> {
        AccessRequest {
            usage: Some(&self.usage),
            approved: &self.approved,
            ..AccessRequest::new(path, capability)
        }
    }

    /// Returns advice to send the request to a child namespace, if `path` lies inside one. The
    /// advice reveals that namespace, so the caller must be allowed to send the request there.
    pub(super) fn child_hint(
        &self,
        tx: &mut Transaction,
        path: &str,
    ) -> Result<Option<String>, Error> {
        let table = self.kernel.namespaces.at(tx)?;
        let (child, rest) = self.call.location.follow(&table, path);
        let is_inside = rest != path && (!rest.is_empty() || path.ends_with('/'));
        Ok((is_inside && self.call.is_allowed_in(self.kernel, &child.path)).then(|| {
            format!("the namespace {:?} has its own trash; send the request there", child.path)
        }))
    }

    /// Builds a helpful error if `path` has the `data/` or `metadata/` of KV version 2, or a role's
    /// name in the wrong letter case. The trash does not accept such forms, because they would
    /// evade rules on `sys/trash/`.
    fn api_path_hint(&self, mount: &MountRecord, path: &str) -> Option<Error> {
        let (engine, inside) =
            (self.kernel.engines.of(mount).ok()?, path.strip_prefix(&mount.path)?);
        if engine.fold_case(inside).is_some_and(|folded| folded != inside) {
            let text = "the trash has no such entry; this mount stores names in lower case";
            return Some(Error::new(ErrorCode::NotFound, text));
        }
        let (route, _) = inside.split_once('/')?;
        let is_versioned = engine.serves_versioned_secrets(&mount.options);
        let text =
            format!("the trash has no such entry; omit '{route}/' and use {}NAME", mount.path);
        (is_versioned && matches!(route, "data" | "metadata"))
            .then(|| Error::new(ErrorCode::NotFound, text))
    }

    /// Checks that the caller has `capability` on `path`, as the ordinary request would need.
    /// Except for a deletion, a rule with parameter constraints does not suffice, because a restore
    /// has no parameters to check them against.
    pub(super) fn require(&self, capability: Capability, path: &str) -> Result<(), Error> {
        let needs_sudo = path.starts_with("sys/auth/") || path == "sys/remount";
        let access = AccessRequest { needs_sudo, ..self.access(capability, path) };
        let decision = self.acl.decide(&access);
        let is_constrained = capability != Capability::Delete
            && decision.rule.is_some_and(|rule| self.acl.rule(rule).grant.reads_parameters());
        if decision.allowed && !is_constrained {
            return Ok(());
        }
        let sudo = if needs_sudo { " and sudo" } else { "" };
        let route = match is_system_path(path) {
            true => format!("{path:?}"),
            false => "the object itself".to_owned(),
        };
        let constraints = if is_constrained { ", without parameter constraints" } else { "" };
        let needed = format!("{}{sudo} on {route}{constraints}", capability.name());
        Err(Error::new(
            ErrorCode::PermissionDenied,
            format!("permission denied: this also needs {needed}"),
        ))
    }
}

pub(super) fn not_in_trash() -> Error {
    Error::new(
        ErrorCode::NotFound,
        "this namespace's trash has no such entry; see 'sys/trash', and restore a mount or \
         namespace before anything in it",
    )
}
