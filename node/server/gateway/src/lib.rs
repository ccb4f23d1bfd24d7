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
mod arrivals;
mod backup;
mod caller;
mod chatter;
mod client;
mod codes;
mod config;
mod hangup;
mod head;
mod inbound;
mod join_body;
mod json;
mod lenient;
mod pace;
mod path;
mod probed;
mod proxies;
mod refusal;
mod response_headers;
mod restrictions;
mod routes;
mod runtime;
mod status;
mod subscriptions;
mod telemetry;
mod wire;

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
