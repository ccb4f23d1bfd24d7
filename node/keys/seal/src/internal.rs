//! Items for the other crates of this workspace. They are outside the compatibility promise.

pub use crate::attempts::authorizing_key;
pub use crate::key_check::{KeyCheck, Presented};
pub use crate::static_key::has_static_recipient;
