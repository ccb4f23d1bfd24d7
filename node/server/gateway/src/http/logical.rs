//! Every route that the core serves.

use bytes::Bytes;
use conclave_core as core;
use conclave_core::{CanonicalPath, Operation};
use http::{HeaderName, HeaderValue, Method, Request, Response, StatusCode};

use super::envelope::{self, Shape};
use super::{Answer, HttpDoor, ceremony, json_answer, raw, sdk};
use crate::Hangup;
use crate::error::Refusal;
use crate::gateway::Peer;
use crate::request_body::Inbound;
use crate::routes::{Endpoint, is_of_keys};
use crate::{client, head};

impl HttpDoor {
    pub(super) async fn logical(
        &self,
        path: &str,
        request: Request<Inbound>,
        peer: Peer,
    ) -> Answer {
        let echo = request.headers().get(NAMESPACE).cloned();
        let shape = Shape::of(path, asks_for_help(&request));
        let id = self.caller.service.make_request_id();
        let endpoint = Endpoint::at(path);
        let response = match (self.call_core(path, &id, request, peer).await, endpoint) {
            (Ok(response), _) => response,
            (Err(refusal), Some(endpoint)) => return endpoint.refuse(named(&id)(refusal)),
            (Err(refusal), None) => return Err(named(&id)(refusal)),
        };
        let mut answer =
            raw::response(&response).unwrap_or_else(|| enveloped(&id, &response, shape));
        if let Some(endpoint) = endpoint {
            endpoint.mark(answer.headers_mut());
        }
        if is_tidy(path) && shape != Shape::Bare {
            // What was asked for goes on behind the answer.
            *answer.status_mut() = StatusCode::ACCEPTED;
        }
        if let Some(namespace) = echo.filter(|value| !value.is_empty()) {
            answer.headers_mut().insert(NAMESPACE, namespace);
        }
        Ok(answer)
    }

    /// Translates the request, reads its body where the operation has one, and calls the core.
    pub(super) async fn call_core(
        &self,
        path: &str,
        id: &str,
        request: Request<Inbound>,
        peer: Peer,
    ) -> Result<core::Response, Refusal> {
        let mut query = head::query(request.uri())?;
        let mut client = client::details(path, request.headers(), request.extensions().get())?;
        let (operation, path) = if asks_for_help(&request) {
            query.insert("help".into(), "1".into());
            (Operation::Read, path.strip_suffix('/').unwrap_or(path))
        } else if request.method() == Method::HEAD {
            client.is_head = true;
            (Operation::Read, path)
        } else {
            (head::operation(request.method(), &mut query)?, path)
        };
        CanonicalPath::new(path, operation)?;
        let headers = request.headers();
        let wrap = head::wrapping(headers)?;
        let codes = head::pass_codes(headers)?;
        if operation == Operation::Patch {
            head::require_merge_patch(headers)?;
        }
        let token = head::token(headers)?;
        let namespace = head::namespace(headers)?.to_owned();
        let read_level = head::read_level(headers)?;
        let idempotency = match sdk::request_number(headers) {
            None => head::idempotency(headers, operation)?,
            number => number,
        };
        let kv_mount = sdk::kv_mount(headers);
        let audited = head::audited(headers, self.caller.service.audited_headers());
        let stays = head::refuses_forwarding(headers)?.then(|| request.uri().clone());
        let hangup = Hangup::of_connection(&request);
        let takes_body = match operation {
            Operation::Write | Operation::Patch => true,
            // Its nonce says which attempt is to end.
            Operation::Delete => is_of_keys(path) || ceremony::SECOND_NAMES.contains(&path),
            Operation::Read | Operation::List | Operation::Scan => false,
        };
        let (body, permit) = if takes_body {
            self.read_fields(path, request).await?
        } else {
            // Read all the same, so that the connection can go on; it means nothing.
            let (_, permit) = self.read_body(request).await?;
            (Bytes::new(), permit)
        };
        // Ignoring this parameter like the others would commit the request.
        if path.ends_with("sys/txn") && query.contains_key("dry_run") {
            return Err(Refusal::invalid("'dry_run' belongs in the request body, not in the URL"));
        }
        let request = core::Request {
            id: id.to_owned(),
            operation,
            path: path.to_owned(),
            namespace,
            token,
            body,
            // Parameters mean nothing beside a body.
            query: if takes_body { head::Query::new() } else { query },
            client: Some(peer.address),
            headers: client.add_to(audited),
            forwarded_from: String::new(),
            idempotency,
            read_level,
            wrap,
            codes,
            kv_mount,
            time_limit: self.caller.time_limit,
        };
        if let Some(uri) = stays
            && let Some(leader) = self.caller.service.leader_for(&request)
        {
            let target = uri.path_and_query().map_or("/", |target| target.as_str());
            return Err(Refusal::redirect([leader.trim_end_matches('/'), target].concat()));
        }
        self.caller.call_until(request, permit, hangup).await
    }
}

/// Whether a request asks what its path is for, and not for what is there.
pub(super) fn asks_for_help(request: &Request<Inbound>) -> bool {
    // Decoded, as the core reads it.
    let mut pairs = head::pairs(request.uri().query().unwrap_or_default()).flatten();
    match request.method().as_str() {
        "HELP" => true,
        // A browser asks whether it may ask.
        "OPTIONS" => false,
        _ => pairs.any(|(key, value)| key == "help" && !value.is_empty()),
    }
}

/// Whether a request asks for a sweep: of tokens, or of an AppRole mount's secret ids.
fn is_tidy(path: &str) -> bool {
    path == "auth/token/tidy"
        || path.starts_with("auth/")
            && path.ends_with("/tidy/secret-id")
            && !path.contains("/role/")
}

/// Gives a refusal the id of its request.
pub(super) fn named(id: &str) -> impl FnOnce(Refusal) -> Refusal {
    let request_id = id.to_owned();
    move |refusal| Refusal { request_id, ..refusal }
}

pub(super) fn enveloped(id: &str, response: &core::Response, shape: Shape) -> Response<Bytes> {
    let mut answer = if response.is_empty() {
        json_answer(StatusCode::NO_CONTENT, Bytes::new())
    } else {
        let body = envelope::success(id, response, shape);
        json_answer(StatusCode::OK, body)
    };
    if response.goes_on {
        *answer.status_mut() = StatusCode::ACCEPTED;
    }
    if let Some(status) = response.status.and_then(|status| StatusCode::from_u16(status).ok()) {
        *answer.status_mut() = status;
    }
    if response.revision > 0 {
        let revision = HeaderValue::from(response.revision);
        answer.headers_mut().insert(REVISION, revision.clone());
        answer.headers_mut().insert(INDEX, revision);
    }
    answer
}

pub(super) const NAMESPACE: HeaderName = HeaderName::from_static("x-vault-namespace");
const REVISION: HeaderName = HeaderName::from_static("x-conclave-revision");
const INDEX: HeaderName = HeaderName::from_static("x-vault-index");
