//! Both ends of the `Promotion` service.

use std::time::Duration;

use conclave_proto::v1;
use conclave_proto::v1::promotion_client::PromotionClient;
use conclave_proto::v1::promotion_request::Step;
use conclave_proto::v1::promotion_server::Promotion;
use conclave_raft::{PeerError, Target};
use futures::future::BoxFuture;
use futures::{FutureExt as _, TryFutureExt as _};
use tonic::{Request, Response, Status};

use crate::TonicTransport;
use crate::access::Kind;
use crate::failure::Failure;
use crate::service::{PeerService, caller_of};

#[tonic::async_trait]
impl Promotion for PeerService {
    async fn step(
        &self,
        request: Request<v1::PromotionRequest>,
    ) -> Result<Response<v1::PromotionReply>, Status> {
        let caller = caller_of(&request)?;
        let request = request.into_inner();
        let kind = match request.step {
            // A former member must learn that a cluster exists without it.
            Some(Step::Survey(_) | Step::Poll(_)) => Kind::Handshake,
            Some(Step::Lead(_) | Step::Prepare(_)) => Kind::Raft,
            Some(Step::LostWrites(_)) | None => Kind::Member,
        };
        if kind != Kind::Handshake || !self.access.has_conflicting_id(&caller, request.from) {
            self.access.check(&caller, request.from, kind)?;
        }
        self.handler.promotion_step(request).await.map(Response::new)
    }
}

impl conclave_promotion::Transport for TonicTransport {
    fn send(
        &self,
        target: &Target,
        request: v1::PromotionRequest,
        limit: Duration,
    ) -> BoxFuture<'static, Result<v1::PromotionReply, PeerError>> {
        let (node_id, connection) = (target.node_id, self.forward_channel(target));
        let call = async move {
            let (channel, ports) = connection.ok_or(Failure::NoPin)?;
            let mut client = PromotionClient::new(channel);
            let reply = ports.within(limit, client.step(request)).await;
            reply.map_err(|_| Failure::TimedOut)?.map(Response::into_inner).map_err(Failure::Status)
        };
        call.map_err(move |failure: Failure| failure.into_peer_error(node_id)).boxed()
    }
}
