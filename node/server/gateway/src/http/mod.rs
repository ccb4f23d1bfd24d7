//! The HTTP API, with Vault's paths, envelope and status codes.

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
mod target;
mod web_socket;

use std::sync::Arc;

use bytes::Bytes;
use conclave_ports::Ports;
use conclave_proto::ErrorCode;
use http::header::{self, HeaderMap, HeaderValue};
use http::{Method, Request, Response, StatusCode};
use http_body_util::Either;
use hyper::body::Body as _;

use cors::Origin;
use envelope::Shape;

use crate::admission::{Admission, Permit};
use crate::consistency::StateAge;
use crate::core::{RateLimitStatus, check_namespace};
use crate::dispatcher::Dispatcher;
use crate::error::ApiError;
use crate::gateway::{Peer, ResponseBody, full_body};
use crate::path::{self, PathError};
use crate::request_body::RequestBody;
use crate::routes::{DIRECT_ROUTES, is_key_ceremony};
use crate::telemetry::{self, Labels, Telemetry};
use crate::{head, json, rate_limit};

/// Serves HTTP requests.
pub(crate) struct HttpApi {
    dispatcher: Dispatcher,
    admission: Arc<Admission>,
    ports: Ports,
    telemetry: Telemetry,
    unauthenticated_metrics: bool,
}

type HttpResult = Result<Response<Bytes>, ApiError>;

impl HttpApi {
    pub(crate) fn new(
        dispatcher: Dispatcher,
        admission: Arc<Admission>,
        ports: Ports,
        unauthenticated_metrics: bool,
    ) -> Self {
        Self {
            dispatcher,
            admission,
            ports,
            telemetry: Telemetry::default(),
            unauthenticated_metrics,
        }
    }

    /// Serves one request.
    pub(crate) async fn serve(
        &self,
        mut request: Request<RequestBody>,
        peer: Peer,
    ) -> Response<ResponseBody> {
        let start = self.ports.clock.monotonic();
        let method = head::method_label(request.method());
        let (mut route, mut quota_status) = ("none", None);
        let origin = Origin::of(&*self.dispatcher.service, request.headers());
        let is_sdk = sdk::is_client(request.headers());
        let age = StateAge::attach(&mut request, self.dispatcher.service.reads_locally());
        let result = self.route(request, peer, &origin, &mut route, &mut quota_status).await;
        let code = result.as_ref().err().filter(|_| is_sdk).map(|error| error.code as u32);
        let mut response = match result {
            Ok(response) => finish(response, peer),
            Err(error) => self.error_response(error, peer),
        };
        origin.add_headers(response.headers_mut());
        age.add_header(response.headers_mut());
        if let Some(code) = code {
            response.headers_mut().insert(sdk::ERROR_CODE, code.into());
        }
        if let Some(quota_status) = quota_status {
            rate_limit::add_headers(&quota_status, response.headers_mut());
        }
        let duration = self.ports.clock.monotonic().saturating_sub(start);
        let labels = Labels { protocol: "http", method, route, status: response.status().as_u16() };
        self.telemetry.record(labels, duration);
        response
    }

    /// Builds the response for a request that is refused before [`Self::serve`].
    pub(crate) fn refusal(
        &self,
        request: &Request<RequestBody>,
        error: ApiError,
        peer: Peer,
    ) -> Response<ResponseBody> {
        let code = error.code as u32;
        let mut response = self.error_response(error, peer);
        if sdk::is_client(request.headers()) {
            response.headers_mut().insert(sdk::ERROR_CODE, code.into());
        }
        response
    }

