//! The stored schedule of expiries and revocations. Tokens, leases and jobs add entries, and the
//! `leases` module processes them.

pub(crate) mod index;
mod lease_id;
mod queue;

pub use lease_id::{LeaseId, is_below, lease_prefix};
pub(crate) use queue::{RevocationRecord, TokenIndexRecord, enqueue, has_leases, revoke_leases_of};
