//! What a listener hides or refuses, on both protocols.

use http::{Method, Request};

use crate::NodeStatus;
use crate::error::ApiError;

/// A listener's restrictions. The default has none.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Restrictions {
    /// Status responses name no node's address.
    pub redact_addresses: bool,
    /// Status responses do not name the cluster.
    pub redact_cluster_name: bool,
    /// Status responses have no version.
    pub redact_version: bool,
    /// HTTP requests must carry `X-Vault-Request: true`, which a forged request rarely can.
    pub require_request_header: bool,
    /// `sys/metrics` is refused, with or without a token.
    pub disallow_metrics: bool,
    /// `sys/replication/status` is refused.
    pub disable_replication_status: bool,
}

impl Restrictions {
    /// The status as this listener shows it.
    pub(crate) fn redact(self, mut status: NodeStatus) -> NodeStatus {
        if self.redact_addresses {
            status.leader_api_addr.clear();
            status.leader_cluster_addr.clear();
            status.member_api_addrs.clear();
            // The reason can contain peer addresses.
            status.reason.clear();
        }
        if self.redact_cluster_name {
            status.cluster_name.clear();
        }
        status.hides_version |= self.redact_version;
        status
    }

    /// Refuses a disabled path.
    pub(crate) fn check_path(self, path: &str) -> Result<(), ApiError> {
        let is_disabled = (self.disallow_metrics && path == "sys/metrics")
            || (self.disable_replication_status && path == "sys/replication/status");
        if is_disabled {
            return Err(ApiError::denied("this path is disabled on this listener"));
        }
        Ok(())
    }

    /// Refuses an HTTP request without the required header. A CORS preflight cannot carry it.
    pub(crate) fn check_header<B>(self, request: &Request<B>) -> Result<(), ApiError> {
        if !self.require_request_header || request.method() == Method::OPTIONS {
            return Ok(());
        }
        if request.headers().get("x-vault-request").is_some_and(|value| value == "true") {
            return Ok(());
        }
        Err(ApiError::invalid("missing 'X-Vault-Request' header").with_http_status(412))
    }
}
