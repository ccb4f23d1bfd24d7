//! The gRPC API: the services of `client.proto`. Each call becomes the same core request as its
//! HTTP equivalent.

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

use conclave_ports::Ports;
use conclave_proto::ErrorCode;
use conclave_proto::v1::backup_server::{self, BackupServer};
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
use crate::consistency::StateAge;
use crate::core::RateLimitStatus;
use crate::dispatcher::Dispatcher;
use crate::error::ApiError;
use crate::gateway::Peer;
use crate::rate_limit;
use crate::request_body::RequestBody;
use crate::telemetry::{Labels, Telemetry};

/// Serves gRPC requests.
pub(crate) struct GrpcApi {
    backup: BackupServer<Handlers>,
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
    reads_locally: bool,
}

/// Implements all services of `client.proto`.
#[derive(Clone)]
struct Handlers {
    dispatcher: Dispatcher,
}

/// Per-call state, passed to the handlers as a request extension.
#[derive(Clone)]
struct CallState {
    peer: Peer,
    permit: Arc<Permit>,
    /// Set by the handler once it has checked the rate limit quota.
    quota_status: Arc<OnceLock<RateLimitStatus>>,
}

impl GrpcApi {
    pub(crate) fn new(dispatcher: Dispatcher, admission: Arc<Admission>, ports: Ports) -> Self {
        let standard = standard::Services::new(dispatcher.clone(), ports.clone());
        let reads_locally = dispatcher.service.reads_locally();
        let handlers = Handlers { dispatcher };
        let limit = BACKUP_PART_BYTES_MAX;
        Self {
            backup: BackupServer::new(handlers.clone()).max_decoding_message_size(limit),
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
            reads_locally,
        }
    }

    /// Serves one request.
    pub(crate) async fn serve(
        &self,
        mut request: Request<RequestBody>,
        peer: Peer,
    ) -> Response<Body> {
        let start = self.ports.clock.monotonic();
        let (method, route) = call_labels(request.uri().path());
        let quota_status = Arc::default();
        let age = StateAge::attach(&mut request, self.reads_locally);
        let mut response = match self.route(request, peer, &quota_status).await {
            Ok(response) => response,
            Err(error) => self.error_response(error),
        };
        age.add_header(response.headers_mut());
        if let Some(quota_status) = quota_status.get() {
            rate_limit::add_headers(quota_status, response.headers_mut());
        }
        let duration = self.ports.clock.monotonic().saturating_sub(start);
        let labels = Labels { protocol: "grpc", method, route, status: grpc_status(&response) };
        self.telemetry.record(labels, duration);
        response
    }

    /// Builds the response for an error.
    pub(crate) fn error_response(&self, error: ApiError) -> Response<Body> {
        status_of(error).into_http()
    }

    /// Admits a call and routes it to its service. A request message is buffered first, so that
    /// gRPC and HTTP share one memory budget. Restores are streamed instead.
    async fn route(
        &self,
        request: Request<RequestBody>,
        peer: Peer,
        quota_status: &Arc<OnceLock<RateLimitStatus>>,
    ) -> Result<Response<Body>, ApiError> {
        if request.uri().path().starts_with("/grpc.") {
            return Box::pin(self.standard.serve(request)).await;
        }
        let (parts, body) = request.into_parts();
        let (body, permit) = if RESTORES.contains(&parts.uri.path()) {
            let body = self.admission.wait_for(Box::pin(snapshot::await_start(body))).await?;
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
        let (permit, quota_status) = (Arc::new(permit), Arc::clone(quota_status));
        request.extensions_mut().insert(CallState { peer, permit, quota_status });
        let future = match request.uri().path().split('/').nth(1) {
            Some(backup_server::SERVICE_NAME) => self.backup.clone().call(request),
            Some(kv_server::SERVICE_NAME) => self.kv.clone().call(request),
            Some(operator_server::SERVICE_NAME) => self.operator.clone().call(request),
            Some(recovery_server::SERVICE_NAME) => self.recovery.clone().call(request),
            Some(session_server::SERVICE_NAME) => self.session.clone().call(request),
            Some(watch_server::SERVICE_NAME) => self.watch.clone().call(request),
            Some(txn_server::SERVICE_NAME) => self.txn.clone().call(request),
            // A service returns `Unimplemented` for a call that it does not know.
            _ => self.logical.clone().call(request),
        };
        let Ok(response) = future.await;
        Ok(response)
    }
}

/// Converts an error to a gRPC status. The metadata carries the exact error code, the error's data
/// and the retry delay.
fn status_of(error: ApiError) -> Status {
    status_with_data_limit(error, ERROR_DATA_BYTES_MAX)
}

/// Omits data above the client's limit, because oversized metadata would lose the error too.
fn status_with_data_limit(error: ApiError, data_bytes_max: usize) -> Status {
    let mut metadata = MetadataMap::new();
    metadata.insert(ErrorCode::METADATA_KEY, MetadataValue::from(error.code as u32));
    if error.is_transient() {
        metadata.insert(RETRY_AFTER_KEY, MetadataValue::from_static("1"));
    }
    if let Some(data) = error.data.filter(|data| data.len() <= data_bytes_max) {
        metadata.insert_bin(ErrorCode::DATA_KEY, MetadataValue::from_bytes(&data));
    }
    let message =
        if error.message.is_empty() { ErrorCode::NOTHING_THERE.to_owned() } else { error.message };
    Status::with_metadata(error.code.grpc_code(), message, metadata)
}

impl From<ApiError> for Status {
    fn from(error: ApiError) -> Self {
        status_of(error)
    }
}

/// The gRPC status code of a response. A successful one has its status only in the trailers.
fn grpc_status(response: &Response<Body>) -> u16 {
    Status::from_header_map(response.headers())
        .map_or(Code::Ok as u16, |status| status.code() as u16)
}

/// The `method` and `route` metric labels of a call.
fn call_labels(path: &str) -> (&'static str, &'static str) {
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

const CALLS: [(&str, &str); 25] = [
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
    ("Upload", "Backup"),
];

/// The client-streaming calls.
const RESTORES: [&str; 3] = [
    "/conclave.v1.Operator/RestoreSnapshot",
    "/conclave.v1.Recovery/Restore",
    "/conclave.v1.Backup/Upload",
];

/// The default limit on an error's data. Clients accept 16 KiB of headers in total, and base64 adds
/// a third.
const ERROR_DATA_BYTES_MAX: usize = 8 << 10;

/// The retry delay in seconds, as in HTTP.
const RETRY_AFTER_KEY: &str = "retry-after";

/// The maximum size of a unary message: the core's body limit plus room for the other fields. A
/// message is decoded before authentication, and can expand to many times its size.
const UNARY_BYTES_MAX: usize = 3 << 19;

/// The limit for `Logical`, which is higher because a request can list all members of a group.
const LOGICAL_BYTES_MAX: usize = (4 << 20) + (256 << 10);

/// The maximum size of one message of a backup.
const BACKUP_PART_BYTES_MAX: usize = 33 << 20;
