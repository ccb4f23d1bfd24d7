//! The `Operator` service.

use std::io::{self, Write as _};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use conclave_proto::v1::operator_server::Operator;
use conclave_proto::v1::restore_snapshot_part::Part;
use conclave_proto::v1::{self, MemberStatus, NodeStatusResponse, SnapshotBytes};
use conclave_routes::status::{
    Peer, RAFT_CONFIGURATION, RaftConfiguration, SEAL_STATUS, SealStatus,
};
use flate2::write::GzDecoder;
use http::Method;
use http_body_util::{BodyDataStream, BodyExt, StreamBody};
use hyper::body::{Frame, Incoming};
use serde_json::json;
use tonic::body::Body;
use tonic::codegen::tokio_stream::{Stream, StreamExt};
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status, Streaming, async_trait};

use super::reply::{number, text, texts, typed, value};
use super::secrets::Reply;
use super::{Call, Rest};
use crate::connect::describe;

#[async_trait]
impl Operator for Rest {
    type SaveSnapshotStream = Download;

    async fn status(&self, request: Request<v1::NodeStatusRequest>) -> Reply<NodeStatusResponse> {
        self.node_status(request.into_parts().0).await
    }

    async fn init(&self, request: Request<v1::InitRequest>) -> Reply<v1::InitResponse> {
        let (metadata, _, v1::InitRequest { secret_shares, secret_threshold }) =
            request.into_parts();
        let body = json!({"secret_shares": secret_shares, "secret_threshold": secret_threshold});
        let reply = self.json(Call::put("sys/init", metadata, &body).without_namespace()).await?;
        let created = value(&reply.data);
        let keys = texts(&created["keys"]).into_iter().chain(texts(&created["recovery_keys"]));
        let keys = keys.map(|key| hex::decode(key).unwrap_or_default().into()).collect();
        Ok(Response::new(v1::InitResponse { keys, root_token: text(&created["root_token"]) }))
    }

    async fn unseal(&self, request: Request<v1::UnsealRequest>) -> Reply<NodeStatusResponse> {
        let (metadata, _, message) = request.into_parts();
        let mut body = json!({"key": hex::encode(message.key), "reset": message.reset});
        if message.migrate {
            body["migrate"] = true.into();
        }
        let call = Call::put("sys/unseal", metadata.clone(), &body).without_namespace();
        self.json(call).await?;
        self.node_status(metadata).await
    }

    async fn seal(&self, request: Request<v1::SealRequest>) -> Reply<v1::SealResponse> {
        self.json(Call::put("sys/seal", request.into_parts().0, &json!({}))).await?;
        Ok(Response::new(v1::SealResponse {}))
    }

    async fn step_down(
        &self,
        request: Request<v1::StepDownRequest>,
    ) -> Reply<v1::StepDownResponse> {
        self.json(Call::put("sys/step-down", request.into_parts().0, &json!({}))).await?;
        Ok(Response::new(v1::StepDownResponse {}))
    }

    async fn remove_member(
        &self,
        request: Request<v1::RemoveMemberRequest>,
    ) -> Reply<v1::RemoveMemberResponse> {
        self.change_member("remove-peer", request.map(|message| message.server_id)).await
    }

    async fn promote_member(
        &self,
        request: Request<v1::PromoteMemberRequest>,
    ) -> Reply<v1::PromoteMemberResponse> {
        self.change_member("promote", request.map(|message| message.server_id)).await
    }

    async fn demote_member(
        &self,
        request: Request<v1::DemoteMemberRequest>,
    ) -> Reply<v1::DemoteMemberResponse> {
        self.change_member("demote", request.map(|message| message.server_id)).await
    }

    async fn members(&self, request: Request<v1::MembersRequest>) -> Reply<v1::MembersResponse> {
        let call = Call::new(Method::GET, RAFT_CONFIGURATION.pattern, request.into_parts().0);
        let RaftConfiguration { config } = typed(&self.json(call).await?.data)?;
        Ok(Response::new(v1::MembersResponse {
            members: config.servers.into_iter().map(member).collect(),
            index: config.index,
            epoch: config.epoch,
            backup_key: config.backup_key,
        }))
    }

    async fn create_join_token(
        &self,
        request: Request<v1::CreateJoinTokenRequest>,
    ) -> Reply<v1::CreateJoinTokenResponse> {
        let (metadata, _, v1::CreateJoinTokenRequest { ttl_ms }) = request.into_parts();
        let body = if ttl_ms == 0 { json!({}) } else { json!({"ttl_ms": ttl_ms}) };
        let reply = self.json(Call::put("sys/storage/raft/join-token", metadata, &body)).await?;
        let created = value(&reply.data);
        let (token, ttl_ms) = (text(&created["token"]), number(&created["ttl_ms"]));
        Ok(Response::new(v1::CreateJoinTokenResponse { token, ttl_ms }))
    }

