//! The routes at which the node tells of itself, and the status code of its health.

use bytes::Bytes;
use http::{Method, Request, StatusCode};

use super::{Answer, HttpDoor, json_answer, require_method, sdk};
use crate::NodeStatus;
use crate::error::Refusal;
use crate::head::{self, Query};
use crate::lenient::is_true;
use crate::request_body::Inbound;
use crate::status::{health_json, leader_json, leads, seal_status_json};

impl HttpDoor {
    /// `sys/health`: the status code is the answer, and load balancers choose their own.
    pub(super) fn health(&self, request: &Request<Inbound>) -> Answer {
        require_method(request.method(), &[Method::GET, Method::HEAD])?;
        let status = self.caller.status();
        let code = health_code(&status, &head::query(request.uri())?)?;
        let body = health_json(&status, self.caller.service.pause(), self.ports.clock.wall_ms())?;
        let bodiless = code == StatusCode::NO_CONTENT || code == StatusCode::NOT_MODIFIED;
        Ok(json_answer(code, if bodiless { Bytes::new() } else { body }))
    }

    /// `sys/seal-status`.
    pub(super) fn seal_status(&self, request: &Request<Inbound>) -> Answer {
        require_method(request.method(), &[Method::GET])?;
        let status = self.caller.status();
        let mut body = seal_status_json(&status, self.caller.service.pause())?;
        if sdk::is_client(request.headers()) {
            body = sdk::with_node_status(&body, &status)?;
        }
        Ok(json_answer(StatusCode::OK, body))
    }

    /// `sys/leader`.
    pub(super) fn leader(&self, request: &Request<Inbound>) -> Answer {
        require_method(request.method(), &[Method::GET])?;
        Ok(json_answer(StatusCode::OK, leader_json(&self.caller.status())?))
    }
}

/// The status code for this state, or the one that the query puts in its place.
fn health_code(status: &NodeStatus, query: &Query) -> Result<StatusCode, Refusal> {
    let standby_is_ok = ["standbyok", "perfstandbyok"]
        .iter()
        .any(|name| query.get(*name).is_some_and(|value| value.is_empty() || is_true(value)));
    let (parameter, default) = if !status.initialized {
        ("uninitcode", 501)
    } else if status.removed {
        ("removedcode", 530)
    } else if status.sealed || status.quarantined {
        ("sealedcode", 503)
    } else if leads(status) {
        ("activecode", 200)
    } else if status.leader_id == 0 || !status.has_quorum {
        // There is no leader to hand a write to, or none that could commit it.
        ("haunhealthycode", 474)
    } else if standby_is_ok {
        ("activecode", 200)
    } else {
        ("standbycode", 429)
    };
    let code = match query.get(parameter) {
        None => default,
        // Codes below 200 are no answers, and a client would wait for one.
        Some(text) => {
            text.parse().ok().filter(|code| (200..=599).contains(code)).ok_or_else(|| {
                Refusal::invalid(format!(
                    "the parameter {parameter} must be a status from 200 to 599"
                ))
            })?
        }
    };
    StatusCode::from_u16(code).map_err(|_| Refusal::internal("a health code is out of range"))
}
