//! Implements openraft's network interface on [`PeerTransport`].
//!
//! openraft keeps three clients per peer: for replication, for heartbeats and votes, and for
//! snapshots. One type serves all three, because the transport chooses the connection.
//!
//! Append requests also carry the leader's clock (the *cluster time*) and the ID of the latest
//! *quorum recovery*, which turned one survivor into a new cluster. Peers use that ID to reject the
//! old cluster.

use std::marker::PhantomData;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use conclave_ports::{Elapsed, Ports};
use conclave_proto::v1;
use conclave_store::log::Log;
use conclave_store::snapshot::SnapshotStore;
use futures::future::{BoxFuture, Either};
use futures::stream::BoxStream;
use futures::{FutureExt, Stream, StreamExt};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{
    Backoff, NetBackoff, NetSnapshot, NetStreamAppend, NetTransferLeader, NetVote, RPCOption,
};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderError,
    TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{AsyncRuntime, OptionalSend, RaftNetworkFactory};

use crate::cluster_time::ClusterTime;
use crate::commit_notices::{CommitNotices, delay_commit_notices};
use crate::convert::{decode, encode};
use crate::epoch::Epoch;
use crate::log_retention::LogRetention;
use crate::snapshot::{Snapshot, StoredSnapshot};
use crate::snapshot_send::SnapshotSender;
use crate::types::{MemberInfo, TypeConfig, Vote};
use crate::{PeerError, PeerTransport, Target};

/// Creates openraft's clients, and holds what they share.
#[derive(Clone)]
pub(crate) struct Network {
    /// This node's ID.
    pub(crate) from: u64,
    pub(crate) transport: Arc<dyn PeerTransport>,
    pub(crate) log: Log,
    pub(crate) snapshots: SnapshotStore,
    pub(crate) retention: Arc<LogRetention>,
    pub(crate) ports: Ports,
    pub(crate) time: Arc<ClusterTime>,
    pub(crate) epoch: Arc<Epoch>,
    pub(crate) commit_notices: Arc<CommitNotices>,
    pub(crate) retry: Retry,
    /// How long a replication stream may wait to open, or for an outstanding response.
    pub(crate) idle_timeout: Duration,
}

/// Exponential backoff for a peer that fails: each delay doubles, from `first` up to `max`.
#[derive(Clone, Copy)]
pub(crate) struct Retry {
    pub(crate) first: Duration,
    pub(crate) max: Duration,
}

impl Retry {
    pub(crate) fn delays(self) -> impl Iterator<Item = Duration> {
        std::iter::successors(Some(self.first), move |delay| Some((*delay * 2).min(self.max)))
    }
}

/// Sends openraft's RPCs to one peer.
pub(crate) struct Client<R> {
    network: Network,
    target: Target,
    runtime: PhantomData<fn() -> R>,
}

type RpcResult<R, T> = Result<T, RPCError<TypeConfig<R>>>;

impl<R: AsyncRuntime> RaftNetworkFactory<TypeConfig<R>> for Network {
    type Network = Client<R>;

    async fn new_client(&mut self, target: u64, node: &MemberInfo) -> Client<R> {
        Client {
            network: self.clone(),
            target: Target { node_id: target, member: encode::member(target, node) },
            runtime: PhantomData,
        }
    }
}

impl<R: AsyncRuntime> NetBackoff<TypeConfig<R>> for Client<R> {
    /// The delays before a request or snapshot is resent. They are capped, so a recovered peer is
    /// reached within one election timeout.
    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(self.network.retry.delays()))
    }
}

impl<R: AsyncRuntime> NetStreamAppend<TypeConfig<R>> for Client<R> {
    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, RpcResult<R, BoxStream<'s, RpcResult<R, AppendResult<TypeConfig<R>>>>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig<R>>> + OptionalSend + Unpin + 'static,
    {
        // A stream of at most one request is a heartbeat, which must never be delayed.
        let heartbeat = input.size_hint().1.is_some_and(|most| most <= 1);
        // openraft sends no other heartbeat until this one ends, so a lost one must end early.
        let idle_timeout = if heartbeat { option.hard_ttl() } else { self.network.idle_timeout };
        let sent = Arc::<AtomicU64>::default();
        let encoded = self.encoded(input);
        let requests = if heartbeat {
            encoded
        } else {
            delay_commit_notices(
                encoded,
                self.network.commit_notices.clone(),
                self.network.ports.clock.clone(),
            )
        };
        let requests = self.stamped(requests, sent.clone());
        async move {
            let opening = self.network.transport.append(&self.target, requests);
            let opened = match self.network.ports.within(idle_timeout, opening).await {
                Ok(opened) => opened.map_err(|error| unreachable::<R>(&error)),
                Err(Elapsed) => Err(timed_out::<R>(self.target.node_id)),
            };
            let replies = opened?;
            let ports = self.network.ports.clone();
            let node_id = self.target.node_id;
            let transport = (!heartbeat).then(|| self.network.transport.clone());
            let acks = Acks { replies, transport, sent, received: 0, ports, idle_timeout, node_id };
            Ok(acks.into_results::<R>())
        }
        .boxed()
    }
}

