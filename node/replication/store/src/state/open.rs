//! Loads the state's metadata from the storage *engine* (redb or sled) and verifies the records.
//!
//! A *generation* is a key prefix under which the engine holds one complete set of records. A
//! snapshot import or a restore *stages* its records in a new generation, beside the live one.

use std::ops::Range;
use std::panic::resume_unwind;
use std::sync::Arc;
use std::thread::ScopedJoinHandle;

use bytes::Bytes;

use super::engine::StateEngine;
use super::epoch;
use super::hash::{SetHash, StateHash};
use super::key;
use super::record::{GENERATION_FIRST, GENERATION_MAX, Generation, Head, Meta};
use super::restore::Restore;
use super::shared::{Position, Shared};
use super::types::{StateConfig, StateError};

/// Opens a state. Every record is verified, and the hash of all records is compared with the one in
/// the metadata, unless no reboot can have lost a write, and either the state was closed cleanly or
/// the engine has verified its own files.
pub(crate) fn open(
    engine: Arc<dyn StateEngine>,
    config: StateConfig,
    boot_id: [u8; 16],
) -> Result<Shared, StateError> {
    let Some(meta) = Meta::read(&*engine)? else {
        if !engine.range(&[0], &[GENERATION_FIRST.0 + 1], 1)?.is_empty() {
            return Err(StateError::Damaged("records without metadata".into()));
        }
        // An import or a restore may have been staged before any metadata was written.
        let garbage = has_garbage(&*engine, GENERATION_FIRST)?;
        let position = Position::default();
        return Ok(Shared::new(engine, config, boot_id, GENERATION_FIRST, position, garbage));
    };
    let (generation, mut position) = parse(&meta)?;
    let is_complete = |boot: &[u8]| boot == boot_id || engine.was_closed();
    let is_clean = meta.closed_in_boot.as_deref().is_some_and(is_complete);
    let is_verified = engine.was_verified() && meta.written_in_boot.as_deref() == Some(&boot_id);
    if meta.live_bytes.is_none() || !(is_clean || is_verified) {
        position.live_bytes =
            scan(&*engine, generation, key::everything(), position.record_count, &position.hash)?;
    }
    if let Some(restore) = &mut position.restore
        && (meta.live_bytes.is_none() || !is_clean)
    {
        Arc::make_mut(restore).staged_bytes = recover_staged(&*engine, restore)?;
    }
    position.epoch = epoch::load(&*engine, generation)?;
    let garbage = has_garbage(&*engine, generation)?;
    let closed = meta.closed_in_boot.is_some();
    let shared = Shared::new(engine, config, boot_id, generation, position, garbage);
    if closed {
        // Clear the clean-shutdown flag, so that a later crash is detected.
        let meta = shared.read().meta();
        shared.write_meta(&meta)?;
    }
    Ok(shared)
}

fn parse(meta: &Meta) -> Result<(Generation, Position), StateError> {
    let damaged = |what: &str| StateError::Damaged(what.into());
    let generation = u8::try_from(meta.generation).ok();
    let generation = generation.filter(|number| (1..=GENERATION_MAX).contains(number));
    let generation = generation.ok_or_else(|| damaged("the metadata has an invalid generation"))?;
    let hash = meta.state_hash.as_ref().try_into();
    let hash = hash.map_err(|_| damaged("the metadata has an invalid state hash"))?;
    let restore = meta.restore.clone();
    if restore.as_ref().is_some_and(|restore| !restore.is_well_formed()) {
        return Err(damaged("the metadata has invalid restore progress"));
    }
    let position = Position {
        log_id: meta.log_id,
        membership: meta.membership.clone(),
        stamped_ms: meta.stamped_ms,
        hash: SetHash::from_value(&StateHash(hash)),
        record_count: meta.record_count,
        live_bytes: meta.live_bytes.unwrap_or(0),
        epoch: 0,
        restore: restore.map(Arc::new),
    };
    Ok((Generation(generation), position))
}

