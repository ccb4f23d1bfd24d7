//! Passes the leader's list of problems to the notification channels.

use conclave_kernel::{Error, errors};
use conclave_mount::internal::managed_keys::Fault;
use conclave_problems::internal::Monitor;
use conclave_routes::problems::{Finding, Kind, Problems, Remedy};
use conclave_sys_api::internal::managed_keys::{Unreachable, unreachable};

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

/// The managed keys that this node cannot use. It does not block. The findings go to other members,
/// so they have neither a key's name nor the text of its fault, which can name hosts.
pub fn managed_key_findings(core: &Core) -> Vec<Finding> {
    let finding = |Unreachable { id, kind, fault }| {
        let detail = match fault {
            Fault::Unavailable(_) | Fault::Unsupported(_) => "the node cannot use the key",
            Fault::WrongPin => "the token rejects the PIN",
            Fault::Swapped => "the device has another key than the pinned one",
        };
        let remedy = Remedy::ReachManagedKey { path: format!("sys/managed-keys/{kind}/NAME") };
        Finding::new(Kind::ManagedKeyUnreachable, id, format!("{detail} ({kind})"), remedy)
    };
    unreachable(core.kernel()).into_iter().map(finding).collect()
}
