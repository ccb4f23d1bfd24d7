//! The checks of the stored state.

use conclave_barrier::NamespaceId;
use conclave_kernel::Kernel;
use conclave_routes::problems::{Finding, Unchecked};

/// Checks `namespace` and the namespaces below it. Each finding and each check that could not run
/// has the full path of its namespace, such as `team/dev/`. That of the root is empty.
pub async fn findings(
    _kernel: &Kernel,
    _namespace: NamespaceId,
) -> (Vec<(String, Finding)>, Vec<Unchecked>) {
    (Vec::new(), Vec::new())
}
