//! Lists of names, a page at a time.

use conclave_mount::fields::query_whole;
use conclave_mount::{EngineError, MORE_NAMES, Request, Response, Storage};
use serde::Serialize;

/// Names in one answer; `after` continues.
const NAMES_MAX: usize = 100_000;

/// The names in a directory, as many as the caller asks for; an error where there is none.
pub(crate) fn list(
    request: &Request,
    directory: &str,
    storage: &mut dyn Storage,
) -> Result<Response, EngineError> {
    let limit = query_whole(request, "limit")?.unwrap_or(NAMES_MAX as u64);
    let limit = usize::try_from(limit).ok().filter(|limit| (1..=NAMES_MAX).contains(limit));
    let limit = limit
        .ok_or_else(|| EngineError::invalid(format!("'limit' must be from 1 to {NAMES_MAX}")))?;
    let after = request.query.get("after").map(String::as_str).filter(|after| !after.is_empty());
    let page = storage.list(directory, after, limit)?;
    if page.names.is_empty() {
        return Err(EngineError::not_found());
    }
    let mut response = Response::json(&ListView { keys: page.names })?;
    if page.more {
        response.warnings.push(MORE_NAMES.into());
    }
    Ok(response)
}

#[derive(Serialize)]
struct ListView {
    keys: Vec<String>,
}
