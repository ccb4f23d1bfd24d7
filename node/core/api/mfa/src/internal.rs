//! The private items that the tests in `node/core/assembly/tests/core/units` use.
//! They are outside the compatibility promise.

pub use crate::record::{EnforcementRecord, KeyRecord, KeysRecord, MethodRecord, SettingsRecord};
