//! The `Operator` service: node and cluster administration.

use conclave_mount::fields::Boolean;
use conclave_proto::v1::operator_server::Operator;
use conclave_proto::v1::{
    CreateJoinTokenRequest, CreateJoinTokenResponse, DemoteMemberRequest, DemoteMemberResponse,
    InitRequest, InitResponse, JoinClusterRequest, JoinClusterResponse, MemberStatus,
    MembersRequest, MembersResponse, NodeStatusRequest, NodeStatusResponse, PromoteMemberRequest,
    PromoteMemberResponse, RemoveMemberRequest, RemoveMemberResponse, RestoreSnapshotPart,
    RestoreSnapshotResponse, SaveSnapshotRequest, SealRequest, SealResponse, SnapshotBytes,
    StepDownRequest, StepDownResponse, UnsealRequest,
};
use conclave_routes::status::{Peer, RAFT_CONFIGURATION, RaftConfiguration};
use futures::stream::BoxStream;
use serde::Deserialize;
use tonic::{Request, Response, Status, Streaming, async_trait};
use zeroize::Zeroizing;

use super::context::{Context, CoreCall, split};
use super::{Handlers, snapshot};
use crate::core::Operation;
use crate::error::ApiError;
use crate::join_body::JoinBody;
use crate::{InitRequest as NodeInit, NodeStatus};

#[async_trait]
impl Operator for Handlers {
    type SaveSnapshotStream = BoxStream<'static, Result<SnapshotBytes, Status>>;

    async fn join_cluster(
        &self,
        request: Request<JoinClusterRequest>,
    ) -> Result<Response<JoinClusterResponse>, Status> {
        let (context, message) = split(request)?;
        let allowed = self.dispatcher.check_init_token(&context.headers)?;
        let body = JoinBody {
            join_token: Some(message.join_token),
            leader_api_addr: Some(message.leader_api_addr),
            leader_cluster_addr: Some(message.leader_cluster_addr),
            non_voter: Some(Boolean(message.non_voter)),
        };
        self.dispatcher.join(allowed, body.request()?, context.permit).await?;
        Ok(Response::new(JoinClusterResponse {}))
    }

    async fn promote_member(
        &self,
        request: Request<PromoteMemberRequest>,
    ) -> Result<Response<PromoteMemberResponse>, Status> {
        let (context, PromoteMemberRequest { server_id }) = split(request)?;
        self.change_member(context, "promote", &server_id).await?;
        Ok(Response::new(PromoteMemberResponse {}))
    }

    async fn demote_member(
        &self,
        request: Request<DemoteMemberRequest>,
    ) -> Result<Response<DemoteMemberResponse>, Status> {
        let (context, DemoteMemberRequest { server_id }) = split(request)?;
        self.change_member(context, "demote", &server_id).await?;
        Ok(Response::new(DemoteMemberResponse {}))
    }

    async fn save_snapshot(
        &self,
        request: Request<SaveSnapshotRequest>,
    ) -> Result<Response<Self::SaveSnapshotStream>, Status> {
        let (context, SaveSnapshotRequest {}) = split(request)?;
        snapshot::save(self, context).await
    }

    async fn restore_snapshot(
        &self,
        request: Request<Streaming<RestoreSnapshotPart>>,
    ) -> Result<Response<RestoreSnapshotResponse>, Status> {
        let (context, parts) = split(request)?;
        snapshot::restore(self, context, parts).await
    }

    async fn status(
        &self,
        _request: Request<NodeStatusRequest>,
    ) -> Result<Response<NodeStatusResponse>, Status> {
        let mut response = Response::new(status_message(self.dispatcher.status()));
        // Clients choose the nearest node among those that serve reads.
        let reads = match self.dispatcher.health() {
            (status, _) if self.dispatcher.service.reads_locally() && !status.sealed => "local",
            (_, readiness) if readiness.ready => "linearizable",
            _ => "none",
        };
        let reads = tonic::metadata::MetadataValue::from_static(reads);
        response.metadata_mut().insert("x-conclave-reads", reads);
        Ok(response)
    }

    async fn init(&self, request: Request<InitRequest>) -> Result<Response<InitResponse>, Status> {
        let (context, message) = split(request)?;
        let allowed = self.dispatcher.check_init_token(&context.headers)?;
        let init = NodeInit {
            shares: share_count(message.secret_shares)?,
            threshold: share_count(message.secret_threshold)?,
        };
        let response = self.dispatcher.init(allowed, init, false, context.permit).await?;
        Ok(Response::new(InitResponse {
            keys: response.keys.iter().map(|key| key.to_vec().into()).collect(),
            root_token: response.root_token.to_string(),
        }))
    }

