//! Samples the revocations of a mount that have failed.

use super::origin::Origin;
use super::outbox;
use super::record::OutgoingRecord;
use crate::{Error, Kernel};

/// Returns the failed revocations on the first page that has any, and whether more may follow. An
/// outage can leave millions pending, so it reads no further.
pub async fn failing_revocations(
    kernel: &Kernel,
    origin: &Origin,
) -> Result<(Vec<OutgoingRecord>, bool), Error> {
    let mut after = None;
    loop {
        conclave_ports::yield_once().await;
        let (page, next) = outbox::page(&mut kernel.transaction(), &origin.id, after.as_ref())?;
        let failing = Vec::from_iter(page.into_iter().map(|it| it.1).filter(|it| it.failures > 0));
        if !failing.is_empty() || next.is_none() {
            return Ok((failing, next.is_some()));
        }
        after = next;
    }
}
