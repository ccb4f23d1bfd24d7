//! Fixtures for tests of the peer port over loopback: a fake node and its server.

mod calls;
mod joins;
mod relays;
mod routes;
mod slow_links;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use conclave_proto::v1;
use conclave_raft::{
    AddMember, Consensus, MembershipError, Newcomer, PeerError, PeerTransport, ProposeError,
    Proposed, RaftStatus, ReadError, Readiness, Target,
};
use conclave_system as system;
use conclave_tls::{ClusterCa, NodeIdentity};
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use futures::{FutureExt as _, StreamExt as _};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;

use super::*;

const CLUSTER: [u8; 16] = [7; 16];
const SERVER_ID: u64 = 1;

/// A fake Raft node whose replies echo the requests.
#[derive(Default)]
struct Echo {
    /// If set, append requests are read but get no reply.
    mute: AtomicBool,
    /// The number of append streams opened.
    streams: AtomicUsize,
    snapshot_parts: Mutex<Vec<v1::SnapshotPart>>,
}

fn refused() -> PeerError {
    PeerError::Refused { node_id: SERVER_ID, reason: "out of order".to_owned() }
}

impl Consensus for Echo {
    fn wait_applied(&self, _: u64) -> BoxFuture<'_, ()> {
        Box::pin(std::future::pending())
    }

    fn bootstrap(&self, _member: v1::Member) -> BoxFuture<'_, Result<(), MembershipError>> {
        std::future::ready(Ok(())).boxed()
    }
    fn propose(&self, _command: v1::Command) -> BoxFuture<'_, Result<Proposed, ProposeError>> {
        std::future::ready(Err(ProposeError::NotLeader)).boxed()
    }
    fn read_barrier(&self) -> BoxFuture<'_, Result<v1::ReadPoint, ReadError>> {
        std::future::ready(Err(ReadError::Unavailable)).boxed()
    }
    fn write_point(&self) -> Option<v1::ReadPoint> {
        None
    }
    fn status(&self) -> RaftStatus {
        RaftStatus::default()
    }
    fn member_by_pin(&self, _pin: &[u8]) -> Option<u64> {
        None
    }
    fn changed(&self) -> BoxFuture<'_, ()> {
        std::future::pending().boxed()
    }
    fn add_member(&self, _add: AddMember) -> BoxFuture<'_, Result<(), MembershipError>> {
        std::future::ready(Ok(())).boxed()
    }
    fn admit_member<'a>(
        &'a self,
        _newcomer: Newcomer<'a>,
    ) -> BoxFuture<'a, Result<v1::Member, MembershipError>> {
        std::future::ready(Err(MembershipError::NotLeader)).boxed()
    }
    fn remove_member(&self, _node_id: u64) -> BoxFuture<'_, Result<(), MembershipError>> {
        std::future::ready(Ok(())).boxed()
    }
    fn promote_member(&self, _node_id: u64) -> BoxFuture<'_, Result<(), MembershipError>> {
        std::future::ready(Ok(())).boxed()
    }
    fn demote_member(&self, _node_id: u64) -> BoxFuture<'_, Result<(), MembershipError>> {
        std::future::ready(Ok(())).boxed()
    }
    fn transfer_leadership(&self) -> BoxFuture<'_, Result<(), MembershipError>> {
        std::future::ready(Ok(())).boxed()
    }
    fn set_readiness(&self, _readiness: Readiness) {}
    fn shutdown(&self) -> BoxFuture<'_, ()> {
        std::future::ready(()).boxed()
    }
    fn trigger_snapshot(&self) -> BoxFuture<'_, ()> {
        std::future::ready(()).boxed()
    }

    fn on_append(
        &self,
        requests: BoxStream<'static, v1::AppendRequest>,
    ) -> BoxStream<'static, Result<v1::AppendReply, PeerError>> {
        self.streams.fetch_add(1, Ordering::Relaxed);
        if self.mute.load(Ordering::Relaxed) {
            return requests.filter_map(|_| std::future::ready(None)).boxed();
        }
        requests.map(|request| Ok(matched(request.prev))).boxed()
    }
    fn on_vote(&self, request: v1::VoteRequest) -> BoxFuture<'_, Result<v1::VoteReply, PeerError>> {
        let granted = request.pre_vote;
        let reply = v1::VoteReply { vote: request.vote, last_log_id: None, granted };
        std::future::ready(Ok(reply)).boxed()
    }
    fn on_snapshot(
        &self,
        mut parts: BoxStream<'static, v1::SnapshotPart>,
    ) -> BoxFuture<'_, Result<v1::SnapshotReply, PeerError>> {
        async move {
            while let Some(part) = parts.next().await {
                self.snapshot_parts.lock().expect("no panic").push(part);
            }
            Ok(v1::SnapshotReply { vote: None })
        }
        .boxed()
    }
    fn on_transfer(
        &self,
        _request: v1::TransferRequest,
    ) -> BoxFuture<'_, Result<v1::TransferReply, PeerError>> {
        std::future::ready(Err(refused())).boxed()
    }
    fn on_read_index(
        &self,
        _request: v1::ReadIndexRequest,
    ) -> BoxFuture<'_, Result<v1::ReadIndexReply, PeerError>> {
        let point = v1::ReadPoint { index: 42, leader_ms: 1 };
        let outcome = Some(v1::read_index_reply::Outcome::Point(point));
        std::future::ready(Ok(v1::ReadIndexReply { outcome, term: 1 })).boxed()
    }
    fn on_status(
        &self,
        _request: v1::StatusRequest,
    ) -> BoxFuture<'_, Result<v1::StatusReply, PeerError>> {
        let reply = v1::StatusReply { node_id: SERVER_ID, ..v1::StatusReply::default() };
        std::future::ready(Ok(reply)).boxed()
    }
}

