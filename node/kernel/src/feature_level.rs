//! Keeps new stored and wire formats out of a cluster until every member can read them.

use crate::{Core, Error};

/// The feature level of this version. Version 0.1.0 has level 0. A release that adds a format
/// which older members cannot process raises it by one.
pub const FEATURE_LEVEL: u32 = 1;

/// The name of the cluster secret that stores the cluster's level.
pub const FEATURE_LEVEL_RECORD: &str = "feature-level";

impl Core {
    /// The highest level that all members have reported. A member that is down does not lower it.
    pub fn feature_level(&self) -> u32 {
        self.operator.feature_level()
    }

    /// Checks that `feature`, which was introduced at `level`, may be used.
    ///
    /// # Errors
    /// `InvalidRequest` while a member runs an older version.
    pub fn require_feature_level(&self, level: u32, feature: &str) -> Result<(), Error> {
        if self.feature_level() >= level {
            return Ok(());
        }
        Err(Error::invalid(format!(
            "{feature} cannot be used until every member is upgraded; `conclave operator raft \
             autopilot state` lists their versions"
        )))
    }
}
