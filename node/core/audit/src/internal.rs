//! Items for the other crates of this workspace. They are outside the compatibility promise.

pub use crate::broker::{hold_unauthenticated, keep_in_full, log_unauthenticated};
pub use crate::device::{enter_epoch, record_restore, retention_status, stalled_since};
pub use crate::marker::Restore;
pub use crate::sinks::retention::RetentionStatus;
pub use crate::verify::restores::{RestoreLine, RestoreReport, RestoreVerifier};
