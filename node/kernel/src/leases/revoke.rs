//! Calls engines to revoke the credentials of ended leases.
//!
//! The outbox row is deleted after the engine succeeds, so a crash causes a retry. A provisional
//! lease is revoked again much later, because a paused node may still have created its credential.

use std::sync::Arc;
use std::time::Duration;

use conclave_barrier::{CommitOutcome, Transaction};
use conclave_mount::{Engine, Request};
use conclave_ports::Elapsed;
use futures::channel::mpsc;
use futures::future::try_join;
use futures::{StreamExt, stream};

use super::record::{LeaseRecord, OutgoingRecord};
use super::{outbox, store};
use crate::engine_host::MountHost;
use crate::expiration::{LeaseId, is_below};
use crate::mounts::{MountRecord, disabled};
use crate::transaction::{self, ATTEMPTS_MAX, update};
use crate::{Error, ErrorCode, Kernel, errors, rows};

const REVOKE_TIME_MAX: Duration = Duration::from_secs(10);

/// Concurrent revocations per mount.
pub(super) const CONCURRENT_MAX: usize = 32;

pub(super) const RETRY_MS_MAX: u64 = 3_600_000;

/// The delay before a provisional lease's second revocation: the longest tolerated node pause.
const SECOND_REVOCATION_MS: u64 = 600_000;

/// Stored error messages are truncated to this length.
const ERROR_CHARACTERS_MAX: usize = 256;

/// The engine and mount that issued a lease.
pub(crate) struct Issuer {
    pub(crate) engine: Arc<dyn Engine>,
    pub(crate) mount: Arc<MountRecord>,
}

/// Finds the issuing mount, even a disabled one, and moves `tx` into the lease's namespace. `None`
/// if this version lacks the engine or the namespace is sealed.
pub(super) fn issuer(
    kernel: &Kernel,
    tx: &mut Transaction,
    id: &LeaseId,
    lease: &LeaseRecord,
) -> Result<Option<Issuer>, Error> {
    match kernel.enter(tx, id.namespace()) {
        Err(error) if error.code == ErrorCode::Sealed => return Ok(None),
        entered => entered?,
    }
    let table = kernel.mounts.at(tx)?;
    let mount = match table.by_id(&lease.mount) {
        Some(mount) => mount.clone(),
        None => match disabled::load(tx, &lease.mount)? {
            Some(mount) => Arc::new(mount),
            None => return Ok(None),
        },
    };
    let engine = kernel.engines.of(&mount).ok().cloned();
    Ok(engine.map(|engine| Issuer { engine, mount }))
}

/// Revokes leases with bounded concurrency. Reschedules those that fail and returns their errors.
pub(super) async fn revoke_batch(
    kernel: &Kernel,
    mount: &[u8; 16],
    names: &[String],
) -> Result<Vec<Error>, Error> {
    let (_, now_ms) = transaction::begin(&kernel.barrier).await?;
    let asks = names
        .iter()
        .map(|name| async move { (name, revoke_one(kernel, mount, name, now_ms).await) });
    let asks: Vec<_> = asks.collect();
    let (sender, receiver) = mpsc::unbounded();
    let asking = async move {
        let mut results = stream::iter(asks).buffer_unordered(CONCURRENT_MAX);
        while let Some(response) = results.next().await {
            // The receiver is dropped early only if a commit fails, which also ends this future.
            drop(sender.unbounded_send(response));
        }
        Ok(())
    };
    let noting = async move {
        let mut failures = Vec::new();
        // Results that arrive during a commit are batched into the next one.
        let mut receiver = receiver.ready_chunks(outbox::BATCH_NAMES);
        while let Some(results) = receiver.next().await {
            failures.extend(commit_results(kernel, mount, results).await?);
        }
        Ok(failures)
    };
    try_join(asking, noting).await.map(|((), failures)| failures)
}

/// Commits the results of revocations, and returns the engines' errors.
async fn commit_results(
    kernel: &Kernel,
    mount: &[u8; 16],
    results: Vec<(&String, Result<Revocation, Error>)>,
) -> Result<Vec<Error>, Error> {
    let (mut back, mut failed) = (Vec::new(), Vec::new());
    for (name, result) in results {
        match result? {
            Revocation::Gone => {}
            Revocation::Revoked => back.push(name),
            Revocation::Failed(error) => failed.push((name, error)),
        }
    }
    if !back.is_empty() || !failed.is_empty() {
        update(&kernel.barrier, |tx, now_ms| {
            back.iter().try_for_each(|name| conclude(tx, mount, name, now_ms))?;
            failed.iter().try_for_each(|(name, error)| postpone(tx, mount, name, error, now_ms))
        })
        .await?;
    }
    Ok(failed.into_iter().map(|(_, error)| error).collect())
}

enum Revocation {
    /// The outbox row is already deleted.
    Gone,
    /// The engine has revoked the credential.
    Revoked,
    Failed(Error),
}

/// A hook that writes can lose a race against another lease's, or against the background task. That
/// is not a failed revocation, so it runs again at once.
async fn revoke_one(
    kernel: &Kernel,
    mount: &[u8; 16],
    name: &str,
    now_ms: u64,
) -> Result<Revocation, Error> {
    for _ in 0..ATTEMPTS_MAX {
        let mut tx = kernel.transaction();
        let Some(outgoing) =
            rows::read::<OutgoingRecord>(&mut tx, &rows::lease_outgoing(mount, name))?
        else {
            return Ok(Revocation::Gone);
        };
        let id = outbox::parse_id(&outgoing)?;
        if let Err(error) = revoke(kernel, &mut tx, &id, &outgoing.lease, now_ms).await {
            return Ok(Revocation::Failed(error));
        }
        if tx.is_empty() {
            return Ok(Revocation::Revoked);
        }
        conclude(&mut tx, mount, name, now_ms)?;
        if let CommitOutcome::Applied { .. } =
            tx.commit(None).await.map_err(errors::from_barrier)?
        {
            return Ok(Revocation::Gone);
        }
    }
    Ok(Revocation::Failed(errors::lost_too_many_races()))
}

