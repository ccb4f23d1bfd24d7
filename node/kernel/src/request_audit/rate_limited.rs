//! The audit record of a request that a rate quota refused before its body was read.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use bytes::Bytes;

use super::parts::{Answer, Entry};
use crate::uuid::format_uuid;
use crate::{Core, Error, Operation, PassCodes, ReadLevel, Request};

/// Stands in place of the operation: a quota knows only the path and the caller's address.
const OPERATION: &str = "rate-limited";

/// Writes one request record in the background. `path` begins at the root namespace.
pub(crate) fn log_rate_limited(core: &Core, path: &str, client: Option<IpAddr>, error: Error) {
    let operation = if path.ends_with('/') { Operation::List } else { Operation::Read };
    let Ok((place, target)) = core.known_target("", path, operation) else { return };
    let mut tx = core.barrier.transaction(core.barrier.ledger().view());
    let enabled = core.audits.at(&mut tx).ok();
    let Some(enabled) = enabled.filter(|enabled| !enabled.audit.is_silent()) else { return };
    let request = Request {
        id: format_uuid(&core.ports.random()),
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
    let entry = Entry::refused(&request, &place, target.as_ref().ok(), OPERATION, None, false);
    let time_ms = core.wall_ms();
    let write = async move {
        let answer = Err(error);
        let answer = Answer::new(&answer);
        let record = entry.record(&request, &enabled.headers, answer.refusal(), time_ms);
        // The request is refused whether or not a device takes the record.
        let _ = enabled.audit.request(&record).await;
    };
    core.ports.spawn.spawn("audit of a rate limit", Box::pin(write));
}
