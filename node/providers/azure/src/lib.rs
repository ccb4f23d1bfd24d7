//! The Azure auth method and secrets engine.
//!
//! A login's resource comes from its signed token, not from the caller's fields. Every application,
//! password and role assignment has a name that is committed before it is created, so it can be
//! found and deleted after a crash.

mod auth;
mod secrets;

mod access;
mod client;
mod restore;
mod root;

pub use auth::auth;
pub use secrets::{engine, import};

#[cfg(test)]
mod tests;
