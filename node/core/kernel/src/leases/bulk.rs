//! Revokes all leases of a prefix, a mount or a token tree.
//!
//! The request only queues one row. The leader then revokes the leases in small log entries.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, PoisonError};

use conclave_barrier::{NamespaceId, Path, ScanCursor, Transaction};
use futures::FutureExt;
use futures::future::BoxFuture;

use super::bulk_order::{BulkOrder, is_queued};
use super::record::{LeaseRecord, OutgoingRecord};
use super::revoke::{self, Issuer};
use super::{outbox, store, token_index};
use crate::expiration::{LeaseId, RevocationRecord, enqueue, lease_prefix};
use crate::mounts::{MountRecord, MountStorage};
use crate::transaction::{has_children, update};
use crate::{Error, ErrorCode, Kernel, errors, rows};

/// The most leases per log entry.
pub(super) const BATCH_LEASES: usize = 512;

/// The most bytes of lease IDs per log entry.
const BATCH_ID_BYTES: usize = 64 << 10;

/// The most token revocations that share a step.
const BATCH_TOKENS: usize = 128;

/// The row name of a token's queued revocation, the token, and a batch of what it holds.
type TokenBatch = (String, [u8; 32], token_index::Held);

/// A set of leases to revoke.
pub struct BulkRevocation {
    name: String,
    record: RevocationRecord,
}

impl BulkRevocation {
    /// Selects all leases below `path` in a namespace that were issued up to `now_ms`.
    pub fn below(
        name: &[u8; 16],
        (namespace, path): (NamespaceId, &str),
        now_ms: u64,
        forced: bool,
    ) -> Self {
        let path = lease_prefix(namespace, path);
        let record =
            RevocationRecord { path, ordered_ms: now_ms, forced, ..RevocationRecord::default() };
        Self { name: hex::encode(name), record }
    }
}

/// Queues the revocation.
pub fn schedule(tx: &mut Transaction, revocation: &BulkRevocation) -> Result<(), Error> {
    enqueue(tx, &revocation.name, &revocation.record)
}

/// Queues the revocation of a mount's leases.
pub fn revoke_mount(
    tx: &mut Transaction,
    mount: &MountRecord,
    unique: &[u8; 16],
    now_ms: u64,
) -> Result<(), Error> {
    let path = lease_prefix(tx.namespace(), mount.path.trim_end_matches('/'));
    if !any_below(tx, &path)? {
        return Ok(());
    }
    let record = RevocationRecord {
        path,
        mount: mount.id.clone(),
        ordered_ms: now_ms,
        ..RevocationRecord::default()
    };
    enqueue(tx, &[of_mount(&mount.id).as_str(), &hex::encode(unique)].concat(), &record)
}

/// Whether a child namespace has leases.
pub fn any_in(tx: &mut Transaction, namespace: NamespaceId) -> Result<bool, Error> {
    any_below(tx, &lease_prefix(namespace, ""))
}

fn any_below(tx: &mut Transaction, prefix: &str) -> Result<bool, Error> {
    has_children(tx, &rows::lease(prefix))
}

/// Whether a bulk revocation is queued for this mount.
pub(crate) fn has_bulk_revocations(tx: &mut Transaction, mount: &[u8; 16]) -> Result<bool, Error> {
    Ok(first_of_mount(tx, mount)?.is_some())
}

/// Processes a mount's queued revocations until none of their leases is active.
pub async fn finish_mount(kernel: &Kernel, mount: &[u8]) -> Result<(), Error> {
    loop {
        let mut tx = kernel.transaction();
        let Some(name) = first_of_mount(&mut tx, mount)? else { return Ok(()) };
        let Some(record) = rows::read(&mut tx, &rows::lease_ending(&name))? else { return Ok(()) };
        drop(tx);
        finish(kernel, &BulkRevocation { name, record }).await?;
    }
}

