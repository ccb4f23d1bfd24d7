//! The private items that other crates and the tests in `node/core/assembly/tests/core/units` use.
//! They are outside the compatibility promise.

/// The tasks that a person's removal has left.
pub mod tasks {
    pub use crate::tasks::{Departure, carry, derive_id, unconfirmed, unlisted};
}

pub use crate::buffer::Buffer;
pub use crate::config::Config;
pub use crate::coverage::{GAPS_MAX, Gap, Gaps, Reason, Run, Runs};
pub use crate::fingerprint::{Format, parse};
pub use crate::history::{NewerCopies, SyncHolds, set_sync_holds};
pub use crate::journal::{Evicted, Head, path};
pub use crate::makers::Maker;
pub use crate::origins::{Origin, entity_key};
pub use crate::record::{
    Access, Activity, Actor, Batch, Credential, Entry, Kind, LastUse, Object, Part, Segment, Span,
};
pub use crate::recorder::expiry::record_expiry;
pub use crate::recorder::issued::leaf;
pub use crate::supplied::{Field, Supplied};

/// Which person a credential stems from.
pub mod provenance {
    pub use crate::provenance::{Lapse, Policies, lapse, of_token};
}

/// What a person made.
pub mod made {
    pub use crate::leak::made::{
        Action, DENIED, Held, Loss, Selection, Withdrawal, held, review_safeguards, settle,
    };
    pub use crate::makers::{FEATURE_LEVEL, NewOwner, new_owner, with_held_items, with_items};
}

/// Who chose a user's password.
pub mod passwords {
    pub use crate::last_administrator::INVITATION;
    pub use crate::passwords::{note_interim, note_own, user_policies};
}
