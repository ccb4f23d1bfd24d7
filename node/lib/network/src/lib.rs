//! Outbound connections of engines and auth methods: name resolution, TLS and HTTP.
//!
//! A connection goes only to an address that the node's [`AddressRule`] permits. The rule is applied
//! to the resolved address that is dialled, and again after each redirect. Every request has a time
//! limit and a size limit, and stays within its namespace's share of connections, resolver threads
//! and memory. This crate knows nothing about mounts, storage or callers.

mod deprecated;
mod dns;
mod footprint;
#[doc(hidden)]
pub mod internal;
mod outbound;
mod rule;
mod shares;
mod tls;
mod transfer;
mod transport;
mod validation;

#[doc(hidden)]
#[expect(deprecated, reason = "a released path")]
pub use deprecated::{tls_config, tls_config_with_versions};
pub use outbound::{Outbound, SameOrigin};
pub use rule::AddressRule;
pub use tls::TlsClientOptions;
pub use transfer::Transfer;
pub use validation::ValidationRule;

#[cfg(test)]
mod tests;
