//! The HTTP door: the paths, envelope and status codes of the Vault API.

mod ceremony;
mod cors;
mod envelope;
mod events;
mod form;
mod logical;
mod metrics;
mod monitor;
mod openid;
mod raw;
mod sdk;
mod snapshot;
mod status;
mod web_socket;

use std::sync::Arc;

use bytes::Bytes;
use conclave_core::{Standing, check_namespace};
use conclave_ports::Ports;
use conclave_proto::ErrorCode;
use http::header::{self, HeaderMap, HeaderValue};
use http::{Method, Request, Response, StatusCode};
use hyper::body::Body as _;

use cors::Origin;
use envelope::Shape;

use crate::admission::{Admission, Permit};
use crate::dispatcher::Caller;
use crate::error::Refusal;
use crate::gateway::{AnswerBody, Peer, whole};
use crate::path::{self, PathFault};
use crate::request_body::Inbound;
use crate::routes::{DIRECT_ROUTES, is_of_keys};
use crate::telemetry::{self, Kind, Telemetry};
use crate::{head, json, rate_limit};

/// Answers HTTP requests.
pub(crate) struct HttpDoor {
    caller: Caller,
    admission: Arc<Admission>,
    ports: Ports,
    telemetry: Telemetry,
    unauthenticated_metrics: bool,
}

type Answer = Result<Response<Bytes>, Refusal>;

impl HttpDoor {
    pub(crate) fn new(
        caller: Caller,
        admission: Arc<Admission>,
        ports: Ports,
        unauthenticated_metrics: bool,
    ) -> Self {
        Self { caller, admission, ports, telemetry: Telemetry::default(), unauthenticated_metrics }
    }

    /// Answers one request.
    pub(crate) async fn serve(
        &self,
        request: Request<Inbound>,
        peer: Peer,
    ) -> Response<AnswerBody> {
        let began = self.ports.clock.monotonic();
        let method = head::method_label(request.method());
        let (mut route, mut standing) = ("none", None);
        let origin = Origin::of(&*self.caller.service, request.headers());
        let is_sdk = sdk::is_client(request.headers());
        let answer = self.answer(request, peer, &origin, &mut route, &mut standing).await;
        let code = answer.as_ref().err().filter(|_| is_sdk).map(|refusal| refusal.code as u32);
        let mut response = match answer {
            Ok(response) => finish(response, peer),
            Err(refusal) => self.refuse(refusal, peer),
        };
        origin.mark(response.headers_mut());
        if let Some(code) = code {
            response.headers_mut().insert(sdk::ERROR_CODE, code.into());
        }
        if let Some(standing) = standing {
            rate_limit::mark(&standing, response.headers_mut());
        }
        let took = self.ports.clock.monotonic().saturating_sub(began);
        let kind = Kind { door: "http", method, route, status: response.status().as_u16() };
        self.telemetry.record(kind, took);
        response
    }