fn matched(last: Option<v1::LogId>) -> v1::AppendReply {
    let matched = v1::Matched { last };
    v1::AppendReply { outcome: Some(v1::append_reply::Outcome::Matched(matched)) }
}

fn append(from: u64, index: u64) -> v1::AppendRequest {
    let prev = Some(v1::LogId { term: 1, leader_id: 1, index });
    v1::AppendRequest { from, prev, ..v1::AppendRequest::default() }
}

/// The fake node behind the server, which is both its directory and its handler.
struct Host {
    transport: std::sync::OnceLock<Arc<TonicTransport>>,
    members: Mutex<BTreeMap<SpkiPin, u64>>,
    removed: Mutex<Vec<u64>>,
    echo: Option<Arc<Echo>>,
    ca: ClusterCa,
    secret: Vec<u8>,
    leader: Mutex<Option<String>>,
    admitted: Mutex<Vec<v1::JoinRequest>>,
    sightings: Mutex<Vec<Sighting>>,
}

impl PeerDirectory for Host {
    fn member_by_pin(&self, pin: &SpkiPin) -> Option<u64> {
        self.members.lock().expect("no panic").get(pin).copied()
    }
    fn is_member(&self, node_id: u64) -> bool {
        self.members.lock().expect("no panic").values().any(|id| *id == node_id)
    }
    fn is_removed(&self, node_id: u64) -> bool {
        self.removed.lock().expect("no panic").contains(&node_id)
    }
}

