//! The `Peer` service, which authorizes and dispatches each message.

use std::io;
use std::sync::{Arc, OnceLock};

use conclave_proto::v1;
use conclave_proto::v1::peer_server::Peer;
use conclave_proto::v1::restore_part::Part as RestorePart;
use conclave_proto::v1::snapshot_part::Part;
use conclave_raft::{PeerError, Raft};
use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};
use tonic::{Request, Response, Status, Streaming};

use crate::access::{Access, Caller, Kind};
use crate::join::check_addresses;
use crate::{MemberReport, PeerHandler, Sighting, metadata};

#[derive(Clone)]
pub(crate) struct PeerService {
    pub(crate) access: Arc<Access>,
    pub(crate) handler: Arc<dyn PeerHandler>,
}

/// The status that ends a stream, set by its first invalid message.
type Refusal = Arc<OnceLock<Status>>;

impl PeerService {
    pub(crate) fn raft(&self) -> Result<Raft, Status> {
        self.handler.consensus().ok_or_else(|| {
            Status::unavailable("Raft is not running on this node; try again once it has started")
        })
    }

    pub(crate) fn check<T>(
        &self,
        request: &Request<T>,
        from: u64,
        kind: Kind,
    ) -> Result<(), Status> {
        self.access.check(&caller_of(request)?, from, kind)
    }

    async fn read_point(
        self,
        caller: Caller,
        request: v1::ReadIndexRequest,
    ) -> Result<v1::ReadIndexReply, Status> {
        self.access.check(&caller, request.from, Kind::Raft)?;
        self.raft()?.on_read_index(request).await.map_err(status_of)
    }
}

#[tonic::async_trait]
impl Peer for PeerService {
    async fn greet(
        &self,
        request: Request<v1::GreetRequest>,
    ) -> Result<Response<v1::GreetReply>, Status> {
        let caller = caller_of(&request)?;
        let request = request.into_inner();
        let from = request.own.map_or(0, |own| own.node_id);
        if self.access.has_conflicting_id(&caller, from) {
            // Drop the caller's state, which would be recorded for the real member.
            let reply = self.handler.greet(&v1::GreetRequest { own: None, ..request })?;
            // Unless its epoch is later, this node may be the one in the old cluster.
            if reply.epoch > request.epoch {
                return Ok(Response::new(v1::GreetReply { removed: true, ..reply }));
            }
        }
        self.access.check(&caller, from, Kind::Handshake)?;
        self.handler.greet(&request).map(Response::new)
    }

    type FetchSnapshotStream = BoxStream<'static, Result<v1::SnapshotPart, Status>>;

    async fn fetch_snapshot(
        &self,
        request: Request<v1::FetchSnapshotRequest>,
    ) -> Result<Response<Self::FetchSnapshotStream>, Status> {
        self.check(&request, request.get_ref().from, Kind::Raft)?;
        let parts = self.handler.fetch_snapshot(request.get_ref())?;
        Ok(Response::new(parts.map(|part| part.map_err(status_of)).boxed()))
    }

    async fn restore(
        &self,
        request: Request<Streaming<v1::RestorePart>>,
    ) -> Result<Response<v1::ForwardReply>, Status> {
        let caller = caller_of(&request)?;
        let mut parts = request.into_inner();
        let first = parts.message().await?.and_then(|message| message.part);
        let Some(RestorePart::Request(request)) = first else {
            return Err(Status::invalid_argument("a restore must begin with its request"));
        };
        self.access.check(&caller, request.from, Kind::Member)?;
        let parts = parts.map(|message| match message {
            Ok(v1::RestorePart { part: Some(RestorePart::Data(data)) }) => Ok(data),
            Ok(_) => Err(io::Error::other("a message holds no data")),
            Err(status) => Err(io::Error::other(status.message().to_owned())),
        });
        self.handler.restore(request, parts.boxed()).await.map(Response::new)
    }

    type AppendStream = BoxStream<'static, Result<v1::AppendReply, Status>>;

    async fn append(
        &self,
        request: Request<Streaming<v1::AppendRequest>>,
    ) -> Result<Response<Self::AppendStream>, Status> {
        let caller = caller_of(&request)?;
        let raft = self.raft()?;
        let refusal = Refusal::default();
        let access = Arc::clone(&self.access);
        let requests = checked(request.into_inner(), Arc::clone(&refusal), move |message| {
            access.check(&caller, message.from, Kind::Raft)
        });
        let replies = raft.on_append(requests).map(|reply| reply.map_err(status_of));
        Ok(Response::new(replies.chain(final_error(refusal)).boxed()))
    }

    async fn vote(
        &self,
        request: Request<v1::VoteRequest>,
    ) -> Result<Response<v1::VoteReply>, Status> {
        self.check(&request, request.get_ref().from, Kind::Raft)?;
        let reply = self.raft()?.on_vote(request.into_inner()).await;
        reply.map(Response::new).map_err(status_of)
    }

    async fn snapshot(
        &self,
        request: Request<Streaming<v1::SnapshotPart>>,
    ) -> Result<Response<v1::SnapshotReply>, Status> {
        let caller = caller_of(&request)?;
        let raft = self.raft()?;
        let refusal = Refusal::default();
        let access = Arc::clone(&self.access);
        let mut started = false;
        let parts = checked(request.into_inner(), Arc::clone(&refusal), move |part| {
            check_part(&access, &caller, &mut started, part)
        });
        let reply = raft.on_snapshot(parts).await;
        match refusal.get() {
            Some(status) => Err(status.clone()),
            None => reply.map(Response::new).map_err(status_of),
        }
    }

