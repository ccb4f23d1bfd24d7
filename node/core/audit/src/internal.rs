//! Items for the other crates of this workspace. They are outside the compatibility promise.

pub use crate::device::{enter_epoch, record_restore};
pub use crate::marker::Restore;
pub use crate::verify::restores::{RestoreLine, RestoreReport, RestoreVerifier};
