//! `auth/token/accessors`: lists the accessors of valid tokens.

use conclave_kernel::router::Context;
use conclave_kernel::{Error, Response, tokens};
use serde::Serialize;

pub(crate) fn list(cx: &mut Context<'_>) -> Result<Response, Error> {
    let mut keys = Vec::new();
    let warning = tokens::visit(cx.tx, cx.call.now_ms, |_, record| keys.push(record.accessor))?;
    keys.sort_unstable();
    let mut response = Response::json(&View { keys })?;
    response.warnings.extend(warning);
    Ok(response)
}

#[derive(Serialize)]
struct View {
    keys: Vec<String>,
}