fn first_of_mount(tx: &mut Transaction, mount: &[u8]) -> Result<Option<String>, Error> {
    let prefix = of_mount(mount);
    let page = tx.list(&rows::lease_endings(), Some(&prefix), 1).map_err(errors::from_barrier)?;
    Ok(page.names.into_iter().find(|name| name.starts_with(&prefix)))
}

fn of_mount(mount: &[u8]) -> String {
    format!("mount-{}-", hex::encode(mount))
}

/// Advances the next queued revocations. Returns `false` if the queue is empty.
pub(super) async fn step(kernel: &Kernel, order: &Mutex<BulkOrder>) -> Result<bool, Error> {
    let (tokens, other) = select(&mut kernel.transaction(), order)?;
    let mut outcome = revoke_by_tokens(kernel, &tokens).await;
    if tokens.len() > 1 && outcome.as_ref().is_err_and(errors::affects_one_step) {
        // One failing revocation must not block the others.
        outcome = Ok(());
        for token in tokens.chunks(1) {
            match revoke_by_tokens(kernel, token).await {
                Err(error) if errors::affects_one_step(&error) => outcome = Err(error),
                done => done?,
            }
        }
    }
    if let Some(other) = &other {
        advance(kernel, other).await?;
    }
    outcome.map(|()| !tokens.is_empty() || other.is_some())
}

/// The next token revocations that fit into one batch, up to a revocation that must run alone. Most
/// tokens hold few leases, and a log entry for each could not keep up with logins.
fn select(
    tx: &mut Transaction,
    order: &Mutex<BulkOrder>,
) -> Result<(Vec<TokenBatch>, Option<BulkRevocation>), Error> {
    let mut order = order.lock().unwrap_or_else(PoisonError::into_inner);
    let (mut tokens, mut room) = (Vec::<TokenBatch>::new(), BATCH_LEASES);
    for index in 0..BATCH_TOKENS {
        let next = if index == 0 { order.next(tx) } else { order.rotate(tx) };
        let Some(name) = next? else { break };
        if tokens.iter().any(|(selected, ..)| *selected == name) {
            continue;
        }
        let record: RevocationRecord = match rows::read(tx, &rows::lease_ending(&name)) {
            Ok(Some(record)) => record,
            Err(error) if tokens.is_empty() => return Err(error),
            _ => continue,
        };
        if let Ok(token) = <[u8; 32]>::try_from(record.token.as_slice())
            && let Ok(held) = token_index::held(tx, &token, room)
            && held.is_complete
        {
            room -= held.leases.len() + held.tokens.len();
            tokens.push((name, token, held));
        } else {
            return Ok((tokens, Some(BulkRevocation { name, record })));
        }
    }
    Ok((tokens, None))
}

/// Processes a bulk revocation until none of its leases is active.
pub async fn finish(kernel: &Kernel, revocation: &BulkRevocation) -> Result<(), Error> {
    while advance(kernel, revocation).await? {}
    Ok(())
}

/// Revokes one batch. Returns `false` once the queue row is gone.
///
/// Boxed, so that other crates do not compile this future again.
fn advance<'a>(
    kernel: &'a Kernel,
    revocation: &'a BulkRevocation,
) -> BoxFuture<'a, Result<bool, Error>> {
    Box::pin(async move {
        if !is_queued(&mut kernel.transaction(), &revocation.name)? {
            return Ok(false);
        }
        let Ok(token) = <[u8; 32]>::try_from(revocation.record.token.as_slice()) else {
            return revoke_by_prefix(kernel, revocation).await;
        };
        let held = token_index::held(&mut kernel.transaction(), &token, BATCH_LEASES)?;
        revoke_by_tokens(kernel, &[(revocation.name.clone(), token, held)]).await.map(|()| true)
    })
}

