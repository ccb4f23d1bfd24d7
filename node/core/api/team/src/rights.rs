//! What the caller's policies allow, for responses that leave out the rest.

use std::sync::Arc;

use conclave_kernel::endpoint::Context;
use conclave_kernel::{Error, authorization};
use conclave_policy::{AccessRequest, Acl, Capability, Decision, Usage};

/// The caller's ACL, with the values for its usage conditions.
pub(crate) struct Rights {
    pub(crate) acl: Arc<Acl>,
    usage: Usage,
}

impl Rights {
    pub(crate) fn of(cx: &mut Context<'_>) -> Result<Self, Error> {
        let usage = authorization::usage(cx.kernel, cx.call.request, &cx.caller()?.record, cx.tx)?;
        Ok(Self { acl: cx.acl().clone(), usage })
    }

    pub(crate) fn may(&self, capability: Capability, path: &str) -> bool {
        self.decide(capability, path).allowed
    }

    /// Whether a deny rule or an unmet condition prevents the caller from reading `path`. It is
    /// false for a path that their policies merely do not mention.
    pub(crate) fn is_barred_from(&self, path: &str) -> bool {
        self.acl.denies(path) && !self.may(Capability::Read, path)
    }

    /// Evaluates the caller's ACL for a request that has no parameters, wrapping or approvals.
    pub(crate) fn decide(&self, capability: Capability, path: &str) -> Decision<'_> {
        let request = AccessRequest::new(path, capability);
        self.acl.decide(&AccessRequest { usage: Some(&self.usage), ..request })
    }
}
