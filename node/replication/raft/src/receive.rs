//! Handlers for RPCs from peers. An invalid message causes [`PeerError::Refused`], never a panic.

use std::sync::{Arc, OnceLock};

use conclave_ports::Elapsed;
use conclave_proto::v1;
use conclave_proto::v1::snapshot_part::Part;
use conclave_store::snapshot::SnapshotReader;
use futures::future::{Either, select};
use futures::stream::BoxStream;
use futures::{Stream, StreamExt};
use openraft::AsyncRuntime;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::raft::{AppendEntriesRequest, TransferLeaderRequest, VoteRequest};

use crate::PeerError;
use crate::convert::decode::Malformed;
use crate::convert::{decode, encode};
use crate::epoch::{RecoveryFilter, Rejection};
use crate::failover::respond_to_poll;
use crate::leadership::TermReport;
use crate::node::Node;
use crate::read_barrier::RoundError;
use crate::rollback::rollback_message;
use crate::snapshot::StoredSnapshot;
use crate::snapshot_partial::{CHUNK_TIMEOUT, PartialSnapshot};
use crate::types::{TypeConfig, Vote};

type RpcResult<T> = Result<T, PeerError>;
type Parts = BoxStream<'static, v1::SnapshotPart>;

impl<R: AsyncRuntime> Node<R> {
    pub(crate) fn receive_appends(
        &self,
        requests: BoxStream<'static, v1::AppendRequest>,
    ) -> BoxStream<'static, RpcResult<v1::AppendReply>> {
        let rejection = Arc::new(OnceLock::new());
        let decoded = self.decoded_appends(self.backpressure.delay(requests), rejection.clone());
        let node_id = self.config.node_id;
        let replies = self.raft.stream_append(decoded).map(move |result| {
            result
                .map(|result| encode::append_reply(&result))
                .map_err(|fatal| refused_by(node_id, &fatal))
        });
        // If a request was rejected, send the reason after the replies to the accepted ones.
        let last = futures::stream::once(async move { rejection.get().copied() });
        let last = last.filter_map(move |error: Option<Rejection>| async move {
            error.map(|error| Err(refused_by(node_id, &error)))
        });
        replies.chain(last).boxed()
    }

    /// Decodes append requests. At the first rejected one, stores the reason and ends the stream.
    fn decoded_appends(
        &self,
        requests: BoxStream<'static, v1::AppendRequest>,
        rejection: Arc<OnceLock<Rejection>>,
    ) -> impl Stream<Item = AppendEntriesRequest<TypeConfig<R>>> + Send + 'static {
        let (flags, clock, time) =
            (self.flags.clone(), self.ports.clock.clone(), self.time.clone());
        let (node_id, filter) = (self.config.node_id, RecoveryFilter::of(self));
        requests.scan((), move |(), wire| {
            let leader_ms = wire.leader_ms;
            let decoded = || {
                check_not_self(node_id, wire.from)?;
                filter.check(wire.from, wire.recovery)?;
                Ok::<_, Rejection>(decode::append_request(wire)?)
            };
            let request = match decoded() {
                Ok(request) => {
                    flags.record_append(clock.monotonic());
                    time.observe(leader_ms);
                    Some(request)
                }
                Err(error) => {
                    let _ = rejection.set(error);
                    None
                }
            };
            std::future::ready(request)
        })
    }

    pub(crate) async fn receive_vote(&self, wire: v1::VoteRequest) -> RpcResult<v1::VoteReply> {
        let request = self.decoded_vote(&wire).map_err(|error| self.refused(&error))?;
        let log = self.log.state();
        if log.last.is_none() && log.purged.is_none() {
            // A node becomes a voter only after it has caught up, so a voter without a log has lost
            // its data and its earlier votes.
            return Err(self.refused(&"it has no log, so it cannot be a voter"));
        }
        if wire.pre_vote && wire.leadership_transfer {
            return Ok(respond_to_poll(self, &wire).await);
        }
        let reply = if wire.pre_vote {
            self.raft.pre_vote(request).await
        } else {
            self.raft.vote(request).await
        };
        let reply = reply.map_err(|error| self.refused(&error))?;
        if reply.vote_granted {
            self.flags.record_contact(self.ports.clock.monotonic());
        }
        Ok(v1::VoteReply {
            vote: Some(encode::vote(&reply.vote)),
            last_log_id: encode::log_id_option(reply.last_log_id.as_ref()),
            granted: reply.vote_granted,
        })
    }

    fn decoded_vote(
        &self,
        wire: &v1::VoteRequest,
    ) -> Result<VoteRequest<TypeConfig<R>>, Rejection> {
        check_not_self(self.config.node_id, wire.from)?;
        RecoveryFilter::of(self).check(wire.from, wire.recovery)?;
        let own = self.metrics.borrow_watched().vote;
        Ok(VoteRequest {
            vote: decode::vote_of_sender(wire.from, wire.vote.as_ref())?,
            last_log_id: decode::checked_log_id(wire.last_log_id.as_ref())?,
            leadership_transfer_from: decode::transferring_leader(wire, own),
        })
    }

    pub(crate) async fn receive_transfer(
        &self,
        wire: v1::TransferRequest,
    ) -> RpcResult<v1::TransferReply> {
        let decoded = || {
            check_not_self(self.config.node_id, wire.from)?;
            RecoveryFilter::of(self).check(wire.from, wire.recovery)?;
            let from_leader = decode::vote_of_sender(wire.from, wire.from_leader.as_ref())?;
            let last = decode::checked_log_id(wire.last_log_id.as_ref())?;
            Ok::<_, Rejection>(TransferLeaderRequest::new(from_leader, wire.to, last))
        };
        let request = decoded().map_err(|error| self.refused(&error))?;
        let reply = self.raft.handle_transfer_leader(request).await;
        let reply = reply.map_err(|error| self.refused(&error))?;
        Ok(v1::TransferReply { accepted: reply.is_ok() })
    }

    /// Handles a ReadIndex request. The leader responds at once if it forms a quorum with the
    /// requester, and otherwise once a quorum has confirmed that it is still the leader.
    pub(crate) async fn receive_read_index(
        &self,
        request: v1::ReadIndexRequest,
    ) -> RpcResult<v1::ReadIndexReply> {
        use v1::read_index_reply::Outcome;
        if let Some(why) = self.stop_reason() {
            return Err(self.refused(why));
        }
        let report = TermReport { node_id: request.from, term: request.term };
        let round = match self.leadership.point(&[report]) {
            Some(point) => Ok(point),
            // Skip that confirmation if the requester has voted in a later term. It may be the new
            // leader, which needs only this node's term.
            None if request.term <= self.vote_saved.get() && self.is_leader() => {
                self.leader_queue.join().await
            }
            None => Err(RoundError::NotLeader),
        };
        let outcome = match round {
            Ok(point) => {
                self.leadership.commit_notices.read_index.raise(point.index);
                Outcome::Point(point)
            }
            Err(RoundError::NotLeader) => {
                let leader = self.metrics.borrow_watched().current_leader;
                Outcome::NotLeader(leader.filter(|id| *id != self.config.node_id).unwrap_or(0))
            }
            Err(RoundError::Unavailable) => return Err(self.refused(&"no quorum responded")),
            Err(RoundError::Stopped(why)) => return Err(self.refused(&why)),
        };
        Ok(v1::ReadIndexReply { outcome: Some(outcome), term: self.vote_saved.get() })
    }

    pub(crate) async fn receive_status(
        &self,
        request: &v1::StatusRequest,
    ) -> RpcResult<v1::StatusReply> {
        if self.flags.stopping() {
            return Err(self.refused(&"it is stopping"));
        }
        self.check_rollback(request).await?;
        let hash = match request.hash_index {
            0 => None,
            index => self.state.hash_at(index),
        };
        let applied = self.state.applied();
        let members = applied.membership.and_then(|stored| stored.membership).unwrap_or_default();
        let knows_caller = members.members.iter().any(|member| member.node_id == request.from);
        Ok(v1::StatusReply {
            node_id: self.config.node_id,
            sealed: self.flags.sealed(),
            last_log_id: self.log.state().last,
            applied_index: applied.log_id.map_or(0, |id| id.index),
            state_hash: hash.map(|hash| hash.0.to_vec().into()).unwrap_or_default(),
            checkpoint_index: self.state.checkpoint().map_or(0, |(index, _)| index),
            wall_ms: self.ports.clock.wall_ms(),
            cluster_ms: self.time.now().unwrap_or(0),
            own: Some(self.high_water_mark()),
            epoch: applied.epoch.max(1),
            unfit: self.flags.unfit(),
            applied_hash: applied.state_hash.0.to_vec().into(),
            not_a_member: !knows_caller && !members.members.is_empty(),
            info: None,
        })
    }

    /// Stops this node if the requester saw it make progress that its disk has lost. The same check
    /// runs at start-up, but misses a disk that was rolled back to before it knew any peers.
    async fn check_rollback(&self, request: &v1::StatusRequest) -> RpcResult<()> {
        let seen = request.seen.filter(|seen| seen.node_id == self.config.node_id);
        let Some(missing) = seen.and_then(|seen| self.on_disk().missing(&seen)) else {
            return Ok(());
        };
        let why = rollback_message(request.from, &missing);
        tracing::error!("{why}");
        self.flags.roll_back();
        self.changes.bump();
        self.stop().await;
        Err(self.refused(&why))
    }

    pub(crate) fn receive_snapshot_offer(
        &self,
        offer: v1::SnapshotOffer,
    ) -> RpcResult<v1::SnapshotOffset> {
        let (_, header) = self.decoded_start(&offer.start.unwrap_or_default())?;
        Ok(v1::SnapshotOffset { chunks: self.incoming.offer(header, offer.file_bytes) })
    }

    pub(crate) async fn receive_snapshot(&self, parts: Parts) -> RpcResult<v1::SnapshotReply> {
        self.store_and_install(parts).await.inspect_err(|error| {
            let (PeerError::Refused { reason, .. } | PeerError::Unreachable { reason, .. }) = error;
            tracing::warn!(
                reason,
                percent = self.percent_received(),
                "receiving a snapshot failed"
            );
        })
    }

    fn percent_received(&self) -> u8 {
        self.incoming.progress(self.applied.get()).map_or(0, |progress| progress.percent)
    }

    /// Stores the rest of a snapshot, then lets openraft decide whether to install it.
    async fn store_and_install(&self, mut parts: Parts) -> RpcResult<v1::SnapshotReply> {
        let Some(Part::Start(start)) = self.next_part(&mut parts).await? else {
            return Err(self.refused(&"a snapshot must begin with its header"));
        };
        let (vote, header) = self.decoded_start(&start)?;
        let own = self.metrics.borrow_watched().vote;
        if own > vote {
            // The sender was deposed. Return the higher vote before it transfers gigabytes.
            return Ok(v1::SnapshotReply { vote: Some(encode::vote(&own)) });
        }
        let Some(slot) = self.snapshot_slot.acquire(vote).await else {
            return Err(self.refused(&"another snapshot transfer is in progress"));
        };
        let index = header.last_log_id.map_or(0, |id| id.index);
        let partial = self.incoming.open(header).map_err(|error| self.refused(&error))?;
        let percent = self.percent_received();
        tracing::info!(from = start.from, index, percent, "receiving a snapshot");
        let storing = std::pin::pin!(self.store_parts(&partial, parts));
        let reader = match select(std::pin::pin!(slot.preempted()), storing).await {
            Either::Left(((), _)) => {
                return Err(self.refused(&"a newer transfer replaced this one"));
            }
            Either::Right((reader, _)) => reader?,
        };
        tracing::info!(index, "snapshot received");
        let snapshot =
            StoredSnapshot::into_snapshot(reader).map_err(|error| self.refused(&error))?;
        let reply = self.raft.install_full_snapshot(vote, snapshot).await;
        let reply = reply.map_err(|error| self.refused(&error))?;
        Ok(v1::SnapshotReply { vote: Some(encode::vote(&reply.vote)) })
    }

    fn decoded_start(&self, start: &v1::SnapshotStart) -> RpcResult<(Vote, v1::SnapshotHeader)> {
        let decoded = || {
            check_not_self(self.config.node_id, start.from)?;
            RecoveryFilter::of(self).check(start.from, start.recovery)?;
            let vote = decode::vote_of_sender(start.from, start.vote.as_ref())?;
            let header = start.header.clone().ok_or(Malformed("no header"))?;
            decode::checked_log_id(header.last_log_id.as_ref())?;
            decode::snapshot_meta(&header)?;
            let ours = &self.config.cluster_id;
            if !ours.is_empty() && header.cluster_id != *ours {
                return Err(Malformed("a snapshot of another cluster").into());
            }
            Ok::<_, Rejection>((vote, header))
        };
        decoded().map_err(|error| self.refused(&error))
    }

    async fn store_parts(
        &self,
        partial: &Arc<PartialSnapshot>,
        mut parts: Parts,
    ) -> RpcResult<SnapshotReader> {
        while let Some(part) = self.next_part(&mut parts).await? {
            self.flags.record_contact(self.ports.clock.monotonic());
            let Part::Chunk(chunk) = part else {
                return Err(self.refused(&"duplicate snapshot header"));
            };
            self.incoming.push::<R>(partial, chunk).await.map_err(|error| self.refused(&error))?;
        }
        self.incoming.finish::<R>(partial).await.map_err(|error| self.refused(&error))
    }

    async fn next_part(&self, parts: &mut Parts) -> RpcResult<Option<Part>> {
        match self.ports.within(CHUNK_TIMEOUT, parts.next()).await {
            Ok(None) => Ok(None),
            Ok(Some(v1::SnapshotPart { part: Some(part) })) => Ok(Some(part)),
            Ok(Some(v1::SnapshotPart { part: None })) => Err(self.refused(&"an empty part")),
            Err(Elapsed) => Err(self.refused(&"the sender stopped responding")),
        }
    }

    fn refused(&self, why: &(impl ToString + ?Sized)) -> PeerError {
        refused_by(self.config.node_id, why)
    }
}

fn refused_by(node_id: u64, why: &(impl ToString + ?Sized)) -> PeerError {
    PeerError::Refused { node_id, reason: why.to_string() }
}

fn check_not_self(node_id: u64, from: u64) -> Result<(), Malformed> {
    if from == node_id { Err(Malformed("it claims to come from its receiver")) } else { Ok(()) }
}
