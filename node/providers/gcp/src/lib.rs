//! The Google Cloud auth method and secrets engine.
//!
//! Only a token that Google signed can name an instance. Service accounts, bindings and keys are
//! committed before they are created, so they can be found and deleted after a crash.

mod auth;
pub mod import;
mod secrets;

mod access;
mod client;
mod keys;
mod restore;
mod root;

pub use auth::auth;
pub use secrets::engine;

#[cfg(test)]
mod tests;