    async fn transfer_leader(
        &self,
        request: Request<v1::TransferRequest>,
    ) -> Result<Response<v1::TransferReply>, Status> {
        self.check(&request, request.get_ref().from, Kind::Raft)?;
        let reply = self.raft()?.on_transfer(request.into_inner()).await;
        reply.map(Response::new).map_err(status_of)
    }

    async fn read_index(
        &self,
        request: Request<v1::ReadIndexRequest>,
    ) -> Result<Response<v1::ReadIndexReply>, Status> {
        let caller = caller_of(&request)?;
        self.clone().read_point(caller, request.into_inner()).await.map(Response::new)
    }

    type ReadIndexesStream = BoxStream<'static, Result<v1::ReadIndexReply, Status>>;

    async fn read_indexes(
        &self,
        request: Request<Streaming<v1::ReadIndexRequest>>,
    ) -> Result<Response<Self::ReadIndexesStream>, Status> {
        let (service, caller) = (self.clone(), caller_of(&request)?);
        let respond = move |request| service.clone().read_point(caller.clone(), request);
        Ok(Response::new(request.into_inner().and_then(respond).boxed()))
    }

    async fn status(
        &self,
        request: Request<v1::StatusRequest>,
    ) -> Result<Response<v1::StatusReply>, Status> {
        self.check(&request, request.get_ref().from, Kind::Raft)?;
        let reply = async { self.raft()?.on_status(request.into_inner()).await.map_err(status_of) };
        let reply = reply.await.map_err(|refusal| {
            metadata::encode_status_refusal(refusal, self.handler.health_report())
        })?;
        let report = MemberReport {
            labels: Some(self.handler.labels()),
            missing_plugins: self.handler.missing_plugins(),
            leader_settings: self.handler.leader_settings(),
            shared_settings: self.handler.shared_settings(),
            health: self.handler.health_report(),
        };
        Ok(metadata::encode_status(v1::StatusReply { info: self.handler.info(), ..reply }, report))
    }

    async fn forward(
        &self,
        request: Request<v1::ForwardRequest>,
    ) -> Result<Response<v1::ForwardReply>, Status> {
        self.check(&request, request.get_ref().from, Kind::Member)?;
        self.handler.forward(request.into_inner()).await.map(Response::new)
    }

    async fn announce(
        &self,
        request: Request<v1::AnnounceRequest>,
    ) -> Result<Response<v1::AnnounceReply>, Status> {
        self.check(&request, request.get_ref().from, Kind::Member)?;
        let remote = caller_of(&request)?.remote;
        let (request, reached) = metadata::decode_announcement(request);
        check_addresses(&request.cluster_addr, &request.api_addr)?;
        let sighting = Sighting::of(&request, reached, remote);
        let reply = self.handler.announce(request);
        self.handler.record_sighting(sighting);
        Ok(Response::new(reply))
    }

    async fn peer_unseal(
        &self,
        request: Request<v1::PeerUnsealRequest>,
    ) -> Result<Response<v1::PeerUnsealReply>, Status> {
        self.check(&request, request.get_ref().from, Kind::Member)?;
        self.handler.peer_unseal(request.into_inner()).await.map(Response::new)
    }
}

/// The authenticated connection of `request`.
pub(crate) fn caller_of<T>(request: &Request<T>) -> Result<Caller, Status> {
    request
        .extensions()
        .get::<Caller>()
        .cloned()
        .ok_or_else(|| Status::internal("the connection is unknown; this is a bug"))
}

/// The first part of a snapshot names its sender, who must also send the rest.
fn check_part(
    access: &Access,
    caller: &Caller,
    started: &mut bool,
    part: &v1::SnapshotPart,
) -> Result<(), Status> {
    match &part.part {
        Some(Part::Start(start)) => {
            *started = true;
            access.check(caller, start.from, Kind::Raft)
        }
        Some(Part::Chunk(_)) if *started => Ok(()),
        _ => Err(Status::invalid_argument("a snapshot must begin with its header")),
    }
}

/// The messages of a stream up to the first that is undecodable or refused.
fn checked<M: Send + 'static>(
    messages: Streaming<M>,
    refusal: Refusal,
    check: impl FnMut(&M) -> Result<(), Status> + Send + 'static,
) -> BoxStream<'static, M> {
    stream::unfold((messages, refusal, check), next_checked).boxed()
}

async fn next_checked<M, C: FnMut(&M) -> Result<(), Status>>(
    (mut messages, refusal, mut check): (Streaming<M>, Refusal, C),
) -> Option<(M, (Streaming<M>, Refusal, C))> {
    let checked = match messages.message().await {
        Ok(None) => return None,
        Ok(Some(message)) => check(&message).map(|()| message),
        Err(status) => Err(status),
    };
    match checked {
        Ok(message) => Some((message, (messages, refusal, check))),
        Err(status) => {
            // Keep the first reason.
            let _first = refusal.set(status);
            None
        }
    }
}

/// Yields the error that ended the request stream, if any.
fn final_error(refusal: Refusal) -> BoxStream<'static, Result<v1::AppendReply, Status>> {
    stream::once(async move { refusal.get().cloned() })
        .filter_map(|status| std::future::ready(status.map(Err)))
        .boxed()
}

pub(crate) fn status_of(error: PeerError) -> Status {
    match error {
        PeerError::Refused { reason, .. } => Status::unavailable(reason),
        PeerError::Unreachable { reason, .. } => Status::internal(reason),
    }
}
