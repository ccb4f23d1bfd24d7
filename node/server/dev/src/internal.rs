//! The private items that the tests in `node/server/conclaved/tests/server/units` use.
//! They are outside the compatibility promise.

pub use crate::child::log_tail;
pub use crate::layout::{Layout, NodeLayout};
