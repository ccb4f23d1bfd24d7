//! The requests that a review evaluates without sending them.

use std::borrow::Cow;

use conclave_barrier::NamespaceId;
use conclave_kernel::authorization::letter_case;
use conclave_kernel::canonical::CanonicalPath;
use conclave_kernel::help::NODE_ROUTES;
use conclave_kernel::mounts::MountTable;
use conclave_kernel::routing::Target;
use conclave_kernel::{Error, Kernel};
use conclave_mount::Route;
use conclave_policy::{AccessRequest, Acl, Capability, Permission};

use crate::evaluator::layers;
use crate::reader::Reader;

/// One capability on one path, routed as its request would be.
pub(crate) struct Probe {
    pub(crate) path: CanonicalPath,
    pub(crate) capability: Capability,
    pub(crate) needs_sudo: bool,
    target: Option<Target>,
    ignores_case: bool,
}

impl Probe {
    pub(crate) fn new(
        kernel: &Kernel,
        mounts: &MountTable,
        path: &str,
        capability: Capability,
    ) -> Result<Self, Error> {
        let operation = conclave_sys_api::operation_of(capability);
        let path = CanonicalPath::new(path, operation)?;
        let target = Target::find(kernel, mounts, &path, operation).ok();
        let needs_sudo = target.as_ref().is_some_and(Target::needs_sudo);
        let ignores_case = matches!(&target, Some(Target::Mount { engine, path, .. }) if engine.fold_case(path).is_some());
        Ok(Self { path, capability, needs_sudo, target, ignores_case })
    }

    /// The route that would serve the request; `None` if the capability is of no use on this path.
    pub(crate) fn route(&self) -> Option<&Route> {
        let route = match &self.target {
            Some(Target::System { route, serves: true, .. }) => Some(&route.route),
            Some(Target::Mount { route: Some(route), .. }) => Some(*route),
            _ => NODE_ROUTES.iter().find(|route| {
                route.pattern == self.path.as_str()
                    && route.operations.contains(&conclave_sys_api::operation_of(self.capability))
            }),
        };
        route.filter(|route| route.creates || self.capability != Capability::Create)
    }

    /// Evaluates the request. `namespace` is that of the path.
    pub(crate) fn check<'a>(
        &self,
        reader: &mut Reader<'_>,
        namespace: NamespaceId,
        acl: &'a Acl,
    ) -> Result<Option<Permission<'a>>, Error> {
        let (path, capability) = (self.path.as_str(), self.capability);
        let request =
            AccessRequest { needs_sudo: self.needs_sudo, ..AccessRequest::new(path, capability) };
        if !self.ignores_case {
            return Ok(acl.permission(&request, &[]));
        }
        let variants: Vec<Cow<'_, str>> =
            reader.kernel.in_namespace(&mut reader.tx, namespace, |tx| {
                layers(acl)
                    .map(|acl| {
                        letter_case::for_policy(acl, path, self.target.as_ref(), capability, tx)
                    })
                    .collect()
            })?;
        Ok(acl.permission(&AccessRequest { path: &variants[0], ..request }, &variants[1..]))
    }
}

/// The requests that use `path`. A KV version 2 secret's name stands for all paths that read or
/// change it. If no route serves the path, all capabilities are returned.
pub(crate) fn for_path(
    kernel: &Kernel,
    mounts: &MountTable,
    path: &str,
    capabilities: &[Capability],
) -> Result<Vec<Probe>, Error> {
    let mut probes = Vec::new();
    let expanded =
        kv_paths(kernel, mounts, path).unwrap_or_else(|| vec![(path.to_owned(), &OPERATIONS[..])]);
    for (path, useful) in expanded {
        for &capability in useful {
            if capabilities.contains(&capability) && (capability.lists() || !path.ends_with('/')) {
                probes.push(Probe::new(kernel, mounts, &path, capability)?);
            }
        }
    }
    if probes.iter().any(|probe| probe.route().is_some()) {
        probes.retain(|probe| probe.route().is_some());
    }
    Ok(probes)
}

fn kv_paths(
    kernel: &Kernel,
    mounts: &MountTable,
    path: &str,
) -> Option<Vec<(String, &'static [Capability])>> {
    use Capability::{Delete, List, Patch, Scan, Update};
    let mount = mounts.find(path)?;
    let engine = kernel.engines.of(mount).ok()?;
    let name = path.strip_prefix(&mount.path)?;
    let is_route = |route: &Route| match route.pattern.split_once('*') {
        Some((prefix, _)) => name.starts_with(prefix),
        None => name == route.pattern,
    };
    if !engine.serves_versioned_secrets(&mount.options)
        || engine.routes(&mount.options).iter().any(is_route)
    {
        return None;
    }
    let prefixes: &[(&str, &'static [Capability])] = match path.ends_with('/') {
        true => &[("metadata", &[List, Scan]), ("detailed-metadata", &[List, Scan])],
        false => &[
            ("data", &OPERATIONS),
            ("metadata", &[Update, Patch, Delete]),
            ("delete", &[Update]),
            ("undelete", &[Update]),
            ("destroy", &[Update]),
        ],
    };
    Some(
        prefixes
            .iter()
            .map(|&(prefix, useful)| (format!("{}{prefix}/{name}", mount.path), useful))
            .collect(),
    )
}

/// Evaluates a capability on an example of a pattern, without routing it.
pub(crate) fn on_example<'a>(
    acl: &'a Acl,
    path: &str,
    capability: Capability,
) -> Option<Permission<'a>> {
    acl.permission(&AccessRequest::new(&request_path(path, capability)?, capability), &[])
}

/// The path as a request has it: only that of a LIST or SCAN ends in a slash.
pub(crate) fn request_path(path: &str, capability: Capability) -> Option<Cow<'_, str>> {
    match (capability.lists(), path.ends_with('/')) {
        (true, false) => Some([path, "/"].concat().into()),
        (false, true) => None,
        _ => Some(path.into()),
    }
}

/// All capabilities but `deny`.
pub(crate) fn grantable() -> impl Iterator<Item = Capability> {
    OPERATIONS.into_iter().chain([Capability::Subscribe, Capability::Recover, Capability::Sudo])
}

/// The capabilities that correspond to an operation.
pub(crate) const OPERATIONS: [Capability; 7] = [
    Capability::Read,
    Capability::Create,
    Capability::Update,
    Capability::Patch,
    Capability::Delete,
    Capability::List,
    Capability::Scan,
];
