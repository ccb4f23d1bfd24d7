//! `sys/step-down`: the leader hands over to another voter.

use conclave_kernel::router::Context;
use conclave_kernel::{Error, Response};

pub(crate) async fn step_down(cx: &mut Context<'_>) -> Result<Response, Error> {
    cx.kernel.operator.step_down().await?;
    Ok(Response::empty())
}
