//! What the node's libraries share with its engines: the error type, the interface for outbound
//! connections, and the rules for paths.
//!
//! This crate knows nothing of requests, mounts or storage. Engines use it through
//! `conclave_mount`, which re-exports it.

mod error;
mod network;
pub mod path;
mod redact;

pub use conclave_codes::{ErrorCode, Notice, Reason};
pub use error::EngineError;
pub use network::{Network, Offline, Reservation, TlsOptions, Validation};
pub use redact::redact;