impl PeerHandler for Host {
    fn transport(&self) -> Option<&TonicTransport> {
        self.transport.get().map(Arc::as_ref)
    }
    fn consensus(&self) -> Option<Raft> {
        self.echo.clone().map(|echo| echo as Raft)
    }
    fn greet(&self, request: &v1::GreetRequest) -> Result<v1::GreetReply, Status> {
        Ok(v1::GreetReply { seen: request.own, epoch: 7, removed: false })
    }
    fn fetch_snapshot(&self, request: &v1::FetchSnapshotRequest) -> Result<SnapshotParts, Status> {
        let parts = calls::snapshot_parts(SERVER_ID, request.reach_index.saturating_sub(1));
        Ok(stream::iter(parts).map(Ok).boxed())
    }
    fn forward(
        &self,
        request: v1::ForwardRequest,
    ) -> BoxFuture<'_, Result<v1::ForwardReply, Status>> {
        let reply = v1::ForwardReply { sealed: request.sealed };
        std::future::ready(Ok(reply)).boxed()
    }
    fn restore(
        &self,
        request: v1::ForwardRequest,
        mut parts: BoxStream<'static, std::io::Result<bytes::Bytes>>,
    ) -> BoxFuture<'_, Result<v1::ForwardReply, Status>> {
        async move {
            let mut bytes = request.sealed.to_vec();
            while let Some(part) = parts.next().await {
                bytes.extend_from_slice(&part.map_err(|error| Status::aborted(error.to_string()))?);
            }
            Ok(v1::ForwardReply { sealed: digest(&bytes) })
        }
        .boxed()
    }
    fn peer_unseal(
        &self,
        _request: v1::PeerUnsealRequest,
    ) -> BoxFuture<'_, Result<v1::PeerUnsealReply, Status>> {
        std::future::ready(Err(Status::permission_denied("the policy says no"))).boxed()
    }
    fn record_sighting(&self, sighting: Sighting) {
        self.sightings.lock().expect("no panic").push(sighting);
    }
    fn show_seal(&self) -> Result<conclave_barrier::SealRecord, JoinRefusal> {
        Ok(seal_record())
    }
    fn join_secret<'a>(
        &'a self,
        token_id: &'a [u8],
    ) -> BoxFuture<'a, Result<Zeroizing<Vec<u8>>, JoinRefusal>> {
        let response = if let Some(leader) = &*self.leader.lock().expect("no panic") {
            Err(JoinRefusal::NotLeader(Some(leader.clone())))
        } else if token_id.is_empty() || token_id == b"token" || token_id == b"seal" {
            Ok(Zeroizing::new(self.secret.clone()))
        } else {
            Err(JoinRefusal::UnknownToken)
        };
        std::future::ready(response).boxed()
    }
    fn admit(&self, join: VerifiedJoin) -> BoxFuture<'_, Result<v1::JoinReply, JoinRefusal>> {
        let request = join.request().clone();
        let certificate = self.ca.sign(&request.csr, 9, &request.name, &CLUSTER).expect("signed");
        self.admitted.lock().expect("no panic").push(request);
        let reply = v1::JoinReply {
            node_id: 9,
            cluster_id: CLUSTER.to_vec().into(),
            certificate: certificate.into(),
            ca_certificate: self.ca.certificate_der().to_vec().into(),
            membership: None,
            recovery: None,
        };
        std::future::ready(Ok(reply)).boxed()
    }
}

fn seal_record() -> conclave_barrier::SealRecord {
    let recipient = conclave_barrier::Recipient {
        kind: "shamir".to_owned(),
        shares: 5,
        threshold: 3,
        wrapped_root_key: bytes::Bytes::from_static(b"wrapped"),
    };
    conclave_barrier::SealRecord {
        cluster_id: CLUSTER,
        cluster_name: "test".to_owned(),
        recipients: vec![recipient],
        revision: 7,
    }
}

fn digest(bytes: &[u8]) -> bytes::Bytes {
    ring::digest::digest(&ring::digest::SHA256, bytes).as_ref().to_vec().into()
}

fn make_identity(name: &str) -> Arc<NodeIdentity> {
    let directory = tempfile::tempdir().expect("a temporary directory");
    NodeIdentity::load_or_make(directory.path(), name).expect("an identity")
}

