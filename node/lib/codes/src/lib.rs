//! The error codes, reasons and warnings that the server and its clients share.
//!
//! This crate has no dependencies, so engines need not depend on the protocol.

mod code;
mod notice;
mod reason;

pub use code::ErrorCode;
pub use notice::Notice;
pub use reason::Reason;
