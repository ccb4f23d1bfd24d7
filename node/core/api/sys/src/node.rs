//! `sys/seal`, `sys/step-down` and `sys/metrics`, which the node carries out.

use conclave_kernel::endpoint::Context;
use conclave_kernel::{Error, Response};

pub(crate) async fn seal(cx: &mut Context<'_>) -> Result<Response, Error> {
    cx.kernel.operator.seal().await?;
    Ok(Response::empty())
}

pub(crate) async fn step_down(cx: &mut Context<'_>) -> Result<Response, Error> {
    cx.kernel.operator.step_down().await?;
    Ok(Response::empty())
}

/// Returns the metrics as one JSON string, which the gateway unwraps.
pub(crate) fn metrics(cx: &mut Context<'_>) -> Result<Response, Error> {
    Response::json(&cx.kernel.operator.metrics())
}
