//! `sys/metrics`: this node's metrics.

use conclave_kernel::router::Context;
use conclave_kernel::{Error, Response};

/// The text as one JSON string; the door takes it out again, whatever it makes of it.
pub(crate) fn read(cx: &mut Context<'_>) -> Result<Response, Error> {
    Response::json(&cx.kernel.operator.metrics())
}