    /// Builds the response for an error.
    pub(crate) fn error_response(&self, error: ApiError, peer: Peer) -> Response<ResponseBody> {
        let body = match &error.data {
            // A deleted KV version or a path hint. Clients parse the envelope of a 404 before they
            // report "not found".
            Some(data) if error.code == ErrorCode::NotFound && error.head.is_none() => {
                let warning = Some(error.message.clone()).filter(|text| !text.is_empty());
                let enveloped = crate::core::Response {
                    data: Some(data.clone()),
                    warnings: warning.into_iter().collect(),
                    ..crate::core::Response::default()
                };
                envelope::success(&error.request_id, &enveloped, Shape::Enveloped)
            }
            data => envelope::errors(&error.message, data.as_ref()),
        };
        let mut response = Response::new(full_body(body));
        *response.status_mut() =
            StatusCode::from_u16(error.http_status()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        if error.is_transient() {
            response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from_static("1"));
        }
        let location = error.location.and_then(|url| HeaderValue::from_str(&url).ok());
        if let Some(location) = location {
            response.headers_mut().insert(header::LOCATION, location);
        }
        raw::apply_head(error.head, &mut response);
        finish(response, peer)
    }

    /// Routes a request. The path is validated first, because that is cheap. The node serves a few
    /// routes itself, in every state, and the core serves the rest.
    ///
    /// The handlers' futures are boxed, because hyper moves the future of each request.
    async fn route(
        &self,
        mut request: Request<RequestBody>,
        peer: Peer,
        origin: &Origin,
        route: &mut &'static str,
        quota_status: &mut Option<RateLimitStatus>,
    ) -> Result<Response<ResponseBody>, ApiError> {
        if matches!(*request.method(), Method::GET | Method::HEAD)
            && let Some(page) =
                self.dispatcher.service.page(request.uri().path(), request.headers())
        {
            *route = "ui";
            return Ok(self.with_page_headers(page.map(Bytes::from)));
        }
        self.dispatcher.restrictions.check_header(&request)?;
        let path =
            match (raw::ocsp_path(request.uri()), path::without_repeated_slashes(request.uri())) {
                (Some(path), _) => path,
                (None, Some(target)) => return Err(ApiError::unclean_path(target)),
                (None, None) => path::decode(request.uri().path())?,
            };
        let path = path.strip_prefix("v1/").ok_or_else(|| sdk::outside_api(request.headers()))?;
        let path = self.split_namespace(path, request.headers_mut())?;
        *route = telemetry::route_template(path);
        let is_help = logical::is_help_request(&request);
        let is_direct = DIRECT_ROUTES.contains(&path);
        if is_help || !is_direct || path == "sys/metrics" {
            let namespace = head::namespace(request.headers())?;
            let (lists, client) =
                (head::lists(request.method(), request.uri()), Some(peer.address));
            let token = &|| head::token(request.headers()).ok().flatten();
            let sent_bytes = &|| declared_bytes(&request);
            let input =
                rate_limit::Input { namespace, path, lists, is_help, sent_bytes, client, token };
            rate_limit::check(&*self.dispatcher.service, &input, quota_status)?;
        }
        if let Some(response) = origin.admit(&*self.dispatcher.service, &request)? {
            return Ok(response.map(full_body));
        }
        if is_help {
            return Ok(Box::pin(self.logical(path, request, peer)).await?.map(full_body));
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
        if is_key_ceremony(path) {
            return Ok(Box::pin(self.key_ceremony(path, request, peer)).await?.map(full_body));
        }
        if !is_direct {
            return Ok(Box::pin(self.logical(path, request, peer)).await?.map(full_body));
        }
        if !["sys/seal-status", "sys/leader", "sys/tls", "sys/tls/ca"].contains(&path) {
            head::require_root_namespace(request.headers())?;
        }
        head::reject_idempotency(request.method(), request.headers())?;
        let result = match path {
            "sys/health" => self.health(&request),
            "sys/seal-status" => self.seal_status(&request),
            "sys/leader" => self.leader(&request),
            "sys/tls" => self.tls(&request),
            "sys/tls/ca" => self.tls_ca(&request),
            "sys/init" => Box::pin(self.init(request)).await,
            "sys/unseal" => Box::pin(self.unseal(request)).await,
            "sys/storage/raft/join" => Box::pin(self.join(request)).await,
            _ => Box::pin(self.metrics(request, peer)).await,
        };
        Ok(result?.map(full_body))
    }

    /// Adds the headers that are configured for the console.
    fn with_page_headers(&self, mut page: Response<Bytes>) -> Response<ResponseBody> {
        let headers = self.dispatcher.service.page_headers().into_iter();
        let headers: HeaderMap =
            headers.filter_map(|(name, value)| name.parse().ok().zip(value.parse().ok())).collect();
        page.headers_mut().extend(headers);
        page.map(full_body)
    }

    /// Moves a namespace prefix from the path into `X-Vault-Namespace`, so that later steps see
    /// only one form. Returns the rest of the path.
    fn split_namespace<'p>(
        &self,
        path: &'p str,
        headers: &mut HeaderMap,
    ) -> Result<&'p str, ApiError> {
        let base = check_namespace(head::namespace(headers)?)?;
        let (prefix, rest) = path.split_at(self.dispatcher.service.namespace_bytes(&base, path));
        if prefix.is_empty() {
            return Ok(path);
        }
        // A name that is invalid in a header stays in the path, where the core resolves it.
        let Ok(joined) = HeaderValue::from_str(&[&*base, prefix].concat()) else { return Ok(path) };
        headers.insert(logical::NAMESPACE, joined);
        Ok(rest)
    }

    /// Buffers the body and admits the request.
    async fn read_body(
        &self,
        request: Request<RequestBody>,
    ) -> Result<(Bytes, Arc<Permit>), ApiError> {
        head::require_identity_encoding(request.headers())?;
        let (body, permit) = self.admission.read_body(request.into_body()).await?;
        Ok((body, Arc::new(permit)))
    }

    /// Like [`Self::read_body`], but returns a validated JSON object or an empty body.
    async fn read_object(
        &self,
        request: Request<RequestBody>,
    ) -> Result<(Bytes, Arc<Permit>), ApiError> {
        // A repeated `Content-Type` means JSON, as a missing one does.
        let may_be_form = head::is_media_type(request.headers(), form::MEDIA_TYPE).unwrap_or(false);
        let is_binary = raw::is_binary(request.headers());
        let (mut body, permit) = self.read_body(request).await?;
        if is_binary {
            return Ok((crate::core::Raw::request_body(&body), permit));
        }
        if may_be_form && form::is_form(&body) {
            body = form::to_object(&body, &self.dispatcher.json)?;
        }
        // Go clients send `null` for `Write(path, nil)`.
        if body.trim_ascii() == b"null" {
            body = Bytes::new();
        }
        json::check_object(&body, &self.dispatcher.json)?;
        Ok((if body.trim_ascii().is_empty() { Bytes::new() } else { body }, permit))
    }
}

