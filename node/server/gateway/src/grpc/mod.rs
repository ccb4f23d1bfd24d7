//! The gRPC door: the services of `client.proto`, each call translated into the same core request
//! that HTTP would make of it.

mod context;
mod kv;
mod logical;
mod operator;
mod recovery;
mod session;
mod snapshot;
mod standard;
mod txn;
mod watch;

use std::sync::{Arc, OnceLock};

use conclave_core::Standing;
use conclave_ports::Ports;
use conclave_proto::ErrorCode;
use conclave_proto::v1::kv_server::{self, KvServer};
use conclave_proto::v1::logical_server::{self, LogicalServer};
use conclave_proto::v1::operator_server::{self, OperatorServer};
use conclave_proto::v1::recovery_server::{self, RecoveryServer};
use conclave_proto::v1::session_server::{self, SessionServer};
use conclave_proto::v1::txn_server::{self, TxnServer};
use conclave_proto::v1::watch_server::{self, WatchServer};
use http::{Request, Response};
use http_body_util::Full;
use tonic::body::Body;
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Code, Status};
use tower_service::Service as _;

use crate::admission::{Admission, Permit, too_large};
use crate::dispatcher::Caller;
use crate::error::Refusal;
use crate::gateway::Peer;
use crate::rate_limit;
use crate::request_body::Inbound;
use crate::telemetry::{Kind, Telemetry};

/// Answers gRPC requests.
pub(crate) struct GrpcDoor {
    kv: KvServer<Handlers>,
    logical: LogicalServer<Handlers>,
    operator: OperatorServer<Handlers>,
    recovery: RecoveryServer<Handlers>,
    session: SessionServer<Handlers>,
    txn: TxnServer<Handlers>,
    watch: WatchServer<Handlers>,
    standard: standard::Services,
    admission: Arc<Admission>,
    ports: Ports,
    telemetry: Telemetry,
}

/// What the services share.
#[derive(Clone)]
struct Handlers {
    caller: Caller,
}

/// What the door knows of a request that its message does not say.
#[derive(Clone)]
struct Arrival {
    peer: Peer,
    permit: Arc<Permit>,
    /// Where its caller stands with a rate quota, once that was asked.
    standing: Arc<OnceLock<Standing>>,
}

impl GrpcDoor {
    pub(crate) fn new(caller: Caller, admission: Arc<Admission>, ports: Ports) -> Self {
        let standard = standard::Services::new(caller.clone(), ports.clone());
        let handlers = Handlers { caller };
        let limit = BACKUP_PART_BYTES_MAX;
        Self {
            kv: KvServer::new(handlers.clone()).max_decoding_message_size(limit),
            logical: LogicalServer::new(handlers.clone()).max_decoding_message_size(limit),
            operator: OperatorServer::new(handlers.clone()).max_decoding_message_size(limit),
            recovery: RecoveryServer::new(handlers.clone()).max_decoding_message_size(limit),
            watch: WatchServer::new(handlers.clone()),
            txn: TxnServer::new(handlers.clone()),
            session: SessionServer::new(handlers).max_decoding_message_size(limit),
            standard,
            admission,
            ports,
            telemetry: Telemetry::default(),
        }
    }

    /// Answers one request.
    pub(crate) async fn serve(&self, request: Request<Inbound>, peer: Peer) -> Response<Body> {
        let began = self.ports.clock.monotonic();
        let (method, route) = labels(request.uri().path());
        let standing = Arc::default();
        let mut response = match self.answer(request, peer, &standing).await {
            Ok(response) => response,
            Err(refusal) => self.refuse(refusal),
        };
        if let Some(standing) = standing.get() {
            rate_limit::mark(standing, response.headers_mut());
        }
        let took = self.ports.clock.monotonic().saturating_sub(began);
        let kind = Kind { door: "grpc", method, route, status: grpc_status(&response) };
        self.telemetry.record(kind, took);
        response
    }

    /// The answer that is this refusal.
    pub(crate) fn refuse(&self, refusal: Refusal) -> Response<Body> {
        status_of(refusal).into_http()
    }

