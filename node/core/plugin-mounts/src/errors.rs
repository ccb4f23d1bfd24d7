//! Gives a plugin's errors the HTTP status that Vault gives them.

use conclave_kernel::request::{ErrorReply, packed};
use conclave_kernel::{Error, ErrorCode};

use crate::wire::Failure;

/// The longest message. The rest is cut off.
const MESSAGE_BYTES_MAX: usize = 4096;

/// Values of [`Failure::kind`].
const USER_ERROR: u32 = 1;
const CODED_ERROR: u32 = 3;
const BAD_REQUEST: u32 = 4;
const UNSUPPORTED_PATH: u32 = 6;

const API_LOCKED: &str = "API access to this namespace has been locked by an administrator";

/// The status for an error. The SDK's sentinel errors are identified by their text.
pub(crate) fn status(failure: &Failure, has_response: bool) -> u16 {
    match (failure.kind, failure.message.as_str()) {
        (CODED_ERROR, _) => {
            u16::try_from(failure.status).ok().filter(|it| (400..600).contains(it)).unwrap_or(500)
        }
        (BAD_REQUEST, _)
        | (_, "invalid request" | "invalid credentials" | "relative paths not supported")
        | (_, "wrapping token is not valid or does not exist") => 400,
        (_, "permission denied") => 403,
        (_, "unsupported path" | "functionality on this path has been removed") => 404,
        (_, "unsupported operation") => 405,
        (_, "required index state not present") => 412,
        (_, "http: request body too large") => 413,
        (_, "rate limit quota exceeded" | "lease count quota exceeded") => 429,
        (_, "upstream rate limited") => 502,
        (_, "overloaded, try again later" | "Vault is sealed" | API_LOCKED) => 503,
        _ if has_response => 400,
        _ => 500,
    }
}

/// The error of a call that has no response.
pub(crate) fn from_failure(failure: &Failure) -> ErrorReply {
    with_status(status(failure, failure.kind == USER_ERROR), &failure.message, Vec::new())
}

/// The error of an existence check; `None` if the handler will report it. The caller is not
/// authorized yet, so it only learns what is wrong with its own input.
pub(crate) fn of_existence_check(failure: &Failure) -> Option<Error> {
    match failure.kind {
        UNSUPPORTED_PATH => None,
        USER_ERROR => Some(packed::pack_error(from_failure(failure))),
        _ => Some(Error::new(ErrorCode::Internal, "the plugin's existence check failed")),
    }
}

/// An error with any status. Its code never tells a client that nothing was executed.
pub(crate) fn with_status(
    status: u16,
    message: &str,
    headers: Vec<(String, String)>,
) -> ErrorReply {
    let (code, usual_status) = match status {
        403 => (ErrorCode::PermissionDenied, 403),
        404 => (ErrorCode::NotFound, 404),
        405 => (ErrorCode::UnsupportedOperation, 405),
        ..500 => (ErrorCode::InvalidRequest, 400),
        _ => (ErrorCode::Internal, 500),
    };
    let message = &message[..message.floor_char_boundary(MESSAGE_BYTES_MAX)];
    let error = Error::new(code, conclave_plugin::with_sandbox_hint(message.to_owned()));
    let mut reply = ErrorReply::from(error);
    if status != usual_status || !headers.is_empty() {
        let head = reply.head.get_or_insert_default();
        (head.status, head.headers) = (Some(status), headers);
    }
    reply
}

/// Adds the JSON that accompanies an error response. The error always gets a head, which marks the
/// data as a plugin's, so that the gateway does not interpret it.
pub(crate) fn with_details(mut reply: ErrorReply, details: &str) -> ErrorReply {
    reply.head.get_or_insert_default();
    reply.map(|error| error.with_data(details.to_owned().into()))
}

/// The error for a response that breaks the protocol.
pub(crate) fn malformed(what: &str) -> Error {
    Error::new(ErrorCode::Internal, format!("the plugin returned {what}"))
}
