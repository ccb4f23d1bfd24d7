//! Released names that have been replaced.

use std::sync::{Arc, Weak};

use conclave_barrier::Barrier;
use conclave_kernel::Error;

use crate::comparison::compare_by;
use crate::report::Report;

/// Adds the changes that `old` made after log index `shared` to the report. It does not know the
/// engines, so it assumes that any secrets engine with the directories of KV stores secrets there.
///
/// # Errors
/// The old state's namespaces or mounts cannot be read.
#[deprecated = "use `Returned::upload`"]
pub fn compare(
    old: &Arc<Barrier>,
    current: Weak<Barrier>,
    shared: u64,
    report: &mut Report,
) -> Result<(), Error> {
    compare_by(old, current, shared, &|mount| !mount.is_auth(), report)
}