/// The responses of one replication stream. Adds a timeout, because openraft has none.
struct Acks {
    replies: BoxStream<'static, Result<v1::AppendReply, PeerError>>,
    /// Reports the progress of large requests. `None` for a heartbeat.
    transport: Option<Arc<dyn PeerTransport>>,
    sent: Arc<AtomicU64>,
    received: u64,
    ports: Ports,
    idle_timeout: Duration,
    node_id: u64,
}

impl Acks {
    fn into_results<R: AsyncRuntime>(
        self,
    ) -> BoxStream<'static, RpcResult<R, AppendResult<TypeConfig<R>>>> {
        futures::stream::unfold(Some(self), |acks| async move {
            let mut acks = acks?;
            let result = acks.next::<R>().await?;
            // End the stream after an error or rejection. openraft opens a new one.
            let rest = matches!(result, Ok(Ok(_))).then_some(acks);
            Some((result, rest))
        })
        .boxed()
    }

    async fn next<R: AsyncRuntime>(&mut self) -> Option<RpcResult<R, AppendResult<TypeConfig<R>>>> {
        loop {
            let (was_outstanding, delivered) = (self.has_outstanding(), self.delivery_count());
            let reply = self.ports.within(self.idle_timeout, self.replies.next()).await;
            match reply {
                Ok(reply) => {
                    self.received += 1;
                    return Some(decoded_reply::<R>(reply?, self.node_id));
                }
                Err(Elapsed) if was_outstanding && delivered == self.delivery_count() => {
                    return Some(Err(timed_out::<R>(self.node_id)));
                }
                Err(Elapsed) => {}
            }
        }
    }

    fn delivery_count(&self) -> Option<u64> {
        self.transport.as_ref().map(|transport| transport.delivery_count(self.node_id))
    }

    fn has_outstanding(&self) -> bool {
        self.sent.load(Ordering::Acquire) > self.received
    }
}

fn decoded_reply<R: AsyncRuntime>(
    reply: Result<v1::AppendReply, PeerError>,
    node_id: u64,
) -> RpcResult<R, AppendResult<TypeConfig<R>>> {
    let reply = reply.map_err(|error| unreachable::<R>(&error))?;
    decode::append_reply(&reply).map_err(|error| malformed::<R>(node_id, &error))
}

impl<R: AsyncRuntime> NetVote<TypeConfig<R>> for Client<R> {
    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig<R>>,
        option: RPCOption,
    ) -> RpcResult<R, VoteResponse<TypeConfig<R>>> {
        self.request_vote(rpc, option, false).await
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig<R>>,
        option: RPCOption,
    ) -> RpcResult<R, VoteResponse<TypeConfig<R>>> {
        self.request_vote(rpc, option, true).await
    }
}

