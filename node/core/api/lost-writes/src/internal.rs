//! Items for the other crates of this workspace. They are outside the compatibility promise.

pub use crate::comparison::compare;
pub use crate::decisions::{deletion, has_decided_membership, has_mergeable_settings};
