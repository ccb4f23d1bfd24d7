//! Decides which node must serve a request, from cached mount tables.

use std::borrow::Cow;

use conclave_mount::Access;

use crate::routing::{self, Location, Target};
use crate::{Error, Kernel, Operation, Request, system_route};

/// Whether a request must run on the leader. Any node can refuse an invalid path.
pub fn access(kernel: &Kernel, request: &Request) -> Access {
    let Request { namespace, path, operation, .. } = request;
    match routing::cached_target(kernel, namespace, path, *operation) {
        Ok(_) if wraps(kernel, request) => Access::Write,
        Ok((location, target)) => access_to(&location, &target, *operation),
        Err(_) => Access::Read,
    }
}

/// Whether the response is wrapped, which writes to storage.
fn wraps(kernel: &Kernel, request: &Request) -> bool {
    request.wrap.is_some() && !request.is_help() && !is_for_this_node(kernel, request)
}

/// Whether a request is a read with the same result on every node.
pub fn reads_anywhere(kernel: &Kernel, request: &Request) -> bool {
    let Request { namespace, path, operation, .. } = request;
    let Ok((location, target)) = routing::cached_target(kernel, namespace, path, *operation) else {
        return false;
    };
    request.wrap.is_none()
        && operation.reads()
        && access_to(&location, &target, *operation) == Access::Read
        && target.map_or(true, |target| target.reads_anywhere())
}

/// Whether a request is a read that a node may serve from stale state.
pub fn may_read_stale(kernel: &Kernel, request: &Request) -> bool {
    let Request { namespace, path, operation, .. } = request;
    let Ok((_, target)) = routing::cached_target(kernel, namespace, path, *operation) else {
        return false;
    };
    request.wrap.is_none()
        && (request.is_help()
            || target.map_or(operation.reads(), |target| target.may_read_stale(*operation)))
}

/// Whether a request is a login that may succeed without a write. One with MFA codes cannot,
/// because both a correct and a wrong code must be recorded.
pub fn may_log_in_locally(kernel: &Kernel, request: &Request) -> bool {
    let Request { namespace, path, operation, .. } = request;
    let target = routing::cached_target(kernel, namespace, path, *operation);
    request.wrap.is_none()
        && request.codes.is_empty()
        && matches!(target, Ok((_, Ok(target))) if target.is_login())
}

/// Whether only the node that received a request can serve it.
pub fn is_for_this_node(kernel: &Kernel, request: &Request) -> bool {
    let Request { namespace, path, operation, .. } = request;
    let Ok((_, target)) = routing::cached_target(kernel, namespace, path, *operation) else {
        return true;
    };
    target.is_ok_and(|target| target.is_for_this_node())
}

/// The pattern of a request's route, as a label for metrics.
pub fn route_template(kernel: &Kernel, operation: Operation, path: &str) -> Cow<'static, str> {
    match routing::cached_target(kernel, "", path, operation) {
        Err(_) => "invalid".into(),
        Ok((_, Ok(target))) => target.template(),
        Ok((_, Err(_))) => "unknown".into(),
    }
}

fn access_to(
    location: &Location<'_>,
    target: &Result<Target, Error>,
    operation: Operation,
) -> Access {
    match target {
        Ok(target) => target.access(operation),
        Err(_) if system_route::is_system_path(location.path.as_str()) => Access::Read,
        // The path is unknown here, but the leader may have mounts that this node has not applied.
        Err(_) => match operation {
            Operation::Read | Operation::List | Operation::Scan => Access::Read,
            Operation::Write | Operation::Delete | Operation::Patch => Access::Write,
        },
    }
}
