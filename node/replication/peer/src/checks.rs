//! Both ends of the `Checks` service.

use std::time::Duration;

use conclave_proto::v1;
use conclave_proto::v1::checks_client::ChecksClient;
use conclave_proto::v1::checks_server::Checks;
use conclave_raft::Target;
use tonic::{Code, Request, Response, Status};

use crate::TonicTransport;
use crate::access::Kind;
use crate::service::PeerService;

/// Why a member's checks did not run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ChecksError {
    /// The connection failed, or the time ran out.
    #[error("it does not respond")]
    Unreachable,
    /// It lacks the service.
    #[error("it runs an earlier version; finish the upgrade")]
    Unsupported,
    /// It is quarantined or has lost its data, or the caller has only just joined.
    #[error("it does not accept the calling node as a member; see its status")]
    Refused,
}

/// Makes a member run its own checks.
///
/// # Errors
/// See [`ChecksError`].
pub async fn run_checks(
    transport: &TonicTransport,
    target: &Target,
    request: v1::ChecksRequest,
    limit: Duration,
) -> Result<v1::ChecksReply, ChecksError> {
    let (channel, ports) = transport.forward_channel(target).ok_or(ChecksError::Unreachable)?;
    let mut client = ChecksClient::new(channel);
    let reply = ports.within(limit, client.run(request)).await;
    match reply.map_err(|_| ChecksError::Unreachable)? {
        Ok(reply) => Ok(reply.into_inner()),
        Err(status) => Err(match status.code() {
            Code::Unimplemented => ChecksError::Unsupported,
            Code::PermissionDenied => ChecksError::Refused,
            _ => ChecksError::Unreachable,
        }),
    }
}

#[tonic::async_trait]
impl Checks for PeerService {
    async fn run(
        &self,
        request: Request<v1::ChecksRequest>,
    ) -> Result<Response<v1::ChecksReply>, Status> {
        self.check(&request, request.get_ref().from, Kind::Raft)?;
        let reply = self.handler.run_checks(request.into_inner());
        reply.map(Response::new).ok_or_else(|| Status::unimplemented("this node has no checks"))
    }
}