    /// Reads the message whole, as every call's request is one, so that both doors keep one budget;
    /// but a backup streams.
    async fn answer(
        &self,
        request: Request<Inbound>,
        peer: Peer,
        standing: &Arc<OnceLock<Standing>>,
    ) -> Result<Response<Body>, Refusal> {
        if request.uri().path().starts_with("/grpc.") {
            return Box::pin(self.standard.serve(request)).await;
        }
        let (parts, body) = request.into_parts();
        let (body, permit) = if RESTORES.contains(&parts.uri.path()) {
            let body = self.admission.wait_for(Box::pin(snapshot::started(body))).await?;
            (body, self.admission.admit()?)
        } else {
            let (message, permit) = self.admission.read_body(body).await?;
            let bytes_max = match parts.uri.path().split('/').nth(1) {
                Some(logical_server::SERVICE_NAME) => LOGICAL_BYTES_MAX,
                _ => UNARY_BYTES_MAX,
            };
            if message.len() > bytes_max {
                return Err(too_large(bytes_max));
            }
            (Body::new(Full::new(message)), permit)
        };
        let mut request = Request::from_parts(parts, body);
        let (permit, standing) = (Arc::new(permit), Arc::clone(standing));
        request.extensions_mut().insert(Arrival { peer, permit, standing });
        let answer = match request.uri().path().split('/').nth(1) {
            Some(kv_server::SERVICE_NAME) => self.kv.clone().call(request),
            Some(operator_server::SERVICE_NAME) => self.operator.clone().call(request),
            Some(recovery_server::SERVICE_NAME) => self.recovery.clone().call(request),
            Some(session_server::SERVICE_NAME) => self.session.clone().call(request),
            Some(watch_server::SERVICE_NAME) => self.watch.clone().call(request),
            Some(txn_server::SERVICE_NAME) => self.txn.clone().call(request),
            // Each says `Unimplemented` to a call that is not its own.
            _ => self.logical.clone().call(request),
        };
        let Ok(response) = answer.await;
        Ok(response)
    }
}

/// A refusal as a gRPC status; its metadata carries what the status is too coarse for: the code, the
/// data, and when to come back.
fn status_of(refusal: Refusal) -> Status {
    status_within(refusal, ERROR_DATA_BYTES_MAX)
}

/// The same for a client that takes so much data. With more than it takes, it would lose the error too.
fn status_within(refusal: Refusal, data_bytes_max: usize) -> Status {
    let mut metadata = MetadataMap::new();
    metadata.insert(ErrorCode::METADATA_KEY, MetadataValue::from(refusal.code as u32));
    if refusal.is_momentary() {
        metadata.insert(RETRY_AFTER_KEY, MetadataValue::from_static("1"));
    }
    if let Some(data) = refusal.data.filter(|data| data.len() <= data_bytes_max) {
        metadata.insert_bin(ErrorCode::DATA_KEY, MetadataValue::from_bytes(&data));
    }
    let message = if refusal.message.is_empty() {
        ErrorCode::NOTHING_THERE.to_owned()
    } else {
        refusal.message
    };
    Status::with_metadata(refusal.code.grpc_code(), message, metadata)
}

impl From<Refusal> for Status {
    fn from(refusal: Refusal) -> Self {
        status_of(refusal)
    }
}

/// The status of an answer; one that succeeds says so only in its trailers.
fn grpc_status(response: &Response<Body>) -> u16 {
    Status::from_header_map(response.headers())
        .map_or(Code::Ok as u16, |status| status.code() as u16)
}

/// Method and route of a call as fixed words.
fn labels(path: &str) -> (&'static str, &'static str) {
    CALLS
        .into_iter()
        .find(|(method, service)| {
            path.strip_prefix("/conclave.v1.")
                .and_then(|rest| rest.strip_prefix(service))
                .and_then(|rest| rest.strip_prefix('/'))
                == Some(*method)
        })
        .unwrap_or(("other", "other"))
}

const CALLS: [(&str, &str); 24] = [
    ("Call", "Logical"),
    ("Put", "Kv"),
    ("Get", "Kv"),
    ("List", "Kv"),
    ("Delete", "Kv"),
    ("Commit", "Txn"),
    ("Subscribe", "Watch"),
    ("Open", "Session"),
    ("Close", "Session"),
    ("Status", "Operator"),
    ("Init", "Operator"),
    ("Unseal", "Operator"),
    ("Seal", "Operator"),
    ("Members", "Operator"),
    ("CreateJoinToken", "Operator"),
    ("RemoveMember", "Operator"),
    ("StepDown", "Operator"),
    ("JoinCluster", "Operator"),
    ("PromoteMember", "Operator"),
    ("DemoteMember", "Operator"),
    ("SaveSnapshot", "Operator"),
    ("RestoreSnapshot", "Operator"),
    ("Restore", "Recovery"),
    ("PauseStatus", "Recovery"),
];

/// The calls whose request is many messages.
const RESTORES: [&str; 2] =
    ["/conclave.v1.Operator/RestoreSnapshot", "/conclave.v1.Recovery/Restore"];

/// The most of an error's data where the client does not say: clients take 16 KiB of headers in all, and
/// metadata is longer by a third.
const ERROR_DATA_BYTES_MAX: usize = 8 << 10;

/// In seconds, as in HTTP.
const RETRY_AFTER_KEY: &str = "retry-after";

/// The longest request of one message: what the core takes, and room for the fields around it. It is decoded
/// before anybody is asked for a token, into many times its length.
const UNARY_BYTES_MAX: usize = 3 << 19;

/// The same for a request to any path, which may name all members of a group.
const LOGICAL_BYTES_MAX: usize = (4 << 20) + (256 << 10);

/// The longest part of a backup.
const BACKUP_PART_BYTES_MAX: usize = 33 << 20;
