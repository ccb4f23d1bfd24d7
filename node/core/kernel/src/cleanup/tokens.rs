//! Deletes the records, accessors and cubbyholes of expired and revoked tokens.
//!
//! - A pass scans all tokens in batches, and checks each again in the transaction that deletes it.
//! - Its progress is kept in the leader's memory. A tidy request, with its revocations by prefix,
//!   is stored until the pass completes, so the next leader restarts the pass.
//! - A token that was revoked without its children keeps its record until a later pass has turned
//!   all of them into orphans.
//! - While a member is unreachable, the tokens that it may know are deleted only if they are revoked.
//!   If that member is promoted, the repair can then take each deletion for a revocation.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use conclave_barrier::{Barrier, NamespaceId, ScanCursor, Transaction};
use conclave_records::internal::clock;
use prost::Message;

use crate::tokens::tidy::{self, TidyRequest, load};
use crate::tokens::{self, TokenRecord, is_valid};
use crate::transaction::{self, update};
use crate::{Error, Kernel, errors, mounts, rows, trash};

/// Tokens examined per log entry. Each can cause two deletions, of its record and its accessor, and
/// one write of its entity's periods.
const BATCH_NAMES: usize = 128;

/// A pass takes one more batch per step for each this many rows that it has removed. At one batch
/// per step, logins could create tokens faster than they are removed.
const REMOVED_PER_BATCH: u64 = 1024;
const STEP_BATCHES_MAX: u64 = 16;

/// The interval between automatic sweeps of all tokens.
const PASS_INTERVAL: Duration = Duration::from_secs(3600);

/// The progress of the token sweep on this node.
#[derive(Default)]
pub struct TokenSweep {
    state: Mutex<State>,
}

#[derive(Clone, Default)]
struct State {
    /// When the next automatic pass starts; `None` before the first step.
    due: Option<Duration>,
    pass: Option<Pass>,
    /// The epoch and revision at which the last completed pass began.
    settled: Option<Position>,
    /// When a pass first found a member unreachable, in cluster time; 0 while all respond.
    split_ms: u64,
}

#[derive(Clone)]
struct Pass {
    began: Position,
    cursor: Cursor,
    removed: u64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct Position {
    epoch: u64,
    revision: u64,
}

#[derive(Clone)]
enum Cursor {
    Tokens(Option<ScanCursor>),
    Cubbyholes(Option<ScanCursor>),
    End,
}

#[derive(Clone, Copy)]
struct Retention {
    /// The revision at which the last completed pass began.
    settled: Option<u64>,
    split_ms: u64,
}

enum Verdict {
    Keep,
    Remove(TokenRecord),
    /// The token's parent was revoked without its children.
    Orphan(TokenRecord),
}

/// Runs a whole sweep of all tokens, if a tidy request is pending.
pub async fn finish_token_sweep(kernel: &Kernel) -> Result<(), Error> {
    let mut state = State::default();
    state.begin(kernel)?;
    while state.pass.is_some() {
        state.advance(kernel).await?;
    }
    Ok(())
}

/// Sweeps some batches of tokens, if a sweep is in progress, due or requested.
pub async fn sweep_tokens(kernel: &Kernel, progress: &TokenSweep) -> Result<(), Error> {
    let lock = || progress.state.lock().unwrap_or_else(PoisonError::into_inner);
    let mut state = lock().clone();
    if state.begin(kernel)? {
        let removed = state.pass.as_ref().map_or(0, |pass| pass.removed);
        for _ in 0..STEP_BATCHES_MAX.min(1 + removed / REMOVED_PER_BATCH) {
            state.advance(kernel).await?;
        }
    }
    *lock() = state;
    Ok(())
}

impl State {
    fn begin(&mut self, kernel: &Kernel) -> Result<bool, Error> {
        let mut tx = kernel.transaction();
        let now = Position { epoch: tx.view().epoch(), revision: tx.view().revision() };
        self.settled = self.settled.filter(|settled| settled.epoch == now.epoch);
        self.pass = self.pass.take().filter(|pass| pass.began.epoch == now.epoch);
        if self.pass.is_some() {
            return Ok(true);
        }
        if self.is_due(kernel.ports.clock.monotonic()) || load(&mut tx)?.is_some() {
            self.pass = Some(Pass { began: now, cursor: Cursor::Tokens(None), removed: 0 });
        }
        Ok(self.pass.is_some())
    }

    fn is_due(&mut self, now: Duration) -> bool {
        now >= *self.due.get_or_insert(now + PASS_INTERVAL)
    }

