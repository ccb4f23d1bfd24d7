//! `sys/storage/raft/snapshot`: streams backups as binary downloads and uploads.

use bytes::Bytes;
use conclave_proto::ErrorCode;
use conclave_routes::restore::Outcome;
use futures::StreamExt;
use http::header::{CONTENT_DISPOSITION, CONTENT_TYPE, HeaderMap, HeaderValue};
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt, Either, StreamBody};
use hyper::body::{Body as _, Frame};
use tonic::body::Body;

use super::HttpApi;
use super::envelope::Shape;
use super::logical::{enveloped, with_request_id};
use crate::backup::{PREVIEW, restore_query, too_large};
use crate::core::{self, Operation};
use crate::error::ApiError;
use crate::gateway::{Peer, ResponseBody, full_body};
use crate::head;
use crate::request_body::RequestBody;

type Streamed = Result<Response<ResponseBody>, ApiError>;

/// If `path` is a snapshot route, returns whether it forces the restore.
pub(super) fn route(path: &str) -> Option<bool> {
    match path {
        "sys/storage/raft/snapshot" | PREVIEW => Some(false),
        "sys/storage/raft/snapshot-force" => Some(true),
        _ => None,
    }
}

impl HttpApi {
    pub(super) async fn snapshot(
        &self,
        path: &str,
        force: bool,
        request: Request<RequestBody>,
        peer: Peer,
    ) -> Streamed {
        let mut query = head::query(request.uri())?;
        let operation = head::operation(request.method(), &mut query)?;
        head::reject_idempotency(request.method(), request.headers())?;
        let id = self.dispatcher.service.make_request_id();
        let call = self.streaming_request(&id, operation, path, request.headers(), peer)?;
        let result = match operation {
            Operation::Read if !force && path != PREVIEW => self.save(call, request).await,
            Operation::Write => self.restore(call, force, &query, request).await,
            _ => Err(ApiError::unsupported()),
        };
        result.map_err(with_request_id(&id))
    }

    pub(super) fn streaming_request(
        &self,
        id: &str,
        operation: Operation,
        path: &str,
        headers: &HeaderMap,
        peer: Peer,
    ) -> Result<core::Request, ApiError> {
        head::reject_wrapping(headers)?;
        head::require_identity_encoding(headers)?;
        Ok(core::Request {
            id: id.to_owned(),
            operation,
            path: path.to_owned(),
            namespace: head::namespace(headers)?.to_owned(),
            token: head::token(headers)?,
            body: Bytes::new(),
            query: head::Query::new(),
            client: Some(peer.address),
            headers: head::audited(headers, self.dispatcher.service.header_selection()),
            forwarded_from: String::new(),
            idempotency: None,
            read_level: head::read_level(headers)?,
            wrap: None,
            codes: core::PassCodes::default(),
            kv_mount: String::new(),
            time_limit: self.dispatcher.time_limit,
        })
    }

    async fn save(&self, call: core::Request, request: Request<RequestBody>) -> Streamed {
        let (_, permit) = self.read_body(request).await?;
        let bytes = self.dispatcher.save(call, permit).await?;
        let body = Body::new(StreamBody::new(bytes.map(|part| part.map(Frame::data))));
        let mut response = Response::new(Either::Right(body));
        let headers = response.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/gzip"));
        headers.insert(CONTENT_DISPOSITION, HeaderValue::from_static(DISPOSITION));
        Ok(response)
    }

    /// Vault's clients expect 204, so headers report whether the restore paused the cluster, and
    /// where the replaced state is.
    async fn restore(
        &self,
        mut call: core::Request,
        force: bool,
        query: &head::Query,
        request: Request<RequestBody>,
    ) -> Streamed {
        let is_preview = call.path == PREVIEW;
        if !is_preview && query.keys().any(|name| name.replace('-', "_") == "dry_run") {
            return Err(ApiError::invalid(format!("for a dry run, send the backup to {PREVIEW}")));
        }
        let force = force || (is_preview && flag(query, "force")?);
        call.query = restore_query(query)?;
        let permit = self.admission.admit()?;
        let is_sdk = super::sdk::is_client(request.headers());
        let body = request.into_body();
        let bytes_max = self.dispatcher.backup_bytes_max();
        if body.size_hint().lower() > bytes_max {
            return Err(ApiError::new(ErrorCode::TooLarge, too_large(bytes_max).to_string()));
        }
        let parts = body.into_data_stream().map(|part| part.map_err(std::io::Error::other)).boxed();
        let reply = self.dispatcher.restore(call, force, parts, permit.into()).await?;
        if is_sdk || is_preview {
            return Ok(enveloped("", &reply, Shape::Enveloped).map(full_body));
        }
        let data = serde_json::from_slice(reply.data.as_deref().unwrap_or_default());
        let Outcome { paused, replaced_state, .. } = data.unwrap_or_default();
        let mut response = enveloped("", &core::Response { data: None, ..reply }, Shape::Enveloped);
        *response.status_mut() = StatusCode::NO_CONTENT;
        let kept = replaced_state.map(|it| format!("{}:{}", it.node, it.path));
        if let Some(Ok(kept)) = kept.map(HeaderValue::try_from) {
            response.headers_mut().insert("x-conclave-replaced-state", kept);
        }
        if paused {
            response.headers_mut().insert("x-conclave-paused", HeaderValue::from_static("true"));
        }
        Ok(response.map(|_| full_body(Bytes::new())))
    }
}

fn flag(query: &head::Query, name: &str) -> Result<bool, ApiError> {
    match query.get(name).map(|value| value.to_ascii_lowercase()).as_deref() {
        None | Some("false" | "0") => Ok(false),
        Some("true" | "1") => Ok(true),
        Some(_) => Err(ApiError::invalid(format!("the parameter {name} must be true or false"))),
    }
}

const DISPOSITION: &str = "attachment; filename=\"conclave-snapshot.tar.gz\"";
