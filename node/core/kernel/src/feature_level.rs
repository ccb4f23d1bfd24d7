//! Keeps new stored and wire formats out of a cluster until every member can read them.

/// The feature level of this version. Storage format 1 has level 0. A release that adds a format
/// which older members cannot process raises it by one.
pub const FEATURE_LEVEL: u32 = 7;

/// The name of the cluster secret that stores the cluster's level.
pub const FEATURE_LEVEL_RECORD: &str = "feature-level";