impl<R: AsyncRuntime> Client<R> {
    fn encoded(
        &self,
        input: impl Stream<Item = AppendEntriesRequest<TypeConfig<R>>> + Send + 'static,
    ) -> BoxStream<'static, v1::AppendRequest> {
        let from = self.network.from;
        input.map(move |request| encode::append_request(from, &request)).boxed()
    }

    /// Counts outgoing requests for the response timeout, and adds the cluster time and the log ID
    /// of the latest quorum recovery to each.
    ///
    /// The commit index is recorded before it is sent, because the follower may serve reads at that
    /// index before the leader has applied it.
    fn stamped(
        &self,
        requests: BoxStream<'static, v1::AppendRequest>,
        sent: Arc<AtomicU64>,
    ) -> BoxStream<'static, v1::AppendRequest> {
        let Network { time, epoch, commit_notices, .. } = self.network.clone();
        requests
            .map(move |request| {
                sent.fetch_add(1, Ordering::AcqRel);
                commit_notices.committed.raise(request.committed.map_or(0, |id| id.index));
                let leader_ms = time.now().unwrap_or(0);
                v1::AppendRequest { leader_ms, recovery: epoch.recovery(), ..request }
            })
            .boxed()
    }

    async fn request_vote(
        &self,
        rpc: VoteRequest<TypeConfig<R>>,
        option: RPCOption,
        pre_vote: bool,
    ) -> RpcResult<R, VoteResponse<TypeConfig<R>>> {
        let request = v1::VoteRequest {
            from: self.network.from,
            vote: Some(encode::vote(&rpc.vote)),
            last_log_id: encode::log_id_option(rpc.last_log_id.as_ref()),
            pre_vote,
            leadership_transfer: rpc.leadership_transfer_from.is_some(),
            recovery: self.network.epoch.recovery(),
        };
        if self.network.epoch.is_pending_at(request.last_log_id) {
            return Err(Unreachable::from_string("the voters are those of the old cluster").into());
        }
        let reply =
            self.with_deadline(option, self.network.transport.vote(&self.target, request)).await?;
        let vote = reply.vote.as_ref().ok_or(decode::Malformed("no vote"));
        let vote = vote.map_err(|error| malformed::<R>(self.target.node_id, &error))?;
        Ok(VoteResponse {
            vote: decode::vote(vote),
            vote_granted: reply.granted,
            last_log_id: decode::log_id_option(reply.last_log_id.as_ref()),
        })
    }

    /// Waits for a response until openraft's deadline for the RPC.
    async fn with_deadline<T>(
        &self,
        option: RPCOption,
        response: BoxFuture<'static, Result<T, PeerError>>,
    ) -> RpcResult<R, T> {
        match self.network.ports.within(option.hard_ttl(), response).await {
            Ok(response) => response.map_err(|error| unreachable::<R>(&error)),
            Err(Elapsed) => Err(timed_out::<R>(self.target.node_id)),
        }
    }
}

impl<R: AsyncRuntime> NetTransferLeader<TypeConfig<R>> for Client<R> {
    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig<R>>,
        option: RPCOption,
    ) -> RpcResult<R, TransferLeaderResponse<TypeConfig<R>>> {
        let message = v1::TransferRequest {
            from: self.network.from,
            from_leader: Some(encode::vote(request.from_leader())),
            to: *request.to_node_id(),
            last_log_id: encode::log_id_option(request.last_log_id()),
            recovery: self.network.epoch.recovery(),
        };
        let reply = self
            .with_deadline(option, self.network.transport.transfer(&self.target, message))
            .await?;
        if reply.accepted {
            return Ok(Ok(()));
        }
        let expected = request.last_log_id().copied();
        Ok(Err(TransferLeaderError::LogNotFlushed { expected, actual: None }))
    }
}

impl<R: AsyncRuntime> NetSnapshot<TypeConfig<R>> for Client<R> {
    type SnapshotData = StoredSnapshot;

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig<R>>, StreamingError<TypeConfig<R>>> {
        let (vote, reader) = (encode::vote(&vote), snapshot.snapshot.0);
        let sender = SnapshotSender::new(&self.network, &self.target, vote, reader);
        let sending = Box::pin(sender.run::<R>());
        let reply = match futures::future::select(std::pin::pin!(cancel), sending).await {
            Either::Left((closed, _)) => return Err(closed.into()),
            Either::Right((reply, _)) => reply.map_err(|error| unreachable::<R>(&error))?,
        };
        let vote = reply.vote.as_ref().ok_or(decode::Malformed("no vote"));
        let vote = vote.map_err(|error| malformed::<R>(self.target.node_id, &error))?;
        Ok(SnapshotResponse::new(decode::vote(vote)))
    }
}

fn unreachable<R: AsyncRuntime>(error: &PeerError) -> RPCError<TypeConfig<R>> {
    Unreachable::new(error).into()
}

fn malformed<R: AsyncRuntime>(node_id: u64, error: &decode::Malformed) -> RPCError<TypeConfig<R>> {
    NetworkError::from_string(format!("peer {node_id} sent a {error}")).into()
}

fn timed_out<R: AsyncRuntime>(node_id: u64) -> RPCError<TypeConfig<R>> {
    Unreachable::from_string(format!("peer {node_id} does not respond")).into()
}
