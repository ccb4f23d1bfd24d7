//! Both doors against a service of which the tests know every answer, over in-memory streams.

mod cors;
mod errors;
mod grpc;
mod http2;
mod idempotency;
mod limits;
mod openid;
mod paths;
mod proxies;
mod quotas;
mod restrictions;
mod routes;
mod snapshot;
mod support;