    async fn join_cluster(
        &self,
        request: Request<v1::JoinClusterRequest>,
    ) -> Reply<v1::JoinClusterResponse> {
        let (metadata, _, message) = request.into_parts();
        let body = json!({
            "join_token": message.join_token,
            "leader_cluster_addr": message.leader_cluster_addr,
            "leader_api_addr": message.leader_api_addr,
            "non_voter": message.non_voter,
        });
        self.json(Call::put("sys/storage/raft/join", metadata, &body).without_namespace()).await?;
        Ok(Response::new(v1::JoinClusterResponse {}))
    }

    async fn save_snapshot(&self, request: Request<v1::SaveSnapshotRequest>) -> Reply<Download> {
        let call = Call::new(Method::GET, "sys/storage/raft/snapshot", request.into_parts().0);
        let chunks = self.send(call).await?.into_body().into_data_stream();
        Ok(Response::new(Download { chunks, gzip: GzDecoder::new(io::sink()) }))
    }

    async fn restore_snapshot(
        &self,
        request: Request<Streaming<v1::RestoreSnapshotPart>>,
    ) -> Reply<v1::RestoreSnapshotResponse> {
        let (metadata, _, mut parts) = request.into_parts();
        let path = match parts.message().await?.and_then(|first| first.part) {
            Some(Part::Start(start)) if start.force => "sys/storage/raft/snapshot-force",
            _ => "sys/storage/raft/snapshot",
        };
        let frames = parts.map(|message| match message?.part {
            Some(Part::Data(data)) => Ok(Frame::data(data)),
            _ => Err(Status::internal("a snapshot part has no data")),
        });
        let body = Body::new(StreamBody::new(frames));
        let reply = self.json(Call { body, ..Call::new(Method::POST, path, metadata) }).await?;
        let epoch = number(&value(&reply.data)["epoch"]);
        Ok(Response::new(v1::RestoreSnapshotResponse { revision: reply.revision, epoch }))
    }
}

impl Rest {
    pub(super) async fn seal_status(&self, metadata: MetadataMap) -> Result<SealStatus, Status> {
        let call = Call::new(Method::GET, SEAL_STATUS.pattern, metadata).without_namespace();
        typed(&self.json(call).await?.data)
    }

    async fn node_status(&self, metadata: MetadataMap) -> Reply<NodeStatusResponse> {
        let seal = self.seal_status(metadata).await?;
        let node = seal.node.unwrap_or_default();
        Ok(Response::new(NodeStatusResponse {
            initialized: seal.initialized,
            sealed: seal.sealed.unwrap_or(true),
            threshold: seal.threshold,
            shares: seal.shares,
            progress: seal.progress,
            nonce: seal.nonce,
            seal_type: seal.kind,
            seal_migration: seal.migration,
            cluster_name: seal.cluster_name,
            cluster_id: seal.cluster_id,
            reason: seal.reason,
            version: node.version.unwrap_or(seal.version),
            node_id: node.node_id,
            node_name: node.node_name,
            leader_id: node.leader_id,
            leader_api_addr: node.leader_api_addr,
            leader_cluster_addr: node.leader_cluster_addr,
            term: node.term,
            committed_index: node.committed_index,
            applied_index: node.applied_index,
            member_api_addrs: node.member_api_addrs,
        }))
    }

    async fn change_member<T: Default>(&self, route: &str, server_id: Request<String>) -> Reply<T> {
        let (metadata, _, server_id) = server_id.into_parts();
        let body = json!({"server_id": server_id});
        self.json(Call::put(format!("sys/storage/raft/{route}"), metadata, &body)).await?;
        Ok(Response::new(T::default()))
    }
}

fn member(peer: Peer) -> MemberStatus {
    let (reachable, health) = (peer.health.is_some(), peer.health.unwrap_or_default());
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

/// A snapshot in transit. A proxy that speaks HTTP/1.0 to the node cannot tell a truncated body from
/// a complete one, so the gzip checksum decides.
pub(crate) struct Download {
    chunks: BodyDataStream<Incoming>,
    gzip: GzDecoder<io::Sink>,
}

impl Stream for Download {
    type Item = Result<SnapshotBytes, Status>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let checked = match ready!(Pin::new(&mut self.chunks).poll_next(context)) {
            Some(Ok(data)) => self.gzip.write_all(&data).map(|()| Some(SnapshotBytes { data })),
            Some(Err(error)) => Err(io::Error::other(describe(&error))),
            None => self.gzip.try_finish().map(|()| None),
        };
        let incomplete =
            |error| Status::unavailable(format!("the snapshot is incomplete: {error}"));
        Poll::Ready(checked.map_err(incomplete).transpose())
    }
}
