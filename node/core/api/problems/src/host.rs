//! What the list needs from the node.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use conclave_kernel::Kernel;
use conclave_routes::problems::Problems;
use futures::future::BoxFuture;

/// The node's part in the list. The kernel's `Operator` returns it as an `Arc<dyn Host>`.
pub trait Host: Send + Sync {
    /// The problems of the cluster and of each member, and the members that were not checked.
    fn collect(&self) -> BoxFuture<'_, Problems>;

    /// When the problems of the stored state were first seen.
    fn first_seen(&self) -> &FirstSeen;
}

/// Maps the keyed hash of a problem to a time in Unix milliseconds. It names nothing, so the leader
/// can copy it to every member, and the next leader shows the same times.
#[derive(Default)]
pub struct FirstSeen(Mutex<BTreeMap<u64, u64>>);

impl FirstSeen {
    /// Locks the map.
    pub fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, u64>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The kernel's node; `None` if that is simulated.
pub(crate) fn host(kernel: &Kernel) -> Option<&Arc<dyn Host>> {
    kernel.operator.problem_host()?.downcast_ref()
}
