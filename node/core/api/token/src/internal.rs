//! The private items that the tests in `node/core/assembly/tests/core/units` use.
//! They are outside the compatibility promise.

pub use crate::create::display_name;
pub use crate::trash::DeletedRole;