    async fn advance(&mut self, kernel: &Kernel) -> Result<(), Error> {
        let Some(pass) = &mut self.pass else { return Ok(()) };
        if matches!(pass.cursor, Cursor::Tokens(None)) {
            self.split_ms = split_since(kernel, self.split_ms).await?;
        }
        let settled = self.settled.map(|settled| settled.revision);
        let kept = Retention { settled, split_ms: self.split_ms };
        let (removed, next) = match &pass.cursor {
            Cursor::Tokens(after) => sweep_records(kernel, after.as_ref(), kept).await?,
            Cursor::Cubbyholes(after) => sweep_cubbyholes(kernel, after.clone()).await?,
            Cursor::End => (0, Cursor::End),
        };
        pass.removed += removed;
        pass.cursor = next;
        if matches!(pass.cursor, Cursor::End) {
            conclude(kernel, pass).await?;
            self.settled = Some(pass.began);
            self.due = Some(kernel.ports.clock.monotonic() + PASS_INTERVAL);
            self.pass = None;
        }
        Ok(())
    }
}

/// Deletes the tidy request if it predates the pass.
async fn conclude(kernel: &Kernel, pass: &Pass) -> Result<(), Error> {
    tracing::info!(rows = pass.removed, "removed expired and revoked tokens from storage");
    let mut tx = kernel.transaction();
    if tx.get(&rows::token_tidy()).map_err(errors::from_barrier)?.is_none() {
        return Ok(());
    }
    let began = pass.began.revision;
    update(&kernel.barrier, |tx, _| {
        let requested = tx.get(&rows::token_tidy()).map_err(errors::from_barrier)?;
        if requested.is_some_and(|row| row.revision <= began) {
            tx.delete(&rows::token_tidy()).map_err(errors::from_barrier)?;
        }
        Ok(())
    })
    .await
}

/// The next value of [`State::split_ms`].
async fn split_since(kernel: &Kernel, split_ms: u64) -> Result<u64, Error> {
    let Ok(list) = kernel.operator.members().await else { return Ok(split_ms) };
    let responding = list.members.iter().filter(|member| member.health.is_some()).count();
    if !(1..list.members.len()).contains(&responding) || kernel.is_disk_full() {
        return Ok(0);
    }
    Ok(if split_ms > 0 { split_ms } else { transaction::begin(&kernel.barrier).await?.1 })
}

/// Sweeps one batch of tokens.
async fn sweep_records(
    kernel: &Kernel,
    after: Option<&ScanCursor>,
    kept: Retention,
) -> Result<(u64, Cursor), Error> {
    let (mut tx, now_ms) = transaction::begin(&kernel.barrier).await?;
    let now_ms = clock::erasure_ms_at(&tx, now_ms)?;
    let page = tx.scan_page(&rows::tokens(), after, BATCH_NAMES);
    let (names, end) = page.map_err(errors::from_barrier)?;
    let mut found = Vec::new();
    let requested = load(&mut tx)?.unwrap_or_default();
    for hash in names.iter().filter_map(|name| rows::decode_hash(name)) {
        if !matches!(classify(kernel, &mut tx, &hash, now_ms, kept, &requested)?, Verdict::Keep) {
            found.push(hash);
        }
    }
    drop(tx);
    let mut removed = 0;
    if !found.is_empty() {
        removed = update(&kernel.barrier, |tx, now_ms| {
            let (mut removed, now_ms) = (0, clock::erasure_ms_at(tx, now_ms)?);
            let requested = tidy::load(tx)?.unwrap_or_default();
            for hash in &found {
                let verdict = classify(kernel, tx, hash, now_ms, kept, &requested)?;
                removed += execute(&kernel.barrier, tx, hash, verdict)?;
            }
            Ok(removed)
        })
        .await?;
    }
    let next = end.map_or(Cursor::Cubbyholes(None), |end| Cursor::Tokens(Some(end)));
    Ok((removed, next))
}

fn classify(
    kernel: &Kernel,
    tx: &mut Transaction,
    hash: &[u8; 32],
    now_ms: u64,
    Retention { settled, split_ms }: Retention,
    requested: &TidyRequest,
) -> Result<Verdict, Error> {
    let row = tx.get(&rows::token(hash)).map_err(errors::from_barrier)?;
    let Some(row) = row else { return Ok(Verdict::Keep) };
    let record = TokenRecord::decode(row.value)
        .map_err(|error| Error::internal(format!("a token cannot be read: {error}")))?;
    let is_shared = (1..=split_ms).contains(&record.created_ms);
    if record.revoked_alone {
        return Ok(match !is_shared && settled.is_some_and(|began| row.revision <= began) {
            true => Verdict::Remove(record),
            false => Verdict::Keep,
        });
    }
    if record.is_tombstone(now_ms) {
        return Ok(Verdict::Keep);
    }
    let now_ms = if is_shared { record.created_ms } else { now_ms };
    let is_selected = requested.orders.iter().any(|order| order.selects(&record));
    if is_selected || !has_namespace(kernel, tx, &record)? || !is_valid(tx, &record, now_ms)? {
        return Ok(Verdict::Remove(record));
    }
    match tokens::has_lost_parent(tx, &record)? {
        true => Ok(Verdict::Orphan(record)),
        false => Ok(Verdict::Keep),
    }
}

fn has_namespace(
    kernel: &Kernel,
    tx: &mut Transaction,
    record: &TokenRecord,
) -> Result<bool, Error> {
    let namespace = record.namespace()?;
    if namespace == NamespaceId::ROOT {
        return Ok(true);
    }
    let table = kernel.namespaces.peek(&kernel.barrier, tx)?;
    if table.path_of(namespace).is_some() {
        return Ok(true);
    }
    table.require_unchanged(tx, namespace)?;
    // The auth mounts of a restored namespace need their records for new logins.
    Ok(record.is_mount_parent() && trash::has_namespace(tx, &table, namespace)?)
}

fn execute(
    barrier: &Barrier,
    tx: &mut Transaction,
    hash: &[u8; 32],
    verdict: Verdict,
) -> Result<u64, Error> {
    match verdict {
        Verdict::Keep => Ok(0),
        Verdict::Remove(record) => tokens::delete(barrier, tx, hash, &record).map(|()| 1),
        Verdict::Orphan(record) => {
            let record = TokenRecord { parent: Vec::new(), ..record };
            tokens::put(tx, hash, &record).map(|()| 0)
        }
    }
}

/// Sweeps one batch of cubbyholes. A batch that exceeds one log entry is visited again.
async fn sweep_cubbyholes(
    kernel: &Kernel,
    after: Option<ScanCursor>,
) -> Result<(u64, Cursor), Error> {
    let (mut tx, now_ms) = transaction::begin(&kernel.barrier).await?;
    let now_ms = clock::erasure_ms_at(&tx, now_ms)?;
    let page = tx.scan_page(&mounts::cubbyholes(), after.as_ref(), BATCH_NAMES);
    let (names, end) = page.map_err(errors::from_barrier)?;
    let mut found = Vec::new();
    for name in names.iter().filter_map(|name| name.strip_suffix('/')) {
        if !has_token(kernel, &mut tx, name, now_ms)? {
            found.push(name);
        }
    }
    drop(tx);
    let next = end.map_or(Cursor::End, |end| Cursor::Cubbyholes(Some(end)));
    if found.is_empty() {
        return Ok((0, next));
    }
    let (removed, is_complete) = update(&kernel.barrier, |tx, now_ms| {
        let (mut rows, now_ms) = (Vec::new(), clock::erasure_ms_at(tx, now_ms)?);
        for name in &found {
            if !has_token(kernel, tx, name, now_ms)? {
                let mut directory = mounts::cubbyholes();
                directory.segments.push((*name).to_owned());
                transaction::collect_rows(tx, &directory, &mut rows)?;
            }
        }
        for row in &rows {
            tx.delete(row).map_err(errors::from_barrier)?;
        }
        Ok((rows.len() as u64, rows.len() < transaction::ROWS_MAX))
    })
    .await?;
    Ok((removed, if is_complete { next } else { Cursor::Cubbyholes(after) }))
}

/// Whether the cubbyhole's token is still valid.
fn has_token(
    kernel: &Kernel,
    tx: &mut Transaction,
    name: &str,
    now_ms: u64,
) -> Result<bool, Error> {
    let Some(hash) = rows::decode_hash(name) else { return Ok(true) };
    let Some(record) = tokens::load(tx, &hash)? else { return Ok(false) };
    Ok(has_namespace(kernel, tx, &record)? && is_valid(tx, &record, now_ms)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_automatic_pass_starts_one_interval_after_the_first_step() {
        let mut state = State::default();
        let at = Duration::from_secs;
        assert!(!state.is_due(at(5)));
        assert!(!state.is_due(at(3604)));
        assert!(state.is_due(at(3605)));
    }
}
