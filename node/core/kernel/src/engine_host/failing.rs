//! Finds the jobs whose last run failed.

use conclave_barrier::NamespaceId;

use super::job_record::{self, INTERRUPTED};
use crate::{Error, Kernel};

/// A job of any engine whose last run failed.
pub struct FailingJob {
    /// The namespace of its mount.
    pub namespace: NamespaceId,
    /// The ID of its mount.
    pub mount: Vec<u8>,
    /// Its name, such as `rotate-role/app`.
    pub name: String,
    /// Why it failed.
    pub error: String,
    /// Whether it was only interrupted once, as any leader change can do, and is running again.
    pub is_resuming: bool,
}

/// Calls `each` for the failing jobs of all namespaces, in no order.
pub async fn visit_job_failures(
    kernel: &Kernel,
    mut each: impl FnMut(FailingJob) + Send,
) -> Result<(), Error> {
    let mut after = None;
    loop {
        let (jobs, next) = job_record::page(&kernel.transaction(), after.as_ref())?;
        for job in jobs.into_iter().filter(|job| job.failed_ms > 0) {
            let is_resuming = job.failures == 0 && job.claims <= 2 && job.error == INTERRUPTED;
            let namespace = job.namespace()?;
            each(FailingJob {
                namespace,
                mount: job.mount,
                name: job.name,
                error: job.error,
                is_resuming,
            });
        }
        after = next;
        if after.is_none() {
            return Ok(());
        }
        conclave_ports::yield_once().await;
    }
}