    async fn unseal(
        &self,
        request: Request<UnsealRequest>,
    ) -> Result<Response<NodeStatusResponse>, Status> {
        let (context, message) = split(request)?;
        let (reset, migrate) = (message.reset, message.migrate);
        if message.key.is_empty() && !reset {
            return Err(ApiError::invalid("'key' is required unless 'reset' is set").into());
        }
        let share = Zeroizing::new(Vec::from(message.key));
        let status = self.dispatcher.unseal(share, reset, migrate, context.permit).await?;
        Ok(Response::new(status_message(status)))
    }

    async fn seal(&self, request: Request<SealRequest>) -> Result<Response<SealResponse>, Status> {
        let (context, SealRequest {}) = split(request)?;
        self.call(context, CoreCall::new(Operation::Write, "sys/seal".to_owned())).await?;
        Ok(Response::new(SealResponse {}))
    }

    async fn members(
        &self,
        request: Request<MembersRequest>,
    ) -> Result<Response<MembersResponse>, Status> {
        let (context, MembersRequest {}) = split(request)?;
        let path = RAFT_CONFIGURATION.path(&[]);
        let reply = self.call(context, CoreCall::new(Operation::Read, path)).await?;
        let RaftConfiguration { config } = reply.parse()?;
        let members = config.servers.into_iter().map(member_status).collect();
        Ok(Response::new(MembersResponse {
            members,
            index: config.index,
            epoch: config.epoch,
            backup_key: config.backup_key,
        }))
    }

    async fn create_join_token(
        &self,
        request: Request<CreateJoinTokenRequest>,
    ) -> Result<Response<CreateJoinTokenResponse>, Status> {
        let (context, message) = split(request)?;
        let body = match message.ttl_ms {
            0 => "{}".to_owned(),
            ttl_ms => serde_json::json!({ "ttl_ms": ttl_ms }).to_string(),
        };
        let path = "sys/storage/raft/join-token".to_owned();
        let reply =
            self.call(context, CoreCall::new(Operation::Write, path).with_body(body)).await?;
        let grant: JoinToken = reply.parse()?;
        Ok(Response::new(CreateJoinTokenResponse { token: grant.token, ttl_ms: grant.ttl_ms }))
    }

    async fn remove_member(
        &self,
        request: Request<RemoveMemberRequest>,
    ) -> Result<Response<RemoveMemberResponse>, Status> {
        let (context, RemoveMemberRequest { server_id }) = split(request)?;
        self.change_member(context, "remove-peer", &server_id).await?;
        Ok(Response::new(RemoveMemberResponse {}))
    }

    async fn step_down(
        &self,
        request: Request<StepDownRequest>,
    ) -> Result<Response<StepDownResponse>, Status> {
        let (context, StepDownRequest {}) = split(request)?;
        self.call(context, CoreCall::new(Operation::Write, "sys/step-down".to_owned())).await?;
        Ok(Response::new(StepDownResponse {}))
    }
}

impl Handlers {
    /// Calls a membership route, which takes a server ID and returns no data.
    async fn change_member(
        &self,
        context: Context,
        route: &str,
        server_id: &str,
    ) -> Result<(), ApiError> {
        let body = serde_json::json!({ "server_id": server_id }).to_string();
        let path = format!("sys/storage/raft/{route}");
        self.call(context, CoreCall::new(Operation::Write, path).with_body(body)).await.map(drop)
    }
}

fn share_count(number: u32) -> Result<u8, ApiError> {
    u8::try_from(number).map_err(|_| ApiError::invalid("shares and threshold must be at most 255"))
}

fn status_message(status: NodeStatus) -> NodeStatusResponse {
    let version = status.own_version().to_owned();
    NodeStatusResponse {
        initialized: status.initialized,
        sealed: status.sealed,
        threshold: status.threshold.into(),
        shares: status.shares.into(),
        progress: status.progress.into(),
        nonce: status.nonce,
        version,
        seal_type: status.seal_type,
        seal_migration: status.seal_migration,
        cluster_name: status.cluster_name,
        cluster_id: status.cluster_id,
        node_id: status.node_id,
        node_name: status.node_name,
        leader_id: status.leader_id,
        leader_api_addr: status.leader_api_addr,
        leader_cluster_addr: status.leader_cluster_addr,
        term: status.term,
        committed_index: status.committed_index,
        applied_index: status.applied_index,
        member_api_addrs: status.member_api_addrs,
        reason: status.reason,
    }
}

fn member_status(peer: Peer) -> MemberStatus {
    let reachable = peer.health.is_some();
    let health = peer.health.unwrap_or_default();
    MemberStatus {
        node_id: peer.raft_id,
        name: peer.node_id,
        cluster_addr: peer.address,
        api_addr: peer.api_addr,
        leader: peer.leader,
        voter: peer.voter,
        reachable,
        sealed: health.sealed,
        applied_index: health.applied_index,
        state_hash: hex::decode(health.state_hash).unwrap_or_default().into(),
        unfit: health.unfit,
    }
}

#[derive(Deserialize)]
struct JoinToken {
    token: String,
    ttl_ms: u64,
}
