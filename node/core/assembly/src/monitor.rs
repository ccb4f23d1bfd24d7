//! Passes the leader's list of problems to the notification channels.

use conclave_kernel::{Error, errors};
use conclave_problems::internal::Monitor;
use conclave_routes::problems::Problems;

use crate::Core;

/// Runs one round of the leader's checks at this cluster time, and returns the root's list.
///
/// # Errors
/// The state cannot be read, or a check has panicked.
pub async fn tend_problems(
    core: &Core,
    monitor: &mut Monitor,
    now_ms: u64,
) -> Result<Problems, Error> {
    let round = errors::contain_panic(Box::pin(monitor.run_round(core.kernel(), now_ms))).await?;
    conclave_sync::internal::set_problems(&core.sync, round.by_namespace);
    Ok(round.list)
}
