//! One round of the leader's work on the expiry index.

use std::sync::Arc;

use conclave_records::internal::clock;

use super::{bulk, retry, token_index};
use crate::activity::Event;
use crate::engine_host::jobs;
use crate::expiration::LeaseId;
use crate::expiration::index::{self, Entry};
use crate::transaction::{self, update};
use crate::{Error, Kernel, errors};

const BATCH_ENTRIES: usize = bulk::BATCH_LEASES;

/// Processes a batch of expired or revoked leases, and starts pending revocations and due jobs.
/// Returns whether more work is due.
pub async fn expire(
    kernel: &Arc<Kernel>,
    retries: &Arc<retry::RevocationRetries>,
) -> Result<bool, Error> {
    // Errors are returned last, so that one failing step does not block the others.
    let released = jobs::release_parked(kernel).await;
    let ended = end_due(kernel).await;
    let ordered = bulk::step(kernel, &retries.bulk).await;
    retry::begin(kernel, retries)?;
    kernel.call_journal.tend().await?;
    Ok(released? | ended? | ordered?)
}

/// Processes a batch of due entries. Returns `false` if none remain.
async fn end_due(kernel: &Arc<Kernel>) -> Result<bool, Error> {
    let ledger = kernel.barrier.ledger();
    let point = match ledger.write_point() {
        Some(point) => point,
        None => ledger.read_barrier().await.map_err(errors::from_ledger)?,
    };
    let mut tx = kernel.barrier.transaction(ledger.view());
    let now_ms = transaction::now_ms(&point, &tx);
    let erasure_ms = clock::erasure_ms_at(&tx, now_ms)?;
    let due = index::due(&mut tx, erasure_ms, BATCH_ENTRIES)?;
    let (is_full, mut due_jobs) =
        (due.len() == BATCH_ENTRIES, jobs::due_in_hold(kernel, &tx, now_ms)?);
    drop(tx);
    let (mut leases, mut tokens) = (Vec::<LeaseId>::new(), Vec::new());
    for due in due {
        match due.entry {
            Entry::Lease(id) => leases.push(id),
            Entry::Token(token) => tokens.push((token, due.second)),
            Entry::Job(id) => due_jobs.push(id),
        }
    }
    if !tokens.is_empty() {
        update(&kernel.barrier, |tx, now_ms| {
            let now_ms = clock::erasure_ms_at(tx, now_ms)?;
            let look = |(token, second): &([u8; 32], u64)| {
                token_index::check_expiry(tx, token, *second, now_ms)
            };
            tokens.iter().try_for_each(look)
        })
        .await?;
    }
    bulk::end_all(kernel, &leases, &[], false, |lease, now_ms| lease.expires_ms <= now_ms).await?;
    kernel.activity.add(Event::Revocation, leases.len());
    if !due_jobs.is_empty() {
        jobs::start(kernel, &due_jobs).await?;
    }
    Ok(is_full)
}
