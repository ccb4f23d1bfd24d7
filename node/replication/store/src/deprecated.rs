//! Deprecated names of this crate's public items.

use crate::high_water::HighWaterStore;
use crate::identity::{IdentityError, IdentityStore, QuarantineReason};
use crate::log::{Log, LogMetrics};
use crate::state::State;
use crate::v1::Seen;

#[doc(hidden)]
pub mod seen {
    #[deprecated = "use `high_water::HighWaterStore`"]
    pub type SeenStore = crate::high_water::HighWaterStore;
}

#[doc(hidden)]
#[deprecated = "use `LogMetrics`"]
pub type LogFigures = LogMetrics;

// A re-export, because variants cannot be imported through a type alias.
#[doc(hidden)]
pub use crate::identity::QuarantineReason as Out;

#[doc(hidden)]
impl HighWaterStore {
    #[deprecated = "use `observe`"]
    pub fn saw(&self, now: &Seen) {
        self.observe(now);
    }

    #[deprecated = "use `get`"]
    #[must_use]
    pub fn of(&self, node_id: u64) -> Option<Seen> {
        self.get(node_id)
    }
}

#[doc(hidden)]
impl IdentityStore {
    #[deprecated = "use `quarantine`"]
    #[must_use]
    pub fn out(&self) -> Option<(QuarantineReason, String)> {
        self.quarantine()
    }

    #[deprecated = "use `set_quarantine`"]
    pub fn set_out(&self, reason: QuarantineReason, message: &str) -> Result<(), IdentityError> {
        self.set_quarantine(reason, message)
    }
}

#[doc(hidden)]
impl Log {
    #[deprecated = "use `metrics`"]
    #[must_use]
    pub fn figures(&self) -> LogMetrics {
        self.metrics()
    }
}

#[doc(hidden)]
impl State {
    #[deprecated = "use `time_and_epoch`"]
    #[must_use]
    pub fn moment(&self) -> (u64, u64) {
        self.time_and_epoch()
    }
}
