//! Size limits of a request.

use crate::routing::Target;
use crate::{Error, ErrorCode, Operation, Request, idempotency};

/// Allows a 1 MiB value plus the rest of the request.
const BODY_BYTES_MAX: usize = (1 << 20) + (256 << 10);

/// The body limit of an engine's routes that store nothing, such as those that encrypt. A request
/// and its response must each fit into one message between nodes.
const UNSTORED_BODY_BYTES_MAX: usize = 5 << 20;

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
    check_body(&request.body, UNSTORED_BODY_BYTES_MAX, "no route accepts more")
}

/// Applies the exact body limit after routing.
pub(super) fn check_target(request: &Request, target: &Target) -> Result<(), Error> {
    if request.body.len() <= BODY_BYTES_MAX {
        return Ok(());
    }
    let (bytes_max, advice) = body_limit(request.operation, target);
    check_body(&request.body, bytes_max, advice)
}

/// The size of the largest body that a route accepts, and the advice for a larger one.
pub(super) fn body_limit(operation: Operation, target: &Target) -> (usize, &'static str) {
    match target {
        Target::System { route, .. } if route.pattern.starts_with(GROUP_ROUTES) => {
            (GROUP_BODY_BYTES_MAX, "divide the members among subgroups")
        }
        Target::Mount { route: Some(route), .. }
            if !(route.public || target.is_plugin() || target.writes_rows(operation)) =>
        {
            (UNSTORED_BODY_BYTES_MAX, "no route accepts more")
        }
        _ => (BODY_BYTES_MAX, "store less in one secret"),
    }
}

/// Checks only the size: the HTTP and gRPC APIs have validated the JSON structure.
fn check_body(body: &[u8], bytes_max: usize, advice: &str) -> Result<(), Error> {
    if body.len() <= bytes_max {
        return Ok(());
    }
    Err(Error::new(
        ErrorCode::TooLarge,
        format!("the body has {} bytes, the limit is {bytes_max}; {advice}", body.len()),
    ))
}
