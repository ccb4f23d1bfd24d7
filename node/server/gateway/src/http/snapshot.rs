//! `sys/storage/raft/snapshot`: backups out and in. Their bytes stream and are no JSON.

use bytes::Bytes;
use conclave_core as core;
use conclave_core::Operation;
use conclave_proto::ErrorCode;
use futures::StreamExt;
use http::header::{CONTENT_DISPOSITION, CONTENT_TYPE, HeaderMap, HeaderValue};
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt, Either, StreamBody};
use hyper::body::{Body as _, Frame};
use tonic::body::Body;

use super::HttpDoor;
use super::envelope::Shape;
use super::logical::{enveloped, named};
use crate::backup::{PREVIEW, restore_query, too_large};
use crate::error::Refusal;
use crate::gateway::{AnswerBody, Peer, whole};
use crate::head;
use crate::request_body::Inbound;

type Streamed = Result<Response<AnswerBody>, Refusal>;

/// Whether `path` is one of these routes, and then whether it forces.
pub(super) fn route(path: &str) -> Option<bool> {
    match path {
        "sys/storage/raft/snapshot" | PREVIEW => Some(false),
        "sys/storage/raft/snapshot-force" => Some(true),
        _ => None,
    }
}

impl HttpDoor {
    pub(super) async fn snapshot(
        &self,
        path: &str,
        force: bool,
        request: Request<Inbound>,
        peer: Peer,
    ) -> Streamed {
        let mut query = head::query(request.uri())?;
        let operation = head::operation(request.method(), &mut query)?;
        head::refuse_idempotency(request.method(), request.headers())?;
        let id = self.caller.service.make_request_id();
        let asked = self.streaming_request(&id, operation, path, request.headers(), peer)?;
        let answer = match operation {
            Operation::Read if !force && path != PREVIEW => self.save(asked, request).await,
            Operation::Write => self.restore(asked, force, &query, request).await,
            _ => Err(Refusal::unsupported()),
        };
        answer.map_err(named(&id))
    }

    pub(super) fn streaming_request(
        &self,
        id: &str,
        operation: Operation,
        path: &str,
        headers: &HeaderMap,
        peer: Peer,
    ) -> Result<core::Request, Refusal> {
        head::refuse_wrapping(headers)?;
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
            headers: head::audited(headers, self.caller.service.audited_headers()),
            forwarded_from: String::new(),
            idempotency: None,
            read_level: head::read_level(headers)?,
            wrap: None,
            codes: core::PassCodes::default(),
            kv_mount: String::new(),
            time_limit: self.caller.time_limit,
        })
    }

    async fn save(&self, asked: core::Request, request: Request<Inbound>) -> Streamed {
        let (_, permit) = self.read_body(request).await?;
        let bytes = self.caller.save(asked, permit).await?;
        let body = Body::new(StreamBody::new(bytes.map(|part| part.map(Frame::data))));
        let mut answer = Response::new(Either::Right(body));
        let headers = answer.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/gzip"));
        headers.insert(CONTENT_DISPOSITION, HeaderValue::from_static(DISPOSITION));
        Ok(answer)
    }

    /// Vault's clients expect 204, so they learn of a pause from a header.
    async fn restore(
        &self,
        mut asked: core::Request,
        force: bool,
        query: &head::Query,
        request: Request<Inbound>,
    ) -> Streamed {
        let is_preview = asked.path == PREVIEW;
        if !is_preview && query.keys().any(|name| name.replace('-', "_") == "dry_run") {
            return Err(Refusal::invalid(format!("for a dry run, send the backup to {PREVIEW}")));
        }
        let force = force || (is_preview && flag(query, "force")?);
        asked.query = restore_query(flag(query, "resume")?);
        let permit = self.admission.admit()?;
        let is_sdk = super::sdk::is_client(request.headers());
        let body = request.into_body();
        let bytes_max = self.caller.backup_bytes_max();
        if body.size_hint().lower() > bytes_max {
            return Err(Refusal::new(ErrorCode::TooLarge, too_large(bytes_max).to_string()));
        }
        let parts = body.into_data_stream().map(|part| part.map_err(std::io::Error::other)).boxed();
        let response = self.caller.restore(asked, force, parts, permit.into()).await?;
        if is_sdk || is_preview {
            return Ok(enveloped("", &response, Shape::Enveloped).map(whole));
        }
        let data = serde_json::from_slice(response.data.as_deref().unwrap_or_default());
        let is_paused = data.is_ok_and(|data: serde_json::Value| data["paused"] == true);
        let mut answer =
            enveloped("", &core::Response { data: None, ..response }, Shape::Enveloped);
        *answer.status_mut() = StatusCode::NO_CONTENT;
        if is_paused {
            answer.headers_mut().insert("x-conclave-paused", HeaderValue::from_static("true"));
        }
        Ok(answer.map(|_| whole(Bytes::new())))
    }
}

fn flag(query: &head::Query, name: &str) -> Result<bool, Refusal> {
    match query.get(name).map(|value| value.to_ascii_lowercase()).as_deref() {
        None | Some("false" | "0") => Ok(false),
        Some("true" | "1") => Ok(true),
        Some(_) => Err(Refusal::invalid(format!("the parameter {name} must be true or false"))),
    }
}

const DISPOSITION: &str = "attachment; filename=\"conclave-snapshot.tar.gz\"";
