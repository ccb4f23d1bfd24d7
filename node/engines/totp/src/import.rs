//! Stores another system's keys in bulk.

use conclave_mount::{Context, EngineError};

use crate::keys::{self, KeyRequest};

/// Stores the key in the body of the context's request, which has the fields of `keys/:name`.
///
/// # Errors
/// A field is invalid.
pub fn key(cx: &mut Context<'_>, name: &str) -> Result<(), EngineError> {
    let key = cx.request.parse::<KeyRequest>()?.to_key(cx)?;
    cx.store(&keys::row_of(name), &key)
}
