//! Credentials, request signing and retries for AWS, Azure and Google Cloud.
//!
//! Seals, backups, engines and client logins all reach a provider through a [`Cloud`]. Metadata
//! services hand out the machine's own credentials, so they have a separate path whose addresses
//! come only from the process environment. `CONCLAVE_CLOUD_METADATA=off` closes that path.
//!
//! This crate opens no socket itself, and knows nothing about mounts or storage.

mod cloud;
mod error;
#[cfg(feature = "node")]
mod node;
mod token;

pub mod aws;
pub mod azure;
pub mod gcp;

pub use cloud::{Cloud, Exchange, Transport, escape, form, text};
pub use error::Error;
pub use token::{Assertion, Token};
