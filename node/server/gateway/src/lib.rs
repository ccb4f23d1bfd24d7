//! The client API: Vault-compatible HTTP and gRPC, served on one port.
//!
//! The gateway translates a request of either protocol into a [`conclave_kernel::Request`], and the
//! result back into a response. Start with [`Gateway`], which serves connections, and [`Service`],
//! which the node implements.
//!
//! - Any input gets a response or a typed error, within bounded memory and time.
//! - Both protocols give the same result for the same request.
//!
//! The gateway makes no authorization decisions, and knows nothing of the barrier, Raft or the
//! disk.

mod gateway;
mod service;

mod http;

mod grpc;

mod admission;
mod backup;
mod client;
mod config;
mod consistency;
mod core;
mod deprecated;
mod disconnect_probe;
mod dispatcher;
mod epoch;
mod error;
mod frame_budget;
mod guarded_io;
mod hangup;
mod head;
mod join_body;
mod json;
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
pub use conclave_kernel::internal::API_VERSION;
pub use config::{GatewayConfig, HttpTimeouts, JsonLimits};
pub use consistency::Consistency;
#[doc(hidden)]
#[expect(deprecated, reason = "released names")]
pub use deprecated::{from_wire_code, wire_code};
pub use dispatcher::SpawnOnDrop;
pub use epoch::EpochVerdict;
pub use gateway::{Ending, Gateway};
pub use hangup::Hangup;
pub use proxies::Proxies;
pub use response_headers::ResponseHeaders;
pub use restrictions::Restrictions;
pub use service::{
    InitRequest, InitResponse, JoinRequest, NodeStatus, Readiness, Service, SnapshotBytes,
    TlsStatus,
};
