//! Items for the runtime, and for the tests in `node/server/conclaved/tests/server/units`.
//! They are outside the compatibility promise.

pub use crate::logging::loggers::{filter_for, logger_of};
pub use crate::logging::setup::install_as_vault as install_log_as_vault;
