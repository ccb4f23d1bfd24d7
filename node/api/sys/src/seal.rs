//! `sys/seal`: seals the node that was asked.

use conclave_kernel::router::Context;
use conclave_kernel::{Error, Response};

pub(crate) async fn seal(cx: &mut Context<'_>) -> Result<Response, Error> {
    cx.kernel.operator.seal().await?;
    Ok(Response::empty())
}
