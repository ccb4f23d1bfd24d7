//! The types that the gateway exchanges with the request core.
//!
//! `conclave-core` exports the same names, but it depends on every handler. Importing them from
//! the crates below it keeps the gateway from being rebuilt after each edit of a handler.

pub(crate) use conclave_kernel::canonical::CanonicalPath;
pub(crate) use conclave_kernel::events::WatchEvent;
pub(crate) use conclave_kernel::help::NODE_ROUTES;
pub(crate) use conclave_kernel::idempotency::KEY_NOT_KEPT;
pub(crate) use conclave_kernel::pause::Pause;
pub(crate) use conclave_kernel::pgp::PgpKey;
pub(crate) use conclave_kernel::quotas::RateLimitStatus;
pub(crate) use conclave_kernel::request::{
    ClientRequest, ErrorReply, Idempotency, IdempotencyKey, PassCodes, ReadLevel, Reply,
    RequestNumber, Served, Wrap, packed,
};
pub(crate) use conclave_kernel::routing::check_name as check_namespace;
pub(crate) use conclave_kernel::watch::{WatchBatch, WatchStream};
pub(crate) use conclave_kernel::{Request, Response, Token};
pub(crate) use conclave_mount::{
    Client, EngineError as Error, ErrorCode, HeaderSelection, Networks, Operation, Raw, format_time,
};
