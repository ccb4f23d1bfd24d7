//! The audit record of a request that a rate quota refused before its body was read.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use bytes::Bytes;
use conclave_audit::internal::log_unauthenticated;

use super::entry::{AuditedResponse, Entry};
use crate::ids::format_uuid;
use crate::request::{PassCodes, ReadLevel};
use crate::{Error, Kernel, Operation, Request, routing};

/// Replaces the operation name, because a quota sees only the path and the client's address.
const OPERATION: &str = "rate-limited";

/// Writes one request record in the background. `path` begins at the root namespace.
pub(crate) fn log_rate_limited(kernel: &Kernel, path: &str, client: Option<IpAddr>, error: Error) {
    let operation = if path.ends_with('/') { Operation::List } else { Operation::Read };
    let Ok((location, target)) = routing::cached_target(kernel, "", path, operation) else {
        return;
    };
    let mut tx = kernel.transaction();
    let enabled = kernel.audit_devices.at(&mut tx).ok();
    let Some(enabled) = enabled.filter(|enabled| !enabled.audit.is_silent()) else { return };
    let request = Request {
        id: format_uuid(&kernel.ports.random()),
        operation,
        path: path.to_owned(),
        namespace: String::new(),
        token: None,
        body: Bytes::new(),
        query: BTreeMap::new(),
        client,
        headers: BTreeMap::new(),
        forwarded_from: String::new(),
        idempotency: None,
        read_level: ReadLevel::default(),
        wrap: None,
        codes: PassCodes::default(),
        kv_mount: String::new(),
        time_limit: Duration::ZERO,
    };
    let entry = Entry::refused(&request, &location, target.as_ref().ok(), OPERATION, None, false);
    let time_ms = kernel.wall_ms();
    let write = async move {
        let response = Err(error);
        let response = AuditedResponse::new(&response);
        let record = entry.record(&request, &enabled.headers, response.refusal(&request), time_ms);
        // The request is refused whether or not a device takes the record.
        let _ = log_unauthenticated(&enabled.audit, &record).await;
    };
    kernel.ports.spawn.spawn("audit of a rate limit", Box::pin(write));
}
