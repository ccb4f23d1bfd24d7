//! The private items that the tests in `node/server/conclaved/tests/server/units` use.
//! They are outside the compatibility promise.

pub use crate::connection::{ATTEMPTS_MAX, Connection, REQUEST_TIME_MAX, SILENCE_MAX};
pub use crate::services::Services;
pub use crate::store::{Store, guarded};
