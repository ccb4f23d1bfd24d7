//! The status endpoints: `sys/health`, `sys/seal-status`, `sys/leader` and `sys/tls`.

use bytes::Bytes;
use conclave_mount::fields::parse_bool;
use conclave_proto::ErrorCode;
use http::{HeaderValue, Method, Request, StatusCode, header};

use super::{HttpApi, HttpResult, json_response, require_method, sdk};
use crate::error::ApiError;
use crate::head::{self, Query};
use crate::request_body::RequestBody;
use crate::status::{ca_pem, health_json, is_leader, leader_json, seal_status, to_json};
use crate::{NodeStatus, Readiness};

impl HttpApi {
    /// `sys/health`. The status code reports the node's state, and load balancers can override it.
    pub(super) fn health(&self, request: &Request<RequestBody>) -> HttpResult {
        require_method(request.method(), &[Method::GET, Method::HEAD])?;
        let (status, readiness) = self.dispatcher.health();
        let service = &self.dispatcher.service;
        let breaks_ties = service.is_tiebreaker() && service.unready_reason(&status).is_none();
        // Vault's status ignores its audit devices. They often fail on all nodes at once, which
        // liveness probes would then restart.
        let is_up = readiness.ready || (readiness.lacks_only_audit && service.emulates_vault());
        let query = head::query(request.uri())?;
        let code = health_code(&status, &readiness, is_up, breaks_ties, &query)?;
        let wants_problems = query.get("problems").is_some_and(|it| parse_bool(it) == Some(true));
        let body = health_json(&status, &readiness, wants_problems, &self.dispatcher)?;
        let bodiless = code == StatusCode::NO_CONTENT || code == StatusCode::NOT_MODIFIED;
        Ok(json_response(code, if bodiless { Bytes::new() } else { body }))
    }

    /// `sys/seal-status`.
    pub(super) fn seal_status(&self, request: &Request<RequestBody>) -> HttpResult {
        require_method(request.method(), &[Method::GET])?;
        let status = self.dispatcher.status();
        let mut body = seal_status(&status, &self.dispatcher);
        body.node = sdk::is_client(request.headers()).then(|| sdk::node_status(&status));
        Ok(json_response(StatusCode::OK, to_json(&body)?))
    }

    /// `sys/tls`.
    pub(super) fn tls(&self, request: &Request<RequestBody>) -> HttpResult {
        require_method(request.method(), &[Method::GET])?;
        Ok(json_response(StatusCode::OK, to_json(&self.dispatcher.service.tls_status())?))
    }

    /// `sys/tls/ca`.
    pub(super) fn tls_ca(&self, request: &Request<RequestBody>) -> HttpResult {
        require_method(request.method(), &[Method::GET])?;
        let mut response = json_response(StatusCode::OK, ca_pem(&self.dispatcher)?);
        let media_type = HeaderValue::from_static("application/pem-certificate-chain");
        response.headers_mut().insert(header::CONTENT_TYPE, media_type);
        Ok(response)
    }

    /// `sys/leader`. Vault refuses it while sealed. Conclave's own clients still get a response,
    /// because they read the last known members from it during an outage.
    pub(super) fn leader(&self, request: &Request<RequestBody>) -> HttpResult {
        require_method(request.method(), &[Method::GET])?;
        let (status, service) = (self.dispatcher.status(), &self.dispatcher.service);
        if status.sealed && service.emulates_vault() && !sdk::is_client(request.headers()) {
            return Err(ApiError::from_code(ErrorCode::Sealed));
        }
        Ok(json_response(StatusCode::OK, leader_json(&status, &self.dispatcher)?))
    }
}

/// The status code for the node's state, or the query's override for that state.
fn health_code(
    status: &NodeStatus,
    readiness: &Readiness,
    is_up: bool,
    breaks_ties: bool,
    query: &Query,
) -> Result<StatusCode, ApiError> {
    let standby_is_ok = ["standbyok", "perfstandbyok"].iter().any(|name| {
        query.get(*name).is_some_and(|value| value.is_empty() || parse_bool(value) == Some(true))
    });
    let (parameter, default) = if !status.initialized {
        ("uninitcode", 501)
    } else if status.removed {
        ("removedcode", 530)
    } else if breaks_ties {
        // Vault's code for a disaster recovery secondary, which also serves no client.
        ("tiebreakercode", 472)
    } else if status.sealed || status.quarantined {
        ("sealedcode", 503)
    } else if !is_up {
        ("haunhealthycode", 474)
    } else if query.contains_key("cutoffcode") && readiness.causes.iter().any(|it| it == "cut_off")
    {
        ("cutoffcode", 474)
    } else if is_leader(status) || standby_is_ok {
        ("activecode", 200)
    } else {
        ("standbycode", 429)
    };
    let code = match query.get(parameter) {
        None => default,
        // A 1xx status is not final, so the client would keep waiting.
        Some(text) => {
            text.parse().ok().filter(|code| (200..=599).contains(code)).ok_or_else(|| {
                ApiError::invalid(format!(
                    "the parameter {parameter} must be a status from 200 to 599"
                ))
            })?
        }
    };
    StatusCode::from_u16(code).map_err(|_| ApiError::internal("a health code is out of range"))
}
