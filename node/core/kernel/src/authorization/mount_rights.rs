//! Lets an engine check the caller's capabilities on other paths of its mount.

use std::sync::Arc;

use conclave_mount::Rights;
use conclave_policy::{AccessRequest, Acl, Capability, Usage};

use crate::Operation;

pub(crate) struct MountRights {
    pub(crate) acl: Arc<Acl>,
    pub(crate) usage: Option<Arc<Usage>>,
    /// The mount path with a trailing slash.
    pub(crate) mount: String,
}

impl Rights for MountRights {
    fn may(&self, operation: Operation, path: &str) -> bool {
        self.allows(Capability::of(operation, true), path)
    }

    fn may_create(&self, path: &str) -> bool {
        self.allows(Capability::Create, path)
    }

    fn may_send(&self, path: &str, fields: &[(&str, &str)]) -> bool {
        let path = [self.mount.as_str(), path].concat();
        let sent = fields.iter().map(|&(name, value)| (name.into(), value.into())).collect();
        let access = AccessRequest::new(&path, Capability::Update);
        self.acl
            .decide(&AccessRequest {
                parameters: Some(&sent),
                usage: self.usage.as_deref(),
                ..access
            })
            .allowed
    }

    fn may_purge(&self, name: &str) -> bool {
        let path = format!("sys/trash/purge/{}{name}", self.mount);
        let (usage, sent) = (self.usage.as_deref(), serde_json::Map::new());
        let access = AccessRequest::new(&path, Capability::Update);
        self.acl.decide(&AccessRequest { usage, parameters: Some(&sent), ..access }).allowed
    }

    fn is_denied(&self, path: &str) -> bool {
        self.acl.denies(&[self.mount.as_str(), path].concat())
            && !self.allows(Capability::Read, path)
    }

    fn are_parameters_ruled(&self, path: &str) -> bool {
        let path = [self.mount.as_str(), path].concat();
        let rule = self.acl.decide(&AccessRequest::new(&path, Capability::Read)).rule;
        rule.is_some_and(|rule| self.acl.rule(rule).grant.reads_parameters())
    }
}

impl MountRights {
    fn allows(&self, capability: Capability, path: &str) -> bool {
        let path = [self.mount.as_str(), path].concat();
        let usage = self.usage.as_deref();
        self.acl.decide(&AccessRequest { usage, ..AccessRequest::new(&path, capability) }).allowed
    }
}
