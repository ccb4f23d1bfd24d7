//! The requests that a review evaluates without sending them.

use std::borrow::Cow;
use std::collections::BTreeSet;

use conclave_barrier::NamespaceId;
use conclave_kernel::authorization::letter_case;
use conclave_kernel::canonical::CanonicalPath;
use conclave_kernel::help::NODE_ROUTES;
use conclave_kernel::mounts::MountTable;
use conclave_kernel::routing::Target;
use conclave_kernel::{Error, Kernel};
use conclave_mount::Route;
use conclave_policy::{AccessRequest, Acl, Capability, Permission};

use crate::declared::Declared;
use crate::evaluator::layers;
use crate::pattern::{self, OTHER_NAME};
use crate::reader::Reader;

/// One capability on one path, routed as its request would be.
pub(crate) struct Probe {
    pub(crate) path: CanonicalPath,
    pub(crate) capability: Capability,
    pub(crate) needs_sudo: bool,
    /// The pattern of which `path` is an example, if a parameter can have any value.
    pattern: Option<String>,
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
        Ok(Self { path, capability, needs_sudo, pattern: None, target, ignores_case })
    }

    /// Creates a probe for a pattern with wildcards. Its example path represents all paths of the
    /// pattern that no rule treats specially.
    pub(crate) fn for_pattern(
        kernel: &Kernel,
        mounts: &MountTable,
        pattern: &str,
        capability: Capability,
    ) -> Result<Self, Error> {
        let probe = Self::new(kernel, mounts, &pattern::examples(pattern, 1)[0], capability)?;
        Ok(Self { pattern: Some(pattern.into()), ..probe })
    }

    /// Returns the pattern that the probe represents, or its path if it has none.
    pub(crate) fn pattern(&self) -> &str {
        self.pattern.as_deref().unwrap_or(self.path.as_str())
    }

    /// Returns further example paths of the probe's pattern: one for each rule of the ACL that
    /// grants something on only a part of it.
    pub(crate) fn special_cases(&self, acl: &Acl, base: &str) -> Vec<String> {
        let Some(pattern) = &self.pattern else { return Vec::new() };
        examples(layers(acl), base, pattern).split_off(1)
    }

    /// Creates the probe for one of the [`Self::special_cases`]. Returns `None` if the path is
    /// invalid, or this probe's route does not serve it.
    pub(crate) fn narrowed(
        &self,
        kernel: &Kernel,
        mounts: &MountTable,
        path: &str,
    ) -> Option<Self> {
        let probe = Self::new(kernel, mounts, path, self.capability).ok()?;
        let segments = path.split('/').map(|it| if it == OTHER_NAME { "+" } else { it });
        let pattern = Some(Vec::from_iter(segments).join("/"));
        (probe.route()?.pattern == self.route()?.pattern).then_some(Self { pattern, ..probe })
    }

    pub(crate) fn is_served_by(&self, it: &Declared) -> bool {
        conclave_sys_api::operation_of(self.capability) == it.operation
            && self.route().is_some_and(|route| route.pattern == it.route.pattern)
    }

    /// Returns the route that would serve the request, or `None` if the capability is of no use on
    /// this path.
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

    /// Evaluates the probe's request against `acl`. Returns the permission, or `None` if the
    /// request is denied. `namespace` is the namespace of the probe's path.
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

/// Builds example paths: first one of `pattern`, and then one of its overlap with each granting
/// rule. `base` is the path of the pattern's namespace, relative to that of the rules.
pub(crate) fn examples<'a>(
    acls: impl Iterator<Item = &'a Acl>,
    base: &str,
    pattern: &str,
) -> Vec<String> {
    let (whole, mut examples) = ([base, pattern].concat(), pattern::examples(pattern, 1));
    let rules = acls.flat_map(Acl::rules).filter(|rule| rule.grant.capabilities.grants_any());
    let parts = rules.filter_map(|rule| pattern::intersect(&rule.pattern.text(), &whole));
    let mut others =
        BTreeSet::from_iter(parts.flat_map(|it| pattern::examples(&it[base.len()..], 1)));
    others.remove(&examples[0]);
    examples.extend(others);
    examples
}

/// Evaluates `capability` on an example path against `acl`, without routing the request. Returns
/// `None` if it is denied, or does not apply to a folder's path.
pub(crate) fn on_example<'a>(
    acl: &'a Acl,
    path: &str,
    capability: Capability,
) -> Option<Permission<'a>> {
    acl.permission(&AccessRequest::new(&request_path(path, capability)?, capability), &[])
}

/// Returns the path in the form that a request with this capability has: only that of a LIST or
/// SCAN ends in a slash. Returns `None` for a folder with any other capability.
pub(crate) fn request_path(path: &str, capability: Capability) -> Option<Cow<'_, str>> {
    match (capability.lists(), path.ends_with('/')) {
        (true, false) => Some([path, "/"].concat().into()),
        (false, true) => None,
        _ => Some(path.into()),
    }
}

/// Returns all capabilities except `deny`.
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
