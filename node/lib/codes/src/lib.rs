//! The error codes and reasons that the server and its clients share.
//!
//! This crate has no dependencies, so engines need not depend on the protocol.

mod code;
mod reason;

pub use code::ErrorCode;
pub use reason::Reason;