    /// The answer that is this refusal.
    pub(crate) fn refuse(&self, refusal: Refusal, peer: Peer) -> Response<AnswerBody> {
        let body = match &refusal.data {
            // A deleted KV version, or a hint: clients read the envelope before "not found".
            Some(data) if refusal.code == ErrorCode::NotFound => {
                let warning = Some(refusal.message.clone()).filter(|text| !text.is_empty());
                let shown = conclave_core::Response {
                    data: Some(data.clone()),
                    warnings: warning.into_iter().collect(),
                    ..conclave_core::Response::default()
                };
                envelope::success(&refusal.request_id, &shown, Shape::Enveloped)
            }
            data => envelope::errors(&refusal.message, data.as_ref()),
        };
        let mut response = Response::new(whole(body));
        *response.status_mut() = StatusCode::from_u16(refusal.http_status())
            .unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        if refusal.is_momentary() {
            response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from_static("1"));
        }
        let location = refusal.location.and_then(|url| HeaderValue::from_str(&url).ok());
        if let Some(location) = location {
            response.headers_mut().insert(header::LOCATION, location);
        }
        finish(response, peer)
    }

    /// Paths first, because they are cheap to refuse; then the few routes that the node answers in
    /// every state; the rest is the core's. What waits is boxed: hyper moves the future of a request.
    async fn answer(
        &self,
        mut request: Request<Inbound>,
        peer: Peer,
        origin: &Origin,
        route: &mut &'static str,
        standing: &mut Option<Standing>,
    ) -> Result<Response<AnswerBody>, Refusal> {
        if matches!(*request.method(), Method::GET | Method::HEAD)
            && let Some(page) = self.caller.service.page(request.uri().path(), request.headers())
        {
            *route = "ui";
            return Ok(page.map(|content| whole(Bytes::from(content))));
        }
        self.caller.restrictions.check_header(&request)?;
        let path =
            match (raw::ocsp_path(request.uri()), path::without_repeated_slashes(request.uri())) {
                (Some(path), _) => path,
                (None, Some(target)) => return Err(Refusal::unclean_path(target)),
                (None, None) => path::decode(request.uri().path())?,
            };
        let path = path.strip_prefix("v1/").ok_or_else(|| sdk::outside_api(request.headers()))?;
        let path = self.split_namespace(path, request.headers_mut())?;
        *route = telemetry::route_template(path);
        let helps = logical::asks_for_help(&request);
        if helps || !DIRECT_ROUTES.contains(&path) || path == "sys/metrics" {
            let namespace = head::namespace(request.headers())?;
            let (lists, client) =
                (head::lists(request.method(), request.uri()), Some(peer.address));
            let token = &|| head::token(request.headers()).ok().flatten();
            let sent_bytes = &|| head_says_bytes(&request);
            let asked =
                rate_limit::Asked { namespace, path, lists, helps, sent_bytes, client, token };
            rate_limit::check(&*self.caller.service, &asked, standing)?;
        }
        if let Some(answer) = origin.admit(&*self.caller.service, &request)? {
            return Ok(answer.map(whole));
        }
        if helps {
            let answer = Box::pin(self.logical(path, request, peer)).await;
            return answer.map(|answer| answer.map(whole));
        }
        if let Some(force) = snapshot::route(path) {
            return Box::pin(self.snapshot(path, force, request, peer)).await;
        }
        if path == monitor::PATH {
            return Box::pin(self.monitor(request, peer)).await;
        }
        if path.starts_with(crate::subscriptions::PATH) {
            return Box::pin(self.subscribe(path, request, peer)).await;
        }
        if is_of_keys(path) {
            let answer = Box::pin(self.key_ceremony(path, request, peer)).await?;
            return Ok(answer.map(whole));
        }
        if !DIRECT_ROUTES.contains(&path) {
            let answer = Box::pin(self.logical(path, request, peer)).await;
            return answer.map(|answer| answer.map(whole));
        }
        if !["sys/seal-status", "sys/leader"].contains(&path) {
            head::require_root_namespace(request.headers())?;
        }
        head::refuse_idempotency(request.method(), request.headers())?;
        let answer = match path {
            "sys/health" => self.health(&request),
            "sys/seal-status" => self.seal_status(&request),
            "sys/leader" => self.leader(&request),
            "sys/init" => Box::pin(self.init(request)).await,
            "sys/unseal" => Box::pin(self.unseal(request)).await,
            "sys/storage/raft/join" => Box::pin(self.join(request)).await,
            _ => Box::pin(self.metrics(request, peer)).await,
        };
        answer.map(|answer| answer.map(whole))
    }

    /// Puts the namespace that stands in front of a path into the header, where clients may write it as
    /// well, so that every later look at the path sees one spelling. Returns the rest.
    fn split_namespace<'p>(
        &self,
        path: &'p str,
        headers: &mut HeaderMap,
    ) -> Result<&'p str, Refusal> {
        let named = check_namespace(head::namespace(headers)?)?;
        let (prefix, rest) = path.split_at(self.caller.service.namespace_bytes(&named, path));
        if prefix.is_empty() {
            return Ok(path);
        }
        // A name that no header can hold stays where it is: the core finds it there.
        let Ok(whole) = HeaderValue::from_str(&[&*named, prefix].concat()) else { return Ok(path) };
        headers.insert(logical::NAMESPACE, whole);
        Ok(rest)
    }

    /// The body, with the request's share of the budgets.
    async fn read_body(&self, request: Request<Inbound>) -> Result<(Bytes, Arc<Permit>), Refusal> {
        head::require_identity_encoding(request.headers())?;
        let (body, permit) = self.admission.read_body(request.into_body()).await?;
        Ok((body, Arc::new(permit)))
    }

    /// The body as a checked JSON object, or empty, with the request's share of the budgets.
    async fn read_object(
        &self,
        request: Request<Inbound>,
    ) -> Result<(Bytes, Arc<Permit>), Refusal> {
        // One that says two things is JSON, as without the header.
        let may_be_form = head::is_media_type(request.headers(), form::MEDIA_TYPE).unwrap_or(false);
        let is_binary = raw::is_binary(request.headers());
        let (mut body, permit) = self.read_body(request).await?;
        if is_binary {
            return Ok((conclave_core::Raw::request_body(&body), permit));
        }
        if may_be_form && form::is_form(&body) {
            body = form::to_object(&body, &self.caller.json)?;
        }
        // What programs in Go send for no data: `Write(path, nil)`.
        if body.trim_ascii() == b"null" {
            body = Bytes::new();
        }
        json::check_object(&body, &self.caller.json)?;
        Ok((if body.trim_ascii().is_empty() { Bytes::new() } else { body }, permit))
    }
}

impl From<PathFault> for Refusal {
    fn from(fault: PathFault) -> Self {
        Self::invalid(fault.to_string())
    }
}

/// The bytes of body and query together; none where the body's length is not announced.
fn head_says_bytes(request: &Request<Inbound>) -> Option<u64> {
    let query = request.uri().query().map_or(0, str::len);
    request.body().size_hint().upper()?.checked_add(u64::try_from(query).ok()?)
}

/// An answer with a JSON body.
fn json_answer(status: StatusCode, body: impl Into<Bytes>) -> Response<Bytes> {
    let mut response = Response::new(body.into());
    *response.status_mut() = status;
    response
}

/// Whether a request's method is one of these, or a refusal.
fn require_method(method: &Method, allowed: &[Method]) -> Result<(), Refusal> {
    if allowed.contains(method) { Ok(()) } else { Err(Refusal::unsupported()) }
}

/// The headers that every answer carries: nothing is sniffed or asked for in clear again, and nothing
/// kept unless the answer itself says so.
fn finish(mut response: Response<AnswerBody>, peer: Peer) -> Response<AnswerBody> {
    let has_body = response.body().size_hint().exact() != Some(0);
    let headers = response.headers_mut();
    if !headers.contains_key(header::CACHE_CONTROL) {
        headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    }
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    if has_body && !headers.contains_key(header::CONTENT_TYPE) {
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    }
    if peer.tls {
        let year = HeaderValue::from_static("max-age=31536000; includeSubDomains");
        headers.insert(header::STRICT_TRANSPORT_SECURITY, year);
    }
    response
}
