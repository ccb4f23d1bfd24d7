//! Tests of both protocols against a fake service, over in-memory connections.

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
