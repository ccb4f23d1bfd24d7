//! The stored schedule of expiries and revocations. Tokens, leases and jobs add entries, and the
//! kernel's `leases` module processes them.

#[doc(hidden)]
pub mod index;
mod lease_id;
mod queue;
#[doc(hidden)]
pub mod token_sets;

pub use lease_id::{LeaseId, is_below, lease_prefix};
#[doc(hidden)]
pub use queue::{RevocationRecord, TokenIndexRecord, enqueue, has_leases, revoke_leases_of};
