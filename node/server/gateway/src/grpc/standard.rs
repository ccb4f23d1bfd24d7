//! The standard gRPC services: health checking and server reflection. They need no token, and
//! reveal only what `sys/health` and the published `.proto` file do.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use conclave_ports::Ports;
use conclave_proto::ErrorCode;
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use http_body_util::{BodyExt, BodyStream, StreamBody};
use tokio::sync::Semaphore;
use tonic::body::Body;
use tonic::{Request, Response, Status};
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_server::{Health, HealthServer};
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};
use tonic_reflection::server::Builder;
use tower_service::Service as _;

use crate::dispatcher::Dispatcher;
use crate::error::ApiError;
use crate::request_body::RequestBody;

#[derive(Clone)]
pub(super) struct Services {
    dispatcher: Dispatcher,
    ports: Ports,
    /// Streams have their own limit, so that they cannot crowd out requests or probes.
    streams: Arc<Semaphore>,
}

impl Services {
    pub(super) fn new(dispatcher: Dispatcher, ports: Ports) -> Self {
        Self { dispatcher, ports, streams: Arc::new(Semaphore::new(STREAMS_MAX)) }
    }

    pub(super) async fn serve(
        &self,
        request: http::Request<RequestBody>,
    ) -> Result<http::Response<Body>, ApiError> {
        let is_stream = !request.uri().path().ends_with("/Check");
        let permit = is_stream.then(|| self.streams.clone().try_acquire_owned()).transpose();
        let busy = |_| ApiError::new(ErrorCode::Busy, "too many health and reflection streams");
        let permit = permit.map_err(busy)?;
        let request = request.map(|body| {
            let deadline = self.ports.clock.sleep(REQUEST_TIME_MAX);
            Body::new(StreamBody::new(BodyStream::new(body).take_until(deadline)))
        });
        let invalid = |_| ApiError::internal("the gRPC descriptors are invalid");
        let limit = MESSAGE_BYTES_MAX;
        let response = match request.uri().path().split('/').nth(1) {
            Some("grpc.reflection.v1.ServerReflection") => reflection()
                .build_v1()
                .map_err(invalid)?
                .max_decoding_message_size(limit)
                .call(request),
            Some("grpc.reflection.v1alpha.ServerReflection") => reflection()
                .build_v1alpha()
                .map_err(invalid)?
                .max_decoding_message_size(limit)
                .call(request),
            _ => HealthServer::new(self.clone()).max_decoding_message_size(limit).call(request),
        };
        let Ok(response) = response.await;
        Ok(response.map(|body| {
            Body::new(body.map_frame(move |frame| {
                let _held_by_the_body = &permit;
                frame
            }))
        }))
    }

    fn status(&self, service: &str) -> ServingStatus {
        let name = service.strip_prefix("conclave.v1.");
        if !service.is_empty() && !super::CALLS.iter().any(|(_, known)| name == Some(known)) {
            return ServingStatus::ServiceUnknown;
        }
        let is_ready = self.dispatcher.health().1.ready;
        // The operator service is the one that initializes and unseals a node.
        if name == Some("Operator") || is_ready {
            ServingStatus::Serving
        } else {
            ServingStatus::NotServing
        }
    }
}

#[tonic::async_trait]
impl Health for Services {
    type WatchStream = BoxStream<'static, Result<HealthCheckResponse, Status>>;

    async fn check(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<HealthCheckResponse>, Status> {
        match self.status(&request.get_ref().service) {
            ServingStatus::ServiceUnknown => Err(Status::not_found("unknown service")),
            status => Ok(Response::new(HealthCheckResponse { status: status.into() })),
        }
    }

    async fn watch(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let start = (self.clone(), request.into_inner().service, None);
        let changes = stream::unfold(start, |(node, service, last)| async move {
            loop {
                let status = node.status(&service);
                if last != Some(status) {
                    let response = HealthCheckResponse { status: status.into() };
                    return Some((Ok(response), (node, service, Some(status))));
                }
                node.ports.clock.sleep(WATCH_INTERVAL).await;
            }
        });
        Ok(Response::new(changes.boxed()))
    }
}

/// Names the services explicitly, because the schema also imports those of the cluster port.
fn reflection() -> Builder<'static> {
    let builder = Builder::configure()
        .register_encoded_file_descriptor_set(conclave_proto::CLIENT_DESCRIPTORS)
        .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
        .with_service_name(tonic_health::pb::health_server::SERVICE_NAME);
    let names = super::CALLS.iter().map(|(_, service)| format!("conclave.v1.{service}"));
    BTreeSet::from_iter(names).into_iter().fold(builder, Builder::with_service_name)
}

const STREAMS_MAX: usize = 1024;
/// A request holds only the name of a service, symbol or file.
const MESSAGE_BYTES_MAX: usize = 4 << 10;
/// How long a client may keep sending. Reflection clients open a new stream when one has ended.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(30);
const WATCH_INTERVAL: Duration = Duration::from_secs(1);