impl From<PathError> for ApiError {
    fn from(fault: PathError) -> Self {
        Self::invalid(fault.to_string())
    }
}

/// The size of the body and query together; `None` if the body's length is not declared.
fn declared_bytes(request: &Request<RequestBody>) -> Option<u64> {
    let query = request.uri().query().map_or(0, str::len);
    request.body().size_hint().upper()?.checked_add(u64::try_from(query).ok()?)
}

/// A buffered response, whose content type defaults to JSON.
fn json_response(status: StatusCode, body: impl Into<Bytes>) -> Response<Bytes> {
    let mut response = Response::new(body.into());
    *response.status_mut() = status;
    response
}

/// A streaming response that tells nginx to forward each chunk at once.
fn unbuffered_response(
    body: tonic::body::Body,
    content_type: &'static str,
) -> Response<ResponseBody> {
    let mut response = Response::new(Either::Right(body));
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    headers.insert("x-accel-buffering", HeaderValue::from_static("no"));
    response
}

/// Rejects a method that is not in `allowed`.
fn require_method(method: &Method, allowed: &[Method]) -> Result<(), ApiError> {
    if allowed.contains(method) { Ok(()) } else { Err(ApiError::unsupported()) }
}

/// Adds the default headers: `nosniff`, HSTS over TLS, and, unless the handler has set them,
/// `no-store` and the JSON content type.
fn finish(mut response: Response<ResponseBody>, peer: Peer) -> Response<ResponseBody> {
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
