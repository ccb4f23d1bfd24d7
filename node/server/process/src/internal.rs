//! The private items that the tests in `node/server/conclaved/tests/server/units` use.
//! They are outside the compatibility promise.

pub use crate::logging::loggers::{filter_for, logger_of};
