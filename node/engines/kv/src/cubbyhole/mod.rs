//! The cubbyhole: private storage for each token, which no other token can access.
//!
//! ```text
//! tokens/<token id>/<path>    the secret's JSON
//! ```
//!
//! When a token is revoked or expires, the core deletes everything below `tokens/<token id>`.

#[cfg(test)]
mod tests;

use std::sync::LazyLock;

use conclave_mount::internal::{Claim, Coverage, Facts, NO_MANAGED_KEYS};
use conclave_mount::{Engine, EngineError, ErrorCode, MountOptions, Request, Router};

use crate::unversioned;

/// The `cubbyhole` engine.
#[derive(Debug, Default)]
pub struct Cubbyhole {
    _private: (),
}

impl Cubbyhole {
    /// Creates the engine, which has no state of its own.
    pub const fn new() -> Self {
        Self { _private: () }
    }
}

impl Engine for Cubbyhole {
    fn kind(&self) -> &'static str {
        "cubbyhole"
    }

    fn coverage(&self) -> Option<Coverage> {
        Some(COVERAGE)
    }

    fn facts(&self) -> Facts {
        Facts { is_per_token: true, ..Facts::default() }
    }

    fn router(&self, _: &MountOptions) -> Option<&Router> {
        static ROUTER: LazyLock<Router> =
            LazyLock::new(|| unversioned::router::<Cubbyhole>("cubbyhole"));
        Some(&ROUTER)
    }
}

impl unversioned::Unversioned for Cubbyhole {
    const IS_PRIVATE: bool = true;

    /// Only a stored token has a cubbyhole. An ID with a slash could reach another token's.
    fn row(request: &Request) -> Result<String, EngineError> {
        match request.caller.token_id.as_str() {
            "" => Err(EngineError::new(ErrorCode::PermissionDenied, "permission denied")),
            id if id.contains('/') => Err(EngineError::internal("a token's id has a slash")),
            id => Ok(format!("tokens/{id}/{}", request.path)),
        }
    }
}

const REASON: &str = "its data belongs to one token, and ends with it";
const COVERAGE: Coverage = Coverage {
    trash: Claim::NotApplicable(REASON),
    restore: Claim::NotApplicable(REASON),
    promotion: Claim::NotApplicable(REASON),
    history: Claim::NotApplicable(REASON),
    sync: Claim::NotApplicable(REASON),
    pause: Claim::NotApplicable("it changes no external system"),
    password_check: Claim::NotApplicable("it keeps no credential of an external system"),
    managed_keys: NO_MANAGED_KEYS,
};
