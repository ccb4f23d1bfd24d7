//! `auth/token/accessors`: lists the accessors of valid tokens.

use conclave_kernel::endpoint::Context;
use conclave_kernel::{Error, Response, tokens};
use serde::Serialize;

pub(crate) async fn list(cx: &mut Context<'_>) -> Result<Response, Error> {
    let mut keys = Vec::new();
    tokens::visit_all(&cx.kernel.barrier, cx.tx, cx.call.now_ms, |tx, _, token| {
        if token.is_of(tx) {
            keys.push(token.accessor);
        }
    })
    .await?;
    keys.sort_unstable();
    Response::json(&View { keys })
}

#[derive(Serialize)]
struct View {
    keys: Vec<String>,
}
