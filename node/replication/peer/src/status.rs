//! The status call, which returns a member's Raft status and its report about itself.

use bytes::Bytes;
use conclave_proto::v1;
use conclave_raft::{PeerError, Target};
use conclave_topology::{HealthReport, Labels, MissingPlugins};
use futures::FutureExt as _;
use futures::future::BoxFuture;

use crate::failure::Failure;
use crate::{TonicTransport, metadata};

/// What a member reports about itself besides its Raft status.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct MemberReport {
    /// The member's labels. `None` if its version has none.
    pub labels: Option<Labels>,
    /// The plugins that it cannot run.
    pub missing_plugins: MissingPlugins,
    /// Its own verdict on its health. `None` if its version has none.
    pub health: Option<HealthReport>,
    /// Its settings that matter when it leads. `None` if its version does not report them.
    pub leader_settings: Option<Vec<String>>,
    /// The settings that members share, encoded by the node. `None` if its version does not report
    /// them, and empty if they are too large.
    pub shared_settings: Option<Bytes>,
}

impl TonicTransport {
    /// Requests a member's status. A member without Raft fails, and reports only its health.
    pub fn member_status(
        &self,
        target: &Target,
        request: v1::StatusRequest,
    ) -> BoxFuture<'static, (Result<v1::StatusReply, PeerError>, MemberReport)> {
        let node_id = target.node_id;
        let decode = move |response: Result<_, Failure>| match response.map(metadata::decode_status)
        {
            Ok((reply, report)) => (Ok(reply), report),
            Err(failure) => {
                let report = match &failure {
                    Failure::Status(status) => metadata::decode_status_refusal(status),
                    _ => MemberReport::default(),
                };
                (Err(failure.into_peer_error(node_id)), report)
            }
        };
        self.call_status(target, request).map(decode).boxed()
    }
}
