//! `sys/monitor`, `sys/loggers`, `sys/host-info`, `sys/config/state/sanitized` and
//! `sys/replication/status`: the state of the node that received the request.

use conclave_kernel::endpoint::{Context, Endpoint, delete, get, post};
use conclave_kernel::operator::Diagnostics;
use conclave_kernel::{Error, ErrorCode, Response, errors};
use conclave_mount::effects::{CHANGES, DELETES, SHOWS};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;

pub(crate) fn routes() -> Vec<Endpoint> {
    vec![
        get("sys/monitor", "Stream this node's log.", not_streamed).does(SHOWS).streams(),
        get("sys/loggers", "Read the level of every logger.", levels).does(SHOWS).node_read(),
        post("sys/loggers", "Set the level of every logger.", set_level)
            .does(CHANGES)
            .node_action(),
        delete("sys/loggers", "Reset every logger to the configured level.", reset_level)
            .does(DELETES)
            .node_action(),
        get("sys/loggers/:name", "Read the level of a logger.", levels).does(SHOWS).node_read(),
        post("sys/loggers/:name", "Set the level of a logger.", set_level)
            .does(CHANGES)
            .node_action(),
        delete("sys/loggers/:name", "Reset a logger to the configured level.", reset_level)
            .does(DELETES)
            .node_action(),
        get("sys/host-info", "Read this node's CPU, memory and disk use.", host)
            .does(SHOWS)
            .node_read(),
        get(
            "sys/config/state/sanitized",
            "Read this node's configuration, without secrets.",
            configuration,
        )
        .does(SHOWS)
        .node_read(),
        get(
            "sys/replication/status",
            "Read the status of replication between clusters, which is always disabled.",
            replication,
        )
        .does(SHOWS)
        .public(),
    ]
}

fn levels(cx: &mut Context<'_>) -> Result<Response, Error> {
    let mut levels = node(cx)?.log_levels()?;
    levels.retain(|name, _| logger(cx).is_none_or(|wanted| wanted == *name));
    Response::json(&levels)
}

fn set_level(cx: &mut Context<'_>, Level { level }: Level) -> Result<Response, Error> {
    let level = level.ok_or_else(|| Error::invalid("level is required"))?;
    node(cx)?.set_log_level(logger(cx), Some(&level))?;
    Ok(Response::empty())
}

fn reset_level(cx: &mut Context<'_>) -> Result<Response, Error> {
    node(cx)?.set_log_level(logger(cx), None)?;
    Ok(Response::empty())
}

fn host(cx: &mut Context<'_>) -> Result<Response, Error> {
    Response::json(&node(cx)?.host_info())
}

fn configuration(cx: &mut Context<'_>) -> Result<Response, Error> {
    Response::json(&node(cx)?.sanitized_config())
}

fn replication(_: &mut Context<'_>) -> Result<Response, Error> {
    Response::json(&json!({"mode": "disabled"}))
}

fn not_streamed(_: &mut Context<'_>) -> Result<Response, Error> {
    Err(Error::new(ErrorCode::UnsupportedOperation, "the log is streamed over the HTTP API only"))
}

fn logger<'a>(cx: &'a Context<'_>) -> Option<&'a str> {
    cx.request.path.strip_prefix("sys/loggers/")
}

fn node<'a>(cx: &'a Context<'_>) -> Result<&'a dyn Diagnostics, Error> {
    cx.kernel.operator.diagnostics().ok_or_else(errors::unsupported_operation)
}

#[derive(Deserialize, JsonSchema)]
struct Level {
    /// Log level: `trace`, `debug`, `info`, `warn` or `error`.
    #[schemars(required)]
    level: Option<String>,
}
