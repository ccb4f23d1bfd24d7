//! What describes the cluster rather than its data, and so outlives a restore in place.

use conclave_kernel::feature_level::FEATURE_LEVEL_RECORD;
use conclave_kernel::internal::safeguards;
use conclave_kernel::transaction::update;
use conclave_kernel::{Error, Kernel, cluster_secrets};
use conclave_lost_writes::internal::block_on;

/// The cluster secrets that keep their current values.
const CLUSTER_SECRETS: &[&str] = &[FEATURE_LEVEL_RECORD, safeguards::RECORD];

/// Runs after the repair of the scratch cluster `restored`, and returns warnings for the operator.
type Step = fn(replaced: &Kernel, restored: &Kernel) -> Result<Vec<String>, Error>;

/// An asynchronous step runs under [`block_on`].
const STEPS: &[Step] = &[];

/// Copies the [`CLUSTER_SECRETS`]. It runs before the repair, which depends on them.
pub(super) fn settings(replaced: &Kernel, restored: &Kernel) -> Result<(), Error> {
    block_on(update(&restored.barrier, |tx, _| {
        for name in CLUSTER_SECRETS {
            if let Some(value) = cluster_secrets::get(&mut replaced.transaction(), name)? {
                cluster_secrets::put(tx, name, &value)?;
            }
        }
        Ok(())
    }))
}

/// Runs the [`STEPS`], and collects their warnings.
pub(super) fn the_rest(replaced: &Kernel, restored: &Kernel) -> Result<Vec<String>, Error> {
    let warnings = STEPS.iter().map(|step| step(replaced, restored));
    Ok(warnings.collect::<Result<Vec<_>, _>>()?.concat())
}
