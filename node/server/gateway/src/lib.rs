//! Two doors to one core: the Vault-compatible HTTP API and gRPC, on one port.
//!
//! This crate owns translation: bytes of either protocol become one [`conclave_core::Request`], and
//! its answer becomes bytes again. Its invariant: whatever a caller sends is answered with a typed
//! refusal within bounded memory and time, and both doors say the same about the same request. It
//! never decides who may do what, and never learns of the barrier, of Raft or of the disk.

mod gateway;
mod service;

mod http;

mod grpc;

mod admission;
mod backup;
mod client;
mod codes;
mod config;
mod disconnect_probe;
mod dispatcher;
mod error;
mod frame_budget;
mod guarded_io;
mod hangup;
mod head;
mod join_body;
mod json;
mod lenient;
mod path;
mod pending_bodies;
mod proxies;
mod rate_limit;
mod request_body;
mod response_headers;
mod restrictions;
mod routes;
mod runtime;
mod status;
mod subscriptions;
mod telemetry;

#[cfg(test)]
mod tests;

pub use client::CertificateHeader;
pub use codes::{from_wire_code, wire_code};
pub use conclave_core::API_VERSION;
pub use config::{GatewayConfig, HttpTimeouts, JsonLimits};
pub use gateway::{Ending, Gateway};
pub use hangup::Hangup;
pub use proxies::Proxies;
pub use response_headers::ResponseHeaders;
pub use restrictions::Restrictions;
pub use service::{InitRequest, InitResponse, JoinRequest, NodeStatus, Service, SnapshotBytes};