/// Verifies an unfinished restore's staged records, and deletes those beyond its last key.
/// Replaying the log stages later chunks again. Without the deletion, stray records that later
/// entries left in a partly written flush would become part of the restored state. Returns the
/// size of the records that remain.
fn recover_staged(engine: &dyn StateEngine, restore: &Restore) -> Result<u64, StateError> {
    let damaged = || StateError::Damaged("the metadata has invalid restore progress".into());
    let (count, hash, last_key) = restore.staged().ok_or_else(damaged)?;
    let end = Bytes::from([last_key, &[0][..]].concat());
    let (generation, all) = (restore.generation(), key::everything());
    let (from, to) = (generation.head(&end), generation.head(&all.end));
    let bytes = scan(engine, generation, all.start..end, count, &hash)?;
    loop {
        let beyond = engine.range(&from, &to, SCAN_PAGE)?;
        if beyond.is_empty() {
            return Ok(bytes);
        }
        engine.write_in_parts(beyond.into_iter().map(|(key, _)| (key, None)).collect())?;
    }
}

/// Verifies every record in `range`, and compares their count and hash with the expected ones.
/// Returns their size.
fn scan(
    engine: &dyn StateEngine,
    generation: Generation,
    range: Range<Bytes>,
    expected_count: u64,
    expected_hash: &SetHash,
) -> Result<u64, StateError> {
    let sum = |range| sum_records(engine, generation, range);
    let parts = if expected_count < PARALLEL_RECORDS_MIN {
        vec![sum(range)]
    } else {
        // Each thread waits for one page at a time, so even threads beyond the cores help.
        std::thread::scope(|scope| {
            let spawn = |part| scope.spawn(move || sum(part));
            let threads = Vec::from_iter(key::split(&range).into_iter().map(spawn));
            let ended = threads.into_iter().map(ScopedJoinHandle::join);
            ended.map(|part| part.unwrap_or_else(|panic| resume_unwind(panic))).collect()
        })
    };
    let (mut count, mut bytes, mut hash) = (0, 0, SetHash::default());
    for part in parts {
        let (part_count, part_bytes, part_hash) = part?;
        bytes += part_bytes;
        count += part_count;
        hash.plus(&part_hash);
    }
    if count != expected_count || hash != *expected_hash {
        let what =
            format!("found {count} of {expected_count} records, or one belongs to another entry");
        return Err(StateError::Damaged(what));
    }
    Ok(bytes)
}

/// Verifies every record in `range`, and returns their count, size and hash.
fn sum_records(
    engine: &dyn StateEngine,
    generation: Generation,
    range: Range<Bytes>,
) -> Result<(u64, u64, SetHash), StateError> {
    let Range { start, end } = range;
    let (mut from, to) = (generation.head(&start), generation.head(&end));
    let mut hash = SetHash::default();
    let (mut count, mut bytes) = (0, 0);
    loop {
        let pairs = engine.range(&from, &to, SCAN_PAGE)?;
        let Some((last, _)) = pairs.last() else { break };
        from = [last, &[0][..]].concat();
        for (engine_key, value) in pairs {
            let key: Bytes = Generation::logical(engine_key);
            let head = Head::parse(value.into())
                .ok_or_else(|| StateError::Damaged("a record's head is malformed".into()))?;
            let record = generation.complete(engine, &key, head)?;
            hash.add(&key, record.revision, &record.value);
            count += 1;
            bytes += record.snapshot_bytes(&key);
        }
    }
    Ok((count, bytes, hash))
}

/// Whether an unfinished import or a replaced state left records in another generation.
fn has_garbage(engine: &dyn StateEngine, current: Generation) -> Result<bool, StateError> {
    let below = engine.range(&[1], &[current.0], 1)?;
    let above = engine.range(&[current.0 + 1], &[u8::MAX], 1)?;
    Ok(!below.is_empty() || !above.is_empty())
}

const SCAN_PAGE: usize = 256;
/// Fewer records are verified in a few milliseconds.
pub(super) const PARALLEL_RECORDS_MIN: u64 = 10_000;
