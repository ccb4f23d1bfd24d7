//! The Kubernetes auth method and secrets engine.
//!
//! A login succeeds only after the API server has reviewed its token. The engine commits a lease
//! before it creates anything, and deletes only the objects that the lease created. Only mounts in
//! the root namespace can use the token of the node's own pod.

mod auth;
mod secrets;

mod api;
mod document;
mod selector;

pub use auth::auth;
pub use secrets::{engine, import};

/// Replaces a stored field with the request's value, if it has one.
fn update<T>(field: &mut T, value: Option<T>) {
    if let Some(value) = value {
        *field = value;
    }
}

#[cfg(test)]
mod tests;
