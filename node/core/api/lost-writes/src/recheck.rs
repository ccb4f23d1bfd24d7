//! Closes the findings whose cause is gone.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use conclave_barrier::ScanCursor;
use conclave_kernel::Error;
use conclave_kernel::errors::from_barrier;
use conclave_kernel::pipeline::Pipeline;
use conclave_kernel::transaction::{self, update};

use crate::findings::{self, Summary, WATCHED};
use crate::remedy;

/// The leader's position in its passes over the open findings.
#[derive(Default)]
pub struct Recheck {
    /// The monotonic time of the next page, and its cursor.
    next: Mutex<(Duration, Option<ScanCursor>)>,
}

impl Recheck {
    /// Checks a page of findings if one is due. Runs on the leader.
    ///
    /// # Errors
    /// The findings cannot be read or written.
    pub async fn run(&self, pipeline: &Pipeline) -> Result<(), Error> {
        let (kernel, next) =
            (&*pipeline.kernel, || self.next.lock().unwrap_or_else(PoisonError::into_inner));
        let (began, (due, cursor)) = (kernel.ports.clock.monotonic(), next().clone());
        if began < due {
            return Ok(());
        }
        *next() = (began + PASS_INTERVAL, None);
        let mut tx = kernel.transaction();
        let directory = Summary::load(&mut tx)?.path(&[WATCHED]);
        let (ids, cursor) =
            tx.scan_page(&directory, cursor.as_ref(), PAGE_FINDINGS).map_err(from_barrier)?;
        let page = ids.iter().filter_map(|id| findings::find(&mut tx, id).transpose());
        let page = page.collect::<Result<Vec<_>, _>>()?;
        drop(tx);
        if page.is_empty() {
            return Ok(());
        }

        let (now_ms, mut done) = (transaction::begin(&kernel.barrier).await?.1, Vec::new());
        for finding in page {
            let mount = finding.watched_mount.as_deref().unwrap_or_default();
            if remedy::is_done(pipeline, &finding, mount, now_ms).await == Some(true) {
                done.push(finding);
            }
        }
        let rest = kernel.ports.clock.monotonic().saturating_sub(began) * REST_FACTOR;
        *next() = (began + if cursor.is_some() { rest } else { rest.max(PASS_INTERVAL) }, cursor);
        if done.is_empty() {
            return Ok(());
        }
        update(&kernel.barrier, |tx, _| done.iter().try_for_each(|it| it.resolve(tx))).await
    }
}

const PAGE_FINDINGS: usize = 64;
const PASS_INTERVAL: Duration = Duration::from_secs(10);
/// Findings can stay open for months, so their checks take at most a fiftieth of the time.
const REST_FACTOR: u32 = 50;
