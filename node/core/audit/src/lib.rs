//! The audit log: records, value hashing, filters, hash chains and their verification.
//!
//! Start with [`Audit`], which logs each request before it runs and again before its response.
//!
//! - It fails closed: if no device accepts a record, the request fails with [`Blocked`].
//! - Strings, secrets and user data in a body are hashed with the device's HMAC-SHA-256 key. Paths,
//!   the API's own names, numbers and booleans, and a mount's non-HMAC keys stay readable.
//! - Each line contains the hash of the previous one. Sequence numbers continue across files and
//!   restarts. A line torn by a crash is kept, and the next record describes it.
//! - Every wait and every parser is bounded.
//!
//! All I/O goes through [`Sink`], which [`sinks`] implements. The caller supplies keys and time.

// In reading order.
mod broker;
mod field_cache;
mod record;

mod line;
mod object;
mod query;
mod scope;
mod values;

mod chain;
mod marker;
mod prefix_cache;
mod tail;
mod verify;

mod filter;
mod headers;
mod key;

mod device;
mod notifier;
mod sink;
pub mod sinks;
mod throttle;
mod writer;

mod deprecated;
#[doc(hidden)]
pub mod internal;
pub mod names;

#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;

pub use broker::{Audit, Blocked, DeferredLines, UnknownDevice};
pub use chain::{BadHead, Head};
pub use device::{Device, DeviceOptions};
pub use field_cache::FieldCache;
pub use filter::{Filter, FilterError};
pub use headers::HeaderRules;
pub use key::HashKey;
pub use record::{
    AuthPart, GrantingPolicy, MountPart, NamespacePart, PolicyResults, Record, RequestPart,
    ResponsePart, TokenPart, WrapPart,
};
pub use sink::{AppendError, Sink, SinkError};
pub use tail::{Ending, TAIL_BYTES_MAX, Tail, Torn};
pub use verify::{Expectation, Fault, FaultKind, Prefix, Report, Verifier, verify};

#[doc(hidden)]
#[expect(deprecated, reason = "keeps the released paths")]
pub use deprecated::{Held, Told};

/// The default line length limit. In a longer line, each body is replaced by one hash.
pub const LINE_BYTES_MAX: usize = 4 << 20;
