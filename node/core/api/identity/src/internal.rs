//! The private items that the tests in `node/core/assembly/tests/core/units` use.
//! They are outside the compatibility promise.

pub use crate::trash::entity::{DeletedAlias, DeletedEntity};
pub use crate::trash::group::{DeletedAlias as DeletedGroupAlias, DeletedGroup};
pub use crate::trash::suspended::Suspended;
