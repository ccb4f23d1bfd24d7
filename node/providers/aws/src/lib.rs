//! The AWS auth method and secrets engine.
//!
//! A login trusts only what AWS itself returns or has signed. An IAM user's lease is committed
//! before the user is created, so a crash leaves no user behind.

mod auth;
pub mod import;
mod secrets;

mod access;
mod iam;
mod keys;
mod restore;

pub use auth::auth;
pub use secrets::engine;

#[cfg(test)]
mod tests;
