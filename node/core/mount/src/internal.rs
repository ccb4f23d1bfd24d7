//! Items for the other crates of this workspace. They are outside the compatibility promise.

pub use conclave_ports::internal::is_future;

pub use crate::coverage::{Claim, Coverage, SyncSource};
pub use crate::declared::{facts_of, is_rotation, reads_previous, sync_source_of};
pub use crate::facts::{Facts, Logins, LostMount, SettingsRow};
pub use crate::managed_keys::NO_MANAGED_KEYS;
pub use crate::meaning::Meaning;
pub use crate::router::handler::Takes;
pub use crate::set_back::SetBack;
pub use crate::transfer::{SYNC_MARK, Transfer};

/// Keys that never leave an HSM or a key service, and the interface that signs with any key.
pub mod managed_keys {
    pub use conclave_signer::internal::*;

    pub use crate::managed_keys::{BoundKey, BoundKeys, FEATURE_LEVEL, bind, open};
}

/// The consequences of requests.
pub mod consequence {
    pub use crate::consequence::{
        Consequence, Kind, NAMES_MAX, NextRequest, Offer, declared, is_planned, state,
    };
}

/// The comparison of both clusters with the fork, and the remedies that follow from it.
pub mod three_way {
    pub use crate::repair::three_way::{
        Difference, advise_deleted, advise_merge, advise_write, compare, deletion_since, is_alias,
        names,
    };
}

/// The kind of the finding about a password that the old cluster changed. The core then also reports
/// what the old password has obtained.
pub const CHANGED_PASSWORD: &str = "password";

/// The kind of the finding about a restriction that a repair has applied.
pub const RESTRICTION: &str = "restriction";

/// Like [`CHANGED_PASSWORD`], for a role ID or the secret IDs of a role.
pub const REPLACED_CREDENTIAL: &str = "replaced-credential";

/// The time in which a deletion can still be undone from the trash.
#[derive(Debug, Clone, Copy)]
pub struct UndoPeriod {
    /// What was deleted at this cluster time or later is still in the trash.
    pub since_ms: u64,
    /// Whether `safeguards` is on, so that replaced data must be kept for this period too.
    pub is_enforced: bool,
}
