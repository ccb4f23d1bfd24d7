//! Operating system facilities shared by the crates of a running node.
//!
//! Simulated code must not use this crate; it takes [`conclave_ports::Ports`] instead.

mod address;
pub mod files;
mod ports;
pub mod text;

pub use address::{Address, ApiAddr, NodeName};
pub use ports::{SystemClock, SystemRng, TokioSpawn, boot_id, ports};
