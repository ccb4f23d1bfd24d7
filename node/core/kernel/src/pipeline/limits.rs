//! Size limits of a request.

use crate::routing::Target;
use crate::{Error, ErrorCode, Request, idempotency};

/// Allows a 1 MiB value plus the rest of the request.
const BODY_BYTES_MAX: usize = (1 << 20) + (256 << 10);

/// The body limit of identity group routes. It allows the IDs of 100,000 members.
const GROUP_BODY_BYTES_MAX: usize = 4 << 20;
const GROUP_ROUTES: &str = "identity/group";

const QUERY_BYTES_MAX: usize = 8 << 10;

/// Runs the checks that need no storage.
pub(super) fn check(request: &Request) -> Result<(), Error> {
    idempotency::check(request)?;
    let query_bytes: usize =
        request.query.iter().map(|(name, value)| name.len() + value.len()).sum();
    if query_bytes > QUERY_BYTES_MAX {
        return Err(Error::invalid(format!(
            "the query has {query_bytes} bytes, the limit is {QUERY_BYTES_MAX}"
        )));
    }
    // The path may begin with a namespace, so only `check_target` can be exact.
    check_body(&request.body, request.path.contains(GROUP_ROUTES))
}

/// Applies the exact body limit after routing. Only identity group routes get the larger one.
pub(super) fn check_target(request: &Request, target: &Target) -> Result<(), Error> {
    let is_group =
        matches!(target, Target::System { route, .. } if route.pattern.starts_with(GROUP_ROUTES));
    check_body(&request.body, is_group)
}

/// Checks only the size: the HTTP and gRPC APIs have validated the JSON structure.
fn check_body(body: &[u8], is_group: bool) -> Result<(), Error> {
    let (bytes_max, advice) = match is_group {
        true => (GROUP_BODY_BYTES_MAX, "divide the members among subgroups"),
        false => (BODY_BYTES_MAX, "store less in one secret"),
    };
    if body.len() <= bytes_max {
        return Ok(());
    }
    Err(Error::new(
        ErrorCode::TooLarge,
        format!("the body has {} bytes, the limit is {bytes_max}; {advice}", body.len()),
    ))
}
