//! Items for the other crates of this workspace. They are outside the compatibility promise.

pub mod ancestry;
pub mod safeguards;
