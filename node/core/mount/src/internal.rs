//! Items for the other crates of this workspace. They are outside the compatibility promise.

pub use crate::coverage::{Claim, Coverage, SyncSource};
pub use crate::facts::{Facts, Logins};
pub use crate::meaning::Meaning;
pub use crate::router::handler::Takes;
