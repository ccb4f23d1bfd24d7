//! The interface through which `sys/` routes inspect the node that received the request.

use std::collections::BTreeMap;

use crate::Error;

/// A node's log levels, machine and configuration. The pipeline has authorized the caller.
pub trait Diagnostics {
    /// The level of each logger, by name.
    fn log_levels(&self) -> Result<BTreeMap<&'static str, &'static str>, Error>;

    /// Sets the level of one logger, or of all. `None` restores the configured level.
    fn set_log_level(&self, logger: Option<&str>, level: Option<&str>) -> Result<(), Error>;

    /// The machine's processors, memory and disk.
    fn host_info(&self) -> serde_json::Value;

    /// The effective configuration, without secrets.
    fn sanitized_config(&self) -> serde_json::Value;
}
