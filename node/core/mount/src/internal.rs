//! Items for the other crates of this workspace. They are outside the compatibility promise.

pub use crate::coverage::{Claim, Coverage, SyncSource};
pub use crate::declared::{facts_of, sync_source_of};
pub use crate::facts::{Facts, Logins};
pub use crate::meaning::Meaning;
pub use crate::router::handler::Takes;
pub use crate::set_back::SetBack;

/// The kind of the finding about a password that the old cluster changed. The core then also reports
/// what the old password has obtained.
pub const CHANGED_PASSWORD: &str = "password";

/// Like [`CHANGED_PASSWORD`], for a role ID or the secret IDs of a role.
pub const REPLACED_CREDENTIAL: &str = "replaced-credential";
