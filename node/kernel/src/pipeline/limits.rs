//! Checks on a request before anything is parsed or read.

use crate::{Error, ErrorCode, Request, idempotency};

/// Allows a 1 MiB value plus the rest of the request.
const BODY_BYTES_MAX: usize = (1 << 20) + (256 << 10);

const QUERY_BYTES_MAX: usize = 8 << 10;

/// Checks what needs no state.
pub(super) fn check(request: &Request) -> Result<(), Error> {
    idempotency::check(request)?;
    let query_bytes: usize =
        request.query.iter().map(|(name, value)| name.len() + value.len()).sum();
    if query_bytes > QUERY_BYTES_MAX {
        return Err(Error::invalid(format!(
            "the query has {query_bytes} bytes, the limit is {QUERY_BYTES_MAX}"
        )));
    }
    check_body(&request.body)
}

/// Checks only the size: the HTTP and gRPC APIs have validated the JSON structure.
fn check_body(body: &[u8]) -> Result<(), Error> {
    if body.len() <= BODY_BYTES_MAX {
        return Ok(());
    }
    Err(Error::new(
        ErrorCode::TooLarge,
        format!(
            "the body has {} bytes, the limit is {BODY_BYTES_MAX}; store less in one secret",
            body.len()
        ),
    ))
}
