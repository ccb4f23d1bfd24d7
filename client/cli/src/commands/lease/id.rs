//! Lease IDs on the command line.

use crate::Failure;

/// Trims a lease ID and rejects an empty one.
pub(super) fn clean_id(id: &str) -> Result<&str, Failure> {
    let id = id.trim();
    if id.is_empty() { Err(Failure::local("Missing ID!".into())) } else { Ok(id) }
}
