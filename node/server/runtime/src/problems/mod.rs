//! This node's part of the list of problems. `checks.rs` lists the checks.

mod checks;
mod phase;
mod space;

use std::sync::Arc;
use std::time::Duration;

use conclave_routes::problems::Finding;

pub(crate) use checks::Services;

/// Runs this node's checks.
pub(crate) struct ProblemReporter {
    services: Services,
}

impl ProblemReporter {
    pub(crate) fn new(services: Services) -> Arc<Self> {
        Arc::new(Self { services })
    }

    pub(crate) fn spawn(self: &Arc<Self>) {
        self.services.base.spawn_periodic("problems", self, INTERVAL, (), |this, ()| {
            Box::pin(
                async move { tracing::debug!(found = this.findings().len(), "ran the checks") },
            )
        });
    }

    fn findings(&self) -> Vec<Finding> {
        checks::CHECKS.iter().flat_map(|check| check(&self.services)).collect()
    }
}

const INTERVAL: Duration = Duration::from_secs(2);
