//! The routes of a mount or of the system API, with their declarations.

use conclave_kernel::mounts::MountRecord;
use conclave_kernel::{Kernel, Operation};
use conclave_mount::Route;
use conclave_mount::effects::{CredentialKind, Effects};
use conclave_policy::Capability;

/// One operation of a route.
#[derive(Clone, Copy)]
pub(crate) struct Declared {
    pub(crate) route: Route,
    pub(crate) operation: Operation,
    pub(crate) effects: Effects,
    /// Whether the route has no declaration, so that `effects` is the most cautious one.
    pub(crate) is_unknown: bool,
}

impl Declared {
    pub(crate) fn of_system(kernel: &Kernel) -> Vec<Self> {
        kernel.routes.iter().map(|it| Self::new(it.route, it.operations[0], it.effects)).collect()
    }

    pub(crate) fn of_mount(kernel: &Kernel, mount: &MountRecord) -> Vec<Self> {
        let Ok(engine) = kernel.engines.of(mount) else { return Vec::new() };
        let mut all = Vec::new();
        for route in engine.routes(&mount.options) {
            for &operation in route.operations {
                let effects = engine.effects(&mount.options, operation, route.pattern);
                all.push(Self::new(*route, operation, effects.copied()));
            }
        }
        all
    }

    fn new(route: Route, operation: Operation, declared: Option<Effects>) -> Self {
        let effects = declared.unwrap_or(Effects::unknown(operation));
        Self { route, operation, effects, is_unknown: declared.is_none() }
    }

    /// Returns the pattern of the object on which the route acts, such as `role/:name`.
    pub(crate) fn object(&self) -> &'static str {
        self.effects.object.unwrap_or(self.route.pattern)
    }

    /// Returns the part of the object's pattern before the first parameter, such as `role/`.
    pub(crate) fn directory(&self) -> &'static str {
        self.object().split([':', '*']).next().unwrap_or_default()
    }

    pub(crate) fn issues(&self, kind: CredentialKind) -> bool {
        self.effects.issues == Some(kind)
    }

    /// Returns the capabilities that can allow a request to this route: that of its operation, and
    /// `create` if it may create its object.
    pub(crate) fn capabilities(&self) -> impl Iterator<Item = Capability> + use<> {
        let creates = self.route.creates && self.operation == Operation::Write;
        std::iter::once(Capability::of(self.operation, true))
            .chain(creates.then_some(Capability::Create))
    }

    /// Returns the route's pattern, with a policy's wildcard (`+` or `*`) in place of each
    /// parameter that `template` does not have.
    pub(crate) fn with_wildcards(&self, template: &str) -> String {
        let segment = |part: &'static str| match part.chars().next() {
            _ if template.split('/').any(|known| known == part) => part,
            Some('*') if self.route.pattern.ends_with(part) => "*",
            Some(':' | '*') => "+",
            _ => part,
        };
        Vec::from_iter(self.route.pattern.split('/').map(segment)).join("/")
    }
}