async fn revoke_by_tokens(kernel: &Kernel, tokens: &[TokenBatch]) -> Result<(), Error> {
    if tokens.is_empty() {
        return Ok(());
    }
    let names = Vec::from_iter(tokens.iter().map(|(name, ..)| name.as_str()));
    let leases = Vec::from_iter(tokens.iter().flat_map(|(.., held)| held.leases.clone()));
    end_all(kernel, &leases, &names, false, |_, _| true).await?;
    update(&kernel.barrier, |tx, now_ms| {
        for (name, token, held) in tokens {
            if !is_queued(tx, name)? {
                continue;
            }
            for below in &held.tokens {
                token_index::release_child(tx, token, below, now_ms)?;
            }
            if held.is_complete && held.tokens.is_empty() && token_index::forget(tx, token)? {
                tx.delete(&rows::lease_ending(name)).map_err(errors::from_barrier)?;
            }
        }
        Ok(())
    })
    .await
}

async fn revoke_by_prefix(kernel: &Kernel, revocation: &BulkRevocation) -> Result<bool, Error> {
    let record = &revocation.record;
    let is_selected = |lease: &LeaseRecord| {
        lease.issued_ms <= record.ordered_ms
            && (record.mount.is_empty() || lease.mount == record.mount)
    };
    let mut tx = kernel.transaction();
    let mut found = Vec::new();
    if let Some(id) = LeaseId::parse(&record.path)
        && store::load(&mut tx, &id)?.is_some_and(|lease| is_selected(&lease))
    {
        found.push(id);
    }
    collect(&mut tx, &record.path, &is_selected, &mut found)?;
    drop(tx);
    if found.is_empty() {
        update(&kernel.barrier, |tx, _| {
            tx.delete(&rows::lease_ending(&revocation.name)).map_err(errors::from_barrier)
        })
        .await?;
        return Ok(false);
    }
    end_all(kernel, &found, &[&revocation.name], record.forced, |lease, _| is_selected(lease))
        .await?;
    Ok(true)
}

/// Collects one batch of the leases at or below `path`.
fn collect(
    tx: &mut Transaction,
    path: &str,
    is_selected: &impl Fn(&LeaseRecord) -> bool,
    found: &mut Vec<LeaseId>,
) -> Result<(), Error> {
    let directory = if path.is_empty() { rows::leases() } else { rows::lease(path) };
    let mut after: Option<ScanCursor> = None;
    loop {
        let names = next_page(tx, &directory, &mut after)?;
        for name in names {
            if found.len() >= BATCH_LEASES {
                return Ok(());
            }
            let below = if path.is_empty() { name } else { [path, "/", &name].concat() };
            if let Some(directory) = below.strip_suffix('/') {
                collect(tx, directory, is_selected, found)?;
            } else if let Some(id) = LeaseId::parse(&below)
                && store::load(tx, &id)?.is_some_and(|lease| is_selected(&lease))
            {
                found.push(id);
            }
        }
        if after.is_none() {
            return Ok(());
        }
    }
}

fn next_page(
    tx: &Transaction,
    directory: &Path,
    after: &mut Option<ScanCursor>,
) -> Result<Vec<String>, Error> {
    let page = tx.scan_page(directory, after.as_ref(), BATCH_LEASES);
    let (names, end) = page.map_err(errors::from_barrier)?;
    *after = end;
    Ok(names)
}

