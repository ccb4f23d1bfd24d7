//! The checks of the stored state.
//!
//! A request runs each check within a time budget, so a small cluster always gets a current list. If
//! the budget runs out, the list has the check's last result, from an earlier request or from the
//! leader's periodic scan. Without one, it reports the check as unchecked.

mod scans;
mod scope;

mod backups;
mod check;
mod leases;
mod readiness;

mod budget;

use conclave_barrier::NamespaceId;
use conclave_kernel::{Error, Kernel, transaction};
use conclave_routes::problems::{Finding, Unchecked};

use check::Check;
pub use scans::{forget_scans, refresh_scans};
use scope::Scope;

/// Checks `namespace` and the namespaces below it. Each finding and each check that could not run
/// has the full path of its namespace, such as `team/dev/`. That of the root is empty.
pub async fn findings(
    kernel: &Kernel,
    namespace: NamespaceId,
) -> (Vec<(String, Finding)>, Vec<Unchecked>) {
    Box::pin(check_all(kernel, namespace)).await.unwrap_or_else(|error| {
        let table = kernel.namespaces.current();
        let unchecked = Unchecked {
            check: scope::EVERYTHING.into(),
            namespace: table.path_of(namespace).unwrap_or_default().into(),
            reason: error.message,
            ..Unchecked::default()
        };
        (Vec::new(), vec![unchecked])
    })
}

async fn check_all(
    kernel: &Kernel,
    namespace: NamespaceId,
) -> Result<(Vec<(String, Finding)>, Vec<Unchecked>), Error> {
    if kernel.workers.offload() {
        conclave_ports::yield_once().await;
    }
    let (mut tx, now_ms) = transaction::begin(&kernel.barrier).await?;
    let mut scope = Scope::new(kernel, &mut tx, namespace)?;
    if namespace == NamespaceId::ROOT {
        for finding in readiness::settings(kernel, &mut tx)? {
            scope.add(namespace, finding);
        }
        match backups::findings(kernel) {
            Ok(found) => found.into_iter().for_each(|finding| scope.add(namespace, finding)),
            Err(error) => scope.add_gap(backups::NAME, error.message),
        }
    }
    drop(tx);
    for check in Check::ALL {
        if check == Check::Administrators && namespace != NamespaceId::ROOT {
            continue;
        }
        let parts = check.parts(scope.namespaces());
        for (part, outcome) in scans::run(kernel, check, parts, now_ms).await {
            scope.add_outcome(check, part, outcome);
        }
    }
    Ok(scope.finish())
}
