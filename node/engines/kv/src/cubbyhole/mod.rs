//! The cubbyhole: each token's own secrets, which no other token can name.
//!
//! ```text
//! tokens/<token id>/<name>    one value
//! ```
//!
//! The rows of a token end with it: the core deletes what is below `tokens/<token id>`.

#[cfg(test)]
mod tests;

use std::sync::LazyLock;

use conclave_mount::{Engine, EngineError, ErrorCode, MountOptions, Request, Router};

use crate::plain;

/// The engine.
#[derive(Debug, Default)]
pub struct Cubbyhole {
    _private: (),
}

impl Cubbyhole {
    /// The engine; what differs between tokens stands in storage.
    pub const fn new() -> Self {
        Self { _private: () }
    }
}

impl Engine for Cubbyhole {
    fn kind(&self) -> &'static str {
        "cubbyhole"
    }

    fn router(&self, _: &MountOptions) -> Option<&Router> {
        static ROUTER: LazyLock<Router> = LazyLock::new(|| plain::router::<Cubbyhole>("cubbyhole"));
        Some(&ROUTER)
    }
}

impl plain::Unversioned for Cubbyhole {
    /// Only a stored token has a cubbyhole. An ID with a slash could reach another token's.
    fn row(request: &Request) -> Result<String, EngineError> {
        match request.caller.token_id.as_str() {
            "" => Err(EngineError::new(ErrorCode::PermissionDenied, "permission denied")),
            id if id.contains('/') => Err(EngineError::internal("a token's id has a slash")),
            id => Ok(format!("tokens/{id}/{}", request.path)),
        }
    }
}
