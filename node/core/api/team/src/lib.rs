//! People and projects, for the CLI and the console.
//!
//! The crate has no store and no permissions of its own. Its routes send ordinary requests with the
//! caller's token, in an order that fails closed and is safe to repeat.

use conclave_kernel::endpoint::Endpoint;

/// The routes of people and projects.
pub fn routes() -> Vec<Endpoint> {
    Vec::new()
}
