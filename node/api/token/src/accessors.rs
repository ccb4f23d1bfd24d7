//! `auth/token/accessors`: the handles of all tokens that live.

use serde::Serialize;

use crate::routes::Ask;
use crate::{Error, Response, token};

pub(super) fn list(ask: &mut Ask<'_>) -> Result<Response, Error> {
    let mut keys = Vec::new();
    let warning = token::visit(ask.tx, ask.call.now_ms, |_, record| keys.push(record.accessor))?;
    keys.sort_unstable();
    let mut response = Response::json(&View { keys })?;
    response.warnings.extend(warning);
    Ok(response)
}

#[derive(Serialize)]
struct View {
    keys: Vec<String>,
}
