//! Lists of names, a page at a time.

use conclave_mount::{EngineError, Request, Response, Storage};
use serde::Serialize;

/// Names in one answer; `after` continues.
const NAMES_MAX: usize = 100_000;

/// The names in a directory, as many as the caller asks for; an error where there is none.
pub(crate) fn list(
    request: &Request,
    directory: &str,
    storage: &mut dyn Storage,
) -> Result<Response, EngineError> {
    let Request { page, .. } = request;
    let found = storage.list(directory, page.after.as_deref(), page.names(NAMES_MAX))?;
    if found.names.is_empty() {
        return Err(EngineError::not_found());
    }
    Ok(Response { has_more: found.more, ..Response::json(&ListView { keys: found.names })? })
}

#[derive(Serialize)]
struct ListView {
    keys: Vec<String>,
}
