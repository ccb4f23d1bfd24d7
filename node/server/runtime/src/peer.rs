//! Re-exports the peer transport.

pub use conclave_peer::*;

#[doc(hidden)]
#[expect(deprecated, reason = "a released path")]
pub use crate::deprecated::join;