/// Revokes the leases in `ids` that still exist and satisfy `is_due`, in bounded log entries.
/// `bulk` names the queued revocations that selected them, if any.
///
/// An engine without external credentials revokes in the same log entry. If that fails, and for all
/// other engines, the lease moves to the outbox (the queue of pending revocations).
pub(super) async fn end_all(
    kernel: &Kernel,
    ids: &[LeaseId],
    bulk: &[&str],
    forced: bool,
    is_due: impl Fn(&LeaseRecord, u64) -> bool,
) -> Result<(), Error> {
    let (mut rest, mut count_max) = (ids, BATCH_LEASES);
    while !rest.is_empty() {
        let mut bytes = 0;
        let fits = rest.iter().take(count_max).take_while(|id| {
            bytes += id.as_str().len();
            bytes <= BATCH_ID_BYTES
        });
        let (batch, later) = rest.split_at(fits.count().max(1));
        match end_batch(kernel, batch, bulk, forced, &is_due).await {
            Ok(()) => rest = later,
            // Each namespace adds conditions, and each engine its own data.
            Err(error) if error.code == ErrorCode::TooLarge && batch.len() > 1 => {
                count_max = batch.len() / 2;
            }
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

async fn end_batch(
    kernel: &Kernel,
    ids: &[LeaseId],
    bulk: &[&str],
    forced: bool,
    is_due: &impl Fn(&LeaseRecord, u64) -> bool,
) -> Result<(), Error> {
    // Mounts whose engine failed. Their partial writes must not be committed.
    let mut failed = BTreeSet::<Vec<u8>>::new();
    loop {
        let known = failed.len();
        let outcome = update(&kernel.barrier, |tx, now_ms| {
            for name in bulk {
                if !is_queued(tx, name)? {
                    return Ok(());
                }
            }
            let mut issuers = BTreeMap::new();
            for id in ids {
                let Some(lease) = store::load(tx, id)? else { continue };
                if !is_due(&lease, now_ms) {
                    continue;
                }
                if !issuers.contains_key(&lease.mount) {
                    issuers.insert(lease.mount.clone(), revoke::issuer(kernel, tx, id, &lease)?);
                }
                let issuer = issuers.get(&lease.mount).and_then(Option::as_ref);
                if issuer.is_some() {
                    kernel.enter(tx, id.namespace())?;
                }
                match issuer {
                    Some(issuer)
                        if !issuer.engine.lends_outside() && !failed.contains(&lease.mount) =>
                    {
                        revoke_in_storage(kernel, issuer, tx, id, &lease, now_ms).inspect_err(
                            |_| {
                                failed.insert(lease.mount.clone());
                            },
                        )?;
                    }
                    _ => store::end_at(tx, id, lease, forced, now_ms)?,
                }
            }
            Ok(())
        })
        .await;
        if outcome.is_ok() || failed.len() == known {
            return outcome;
        }
    }
}

/// Revokes one lease before returning. An engine without external credentials does so in `tx`.
pub async fn revoke_now(
    kernel: &Kernel,
    tx: &mut Transaction,
    id: &LeaseId,
    lease: &LeaseRecord,
    now_ms: u64,
) -> Result<(), Error> {
    let issuer = revoke::issuer(kernel, tx, id, lease)?;
    if let Some(issuer) = issuer.filter(|issuer| !issuer.engine.lends_outside()) {
        return revoke_in_storage(kernel, &issuer, tx, id, lease, now_ms);
    }
    // Invalidate the lease first, so that a crash cannot leave it valid without its credential.
    update(&kernel.barrier, |tx, now_ms| {
        let Some(lease) = store::load(tx, id)? else { return Ok(()) };
        store::remove(tx, id, &lease)?;
        // Delay the background retry, so that this request makes the first attempt.
        let next_ms = now_ms + revoke::retry_ms(1);
        outbox::put(tx, &OutgoingRecord { next_ms, ..OutgoingRecord::new(id, lease, now_ms) })
    })
    .await?;
    revoke::try_now(kernel, id, lease).await
}

/// Revokes a credential that exists only in storage, and deletes its lease, both in `tx`.
fn revoke_in_storage(
    kernel: &Kernel,
    issuer: &Issuer,
    tx: &mut Transaction,
    id: &LeaseId,
    lease: &LeaseRecord,
    now_ms: u64,
) -> Result<(), Error> {
    let view = store::view_for(kernel, id, lease, &issuer.mount, now_ms);
    let mut storage = MountStorage::new(tx, &issuer.mount);
    let revocation = async { issuer.engine.revoke(&view, &mut storage).await };
    let outcome = errors::contain_panic(revocation).now_or_never();
    outcome.unwrap_or_else(|| {
        Err(Error::internal("an engine blocked while revoking a storage-only lease"))
    })?;
    store::remove(tx, id, lease)
}
