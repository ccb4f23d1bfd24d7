//! `sys/monitor`, `sys/loggers`, `sys/host-info`, `sys/config/state/sanitized` and
//! `sys/replication/status`: the state of the node that received the request.

use conclave_mount::Operation::{self, Delete, Read, Write};
use conclave_mount::fields::Object;
use conclave_mount::{BodyFields, word};
use serde::Deserialize;
use serde_json::json;

use super::route;
use crate::routes::Handler::{AnybodyNow, Now};
use crate::routes::Kind::{ActsHere, Reads, ReadsHere, Streams};
use crate::routes::Tokenless::Always;
use crate::routes::{Anybody, Ask, CoreRoute};
use crate::{Diagnostics, Error, ErrorCode, Response};

pub(crate) const DIAGNOSTIC_ROUTES: &[CoreRoute] = &[
    route("sys/monitor", Read, Streams, Now(not_streamed), "Stream this node's log."),
    route("sys/loggers", Read, ReadsHere, Now(levels), "Read the level of every logger."),
    change("sys/loggers", Write, "Set the level of every logger.").takes(&[LEVEL]),
    change("sys/loggers", Delete, "Reset every logger to the configured level."),
    route("sys/loggers/:name", Read, ReadsHere, Now(levels), "Read the level of a logger."),
    change("sys/loggers/:name", Write, "Set the level of a logger.").takes(&[LEVEL]),
    change("sys/loggers/:name", Delete, "Reset a logger to the configured level."),
    route(
        "sys/host-info",
        Read,
        ReadsHere,
        Now(host),
        "Read this node's CPU, memory and disk use.",
    ),
    route(
        "sys/config/state/sanitized",
        Read,
        ReadsHere,
        Now(configuration),
        "Read this node's configuration, without secrets.",
    ),
    route(
        "sys/replication/status",
        Read,
        Reads,
        AnybodyNow(replication),
        "Read the status of replication between clusters, which is always disabled.",
    )
    .tokenless(Always),
];

const fn change(pattern: &'static str, operation: Operation, help: &'static str) -> CoreRoute {
    route(pattern, operation, ActsHere, Now(set_level), help)
}

fn levels(ask: &mut Ask<'_>) -> Result<Response, Error> {
    let mut levels = node(ask)?.log_levels()?;
    levels.retain(|name, _| logger(ask).is_none_or(|wanted| wanted == *name));
    Response::json(&levels)
}

fn set_level(ask: &mut Ask<'_>) -> Result<Response, Error> {
    let level = if ask.request.operation == Delete {
        None
    } else {
        let Object(Level { level }) = ask.request.parse()?;
        Some(level.ok_or_else(|| Error::invalid("level is required"))?)
    };
    node(ask)?.set_log_level(logger(ask), level.as_deref())?;
    Ok(Response::empty())
}

fn host(ask: &mut Ask<'_>) -> Result<Response, Error> {
    Response::json(&node(ask)?.host_info())
}

fn configuration(ask: &mut Ask<'_>) -> Result<Response, Error> {
    Response::json(&node(ask)?.sanitized_config())
}

fn replication(_: Anybody<'_>) -> Result<Response, Error> {
    Response::json(&json!({"mode": "disabled"}))
}

fn not_streamed(_: &mut Ask<'_>) -> Result<Response, Error> {
    Err(Error::new(ErrorCode::UnsupportedOperation, "the log is streamed over the HTTP API only"))
}

fn logger<'a>(ask: &'a Ask<'_>) -> Option<&'a str> {
    ask.request.path.strip_prefix("sys/loggers/")
}

fn node<'a>(ask: &'a Ask<'_>) -> Result<&'a dyn Diagnostics, Error> {
    ask.core.operator.diagnostics().ok_or_else(crate::errors::unsupported_operation)
}

const LEVEL: BodyFields = BodyFields::of::<Level>(&[word(
    "level",
    "Log level: `trace`, `debug`, `info`, `warn` or `error`.",
)
.required()]);

#[derive(Deserialize)]
struct Level {
    #[serde(default)]
    level: Option<String>,
}
