//! Auth methods, one folder each, one file an operation.
//!
//! A method decides whether a proof is good and says which policies and times belong to it; the core
//! makes the token. Methods are written against `conclave-mount` alone and must never know tokens,
//! the barrier, the log, or another method.

mod approle;
mod name;
mod userpass;

use conclave_mount::{EngineError, ErrorCode};

pub use approle::AppRole;
pub use userpass::Userpass;

/// The error for a path without a route: 405 if only a trailing slash differs from a route, else 404.
fn unknown_path(differs_by_slash: bool) -> EngineError {
    if differs_by_slash {
        return EngineError::new(ErrorCode::UnsupportedOperation, "unsupported operation");
    }
    EngineError::new(ErrorCode::NotFound, "unsupported path; see `path-help` for this auth method")
}
