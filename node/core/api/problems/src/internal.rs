//! Items for the other crates of this workspace. They are outside the compatibility promise.

pub use crate::stored::{findings, forget_scans, refresh_scans};