/// An identity that the CA certified for `node_id`. It outlives its temporary directory.
fn make_signed_identity(name: &str, ca: &ClusterCa, node_id: u64) -> Arc<NodeIdentity> {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let identity = NodeIdentity::load_or_make(directory.path(), name).expect("an identity");
    let csr = identity.make_csr(name).expect("a request");
    let certificate = ca.sign(&csr, node_id, name, &CLUSTER).expect("signed");
    identity.install(&certificate, ca.certificate_der()).expect("it fits");
    identity
}

/// A running peer server.
struct Running {
    address: SocketAddr,
    identity: Arc<NodeIdentity>,
    host: Arc<Host>,
    stop: oneshot::Sender<()>,
    ended: oneshot::Receiver<Result<(), PeerServerError>>,
}

fn host() -> Host {
    Host {
        transport: std::sync::OnceLock::new(),
        members: Mutex::default(),
        removed: Mutex::default(),
        echo: Some(Arc::default()),
        ca: ClusterCa::make(&CLUSTER).expect("a CA"),
        secret: vec![5; 32],
        leader: Mutex::default(),
        admitted: Mutex::default(),
        sightings: Mutex::default(),
    }
}

async fn serve(host: Host) -> Running {
    serve_recorded(host, None).await
}

async fn serve_recorded(host: Host, recorder: Option<FrameRecorder>) -> Running {
    let identity = make_signed_identity("server", &host.ca, SERVER_ID);
    let host = Arc::new(host);
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("it is bound");
    let ports = system::ports();
    let mut server = PeerServer::new(
        Arc::clone(&identity),
        Arc::clone(&host) as _,
        Arc::clone(&host) as _,
        ports.clone(),
    );
    if let Some(recorder) = recorder {
        server = server.danger_record(recorder);
    }
    let (stop, stopped) = oneshot::channel::<()>();
    let (end, ended) = oneshot::channel();
    let run = async move {
        let result = server.run(listener, stopped.map(|_| ())).await;
        end.send(result).ok();
    };
    ports.spawn.spawn("test server", run.boxed());
    Running { address, identity, host, stop, ended }
}

impl Running {
    fn target(&self) -> Target {
        let member = v1::Member {
            node_id: SERVER_ID,
            name: "server".to_owned(),
            cluster_addr: self.address.to_string(),
            api_addr: String::new(),
            spki_pin: self.identity.pin().as_bytes().to_vec().into(),
            ..v1::Member::default()
        };
        Target { node_id: SERVER_ID, member }
    }

    /// Registers a new key as member `node_id`, and returns a transport that uses it.
    fn member(&self, node_id: u64) -> Arc<TonicTransport> {
        let identity = make_identity("member");
        self.host.members.lock().expect("no panic").insert(identity.pin(), node_id);
        TonicTransport::new(identity, system::ports())
    }

    /// Makes the node redirect joins to `leader`.
    fn point_to(&self, leader: SocketAddr) {
        *self.host.leader.lock().expect("no panic") = Some(leader.to_string());
    }

    fn echo(&self) -> &Echo {
        self.host.echo.as_ref().expect("it has one")
    }
}

async fn vote(
    transport: &TonicTransport,
    target: &Target,
    from: u64,
) -> Result<v1::VoteReply, PeerError> {
    let vote = Some(v1::Vote { term: 3, node_id: from, committed: false });
    let request = v1::VoteRequest { from, vote, pre_vote: true, ..v1::VoteRequest::default() };
    transport.vote(target, request).await
}

fn refusal(result: Result<impl Sized, PeerError>) -> String {
    match result {
        Err(PeerError::Refused { reason, .. }) => reason,
        Err(error) => panic!("expected a refusal, got {error}"),
        Ok(_) => panic!("expected a refusal"),
    }
}

/// Asserts that a forwarded request was refused as from a non-member, and returns the reason.
fn forward_refusal(result: Result<v1::ForwardReply, ForwardError>) -> String {
    match result {
        Err(ForwardError::Stranger { reason, .. }) => reason,
        other => panic!("expected a refusal, got {other:?}"),
    }
}