/// Calls the engine's revocation hook with a timeout.
async fn revoke(
    kernel: &Kernel,
    tx: &mut Transaction,
    id: &LeaseId,
    lease: &LeaseRecord,
    now_ms: u64,
) -> Result<(), Error> {
    let issuer = issuer(kernel, tx, id, lease)?;
    let issuer = issuer.ok_or_else(|| {
        Error::invalid("the lease's engine is unknown to this version, or its namespace is sealed")
    })?;
    let view = store::view_for(kernel, id, lease, &issuer.mount, now_ms);
    let request = Request::internal(&view.path, now_ms, view.mount.clone());
    let mut host = MountHost::new(kernel, tx, &issuer.mount, now_ms);
    let revocation = issuer.engine.revoke_lease(host.context(&request), &view);
    match kernel.ports.within(REVOKE_TIME_MAX, revocation).await {
        Ok(outcome) => outcome,
        Err(Elapsed) => Err(Error::new(ErrorCode::DeadlineExceeded, "the revocation timed out")),
    }
}

/// Deletes a revoked lease, or schedules the second revocation of a provisional one.
fn conclude(tx: &mut Transaction, mount: &[u8; 16], name: &str, now_ms: u64) -> Result<(), Error> {
    let row = rows::lease_outgoing(mount, name);
    let Some(outgoing) = rows::read::<OutgoingRecord>(tx, &row)? else { return Ok(()) };
    if !outgoing.lease.provisional || outgoing.again {
        return tx.delete(&row).map_err(errors::from_barrier);
    }
    let next_ms = now_ms + SECOND_REVOCATION_MS;
    outbox::put(tx, &OutgoingRecord { again: true, next_ms, failures: 0, ..outgoing })
}

/// Reschedules a failed revocation, or drops it if it was forced.
fn postpone(
    tx: &mut Transaction,
    mount: &[u8; 16],
    name: &str,
    error: &Error,
    now_ms: u64,
) -> Result<(), Error> {
    let row = rows::lease_outgoing(mount, name);
    let Some(outgoing) = rows::read::<OutgoingRecord>(tx, &row)? else { return Ok(()) };
    if outgoing.forced {
        tracing::warn!(%error, "a lease was force-revoked; its credential may still exist");
        return tx.delete(&row).map_err(errors::from_barrier);
    }
    let failures = outgoing.failures.saturating_add(1);
    let outgoing = OutgoingRecord {
        failures,
        failed_ms: now_ms,
        next_ms: now_ms + retry_ms(failures),
        error: error.message.chars().take(ERROR_CHARACTERS_MAX).collect(),
        ..outgoing
    };
    rows::write(tx, &row, &outgoing)
}

pub(super) fn retry_ms(failures: u32) -> u64 {
    (1000 << failures.min(20)).min(RETRY_MS_MAX)
}

/// Attempts a pending revocation now, ignoring its backoff.
pub async fn try_now(kernel: &Kernel, id: &LeaseId, lease: &LeaseRecord) -> Result<(), Error> {
    let name = id.name().to_owned();
    let failed = revoke_batch(kernel, &outbox::mount_of(lease)?, &[name]).await;
    // The lease has ended, so no error may claim that nothing was executed.
    let Some(error) = failed.map_err(errors::after_commit)?.pop() else { return Ok(()) };
    let message = format!(
        "failed to revoke the lease: {}; it has ended, and the revocation will be retried",
        error.message
    );
    Err(Error { message, ..error })
}

/// Attempts all pending revocations below `path` now, and returns the number of failures. With
/// `forced`, failed ones are dropped.
pub async fn try_below(kernel: &Kernel, path: &str, forced: bool) -> Result<usize, Error> {
    let mut failed = 0;
    let (mut tx, _) = transaction::begin(&kernel.barrier).await?;
    for mount in outbox::mounts(&mut tx)? {
        let mut after = None;
        loop {
            let (mut tx, _) = transaction::begin(&kernel.barrier).await?;
            let (found, end) = outbox::piece(&mut tx, &mount, after.as_ref())?;
            drop(tx);
            let meant = found.into_iter().filter(|(_, outgoing)| is_below(&outgoing.id, path));
            let names: Vec<_> = meant.map(|(name, _)| name).collect();
            if forced {
                force(kernel, &mount, &names).await?;
            }
            failed += revoke_batch(kernel, &mount, &names).await?.len();
            match end {
                Some(end) => after = Some(end),
                None => break,
            }
        }
    }
    Ok(failed)
}

/// Marks revocations to be dropped after their next attempt.
async fn force(kernel: &Kernel, mount: &[u8; 16], names: &[String]) -> Result<(), Error> {
    update(&kernel.barrier, |tx, _| {
        for name in names {
            let row = rows::lease_outgoing(mount, name);
            let Some(outgoing) = rows::read::<OutgoingRecord>(tx, &row)? else { continue };
            outbox::put(tx, &OutgoingRecord { forced: true, ..outgoing })?;
        }
        Ok(())
    })
    .await
}
