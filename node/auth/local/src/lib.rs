//! The userpass and AppRole auth methods, which keep their own credentials.
//!
//! An auth method verifies a credential and returns the policies and TTLs for it. The core issues
//! the token. The methods depend only on `conclave-mount`, and know nothing of tokens, the barrier,
//! the Raft log or other methods.

mod approle;
mod name;
mod old_names;
mod trash;
mod userpass;

use conclave_mount::{EngineError, ErrorCode};

pub use approle::AppRole;
pub use userpass::Userpass;

/// Stores credentials that another system created, with their identifiers and hashes.
pub mod import {
    pub use crate::approle::import::{SecretId, role, secret_id};
    pub use crate::userpass::import::user;
}

/// Items for the other crates of this workspace. They are outside the compatibility promise.
#[doc(hidden)]
pub mod internal {
    pub use crate::userpass::danger_userpass_with_cheap_hashes;
}

/// The error for a path without a route: 405 if only a trailing slash differs from a route, else 404.
fn unknown_path(differs_by_slash: bool) -> EngineError {
    if differs_by_slash {
        return EngineError::new(ErrorCode::UnsupportedOperation, "unsupported operation");
    }
    EngineError::new(ErrorCode::NotFound, "unsupported path; see `path-help` for this auth method")
}
