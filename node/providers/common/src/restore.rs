//! Restores the settings that a forced promotion lost, without their outdated credential.
//!
//! [`offer`] makes the core keep the lost record. When an operator restores it over the current one,
//! the core passes it back as the lost row `restore/ROW`, whose hook takes the value.

use std::time::Duration;

use conclave_mount::lost_value;
use conclave_mount::repair::LostRow;
use conclave_mount::{Context, EngineError};
use prost::Message;

use crate::repair::{self, Candidates, Repair};
use crate::rotation::{self, ROOT};
use crate::{Schedule, decode, existing, require};

/// The hook that follows [`repair::lost`] for a row that [`settings`] restores.
///
/// # Errors
/// As a read.
pub fn offer<R: Repair>(cx: &mut Context<'_>, lost: &mut LostRow<'_>) -> Result<(), EngineError> {
    let both = R::read(cx.storage(), lost.path)?.zip(R::read(lost.old.rows(), lost.path)?);
    if both.is_some_and(|(own, old)| own.account == old.account && own.settings != old.settings) {
        offer_row(lost);
    }
    Ok(())
}

/// Replaces the row's finding about its settings with one that advises their restore.
pub fn offer_row(lost: &mut LostRow<'_>) {
    let text = "The old cluster had other settings. Restoring them keeps the current credential.";
    let mut finding = lost_value::restorable(lost.path, text, true);
    finding.kind = "settings".into();
    lost.report(finding);
    lost.decline();
}

/// Takes the row and the lost record from the argument of a `restore/` hook.
///
/// # Errors
/// The record is malformed.
pub fn take<'a, M: Message + Default>(lost: &mut LostRow<'a>) -> Result<(&'a str, M), EngineError> {
    let row = lost.path.strip_prefix("restore/").unwrap_or(lost.path);
    Ok((row, decode(&lost.value.take().unwrap_or_default())?))
}

/// Restores the record of a root credential. `merge` gets the lost record and the one whose
/// credential stays. It completes the former, and schedules its rotation.
///
/// The settings may name another server, so the lost credential is tried if the current one fails.
///
/// # Errors
/// The records are for different accounts.
pub fn settings<R: Repair, M: Message + Default>(
    cx: &mut Context<'_>,
    lost: &mut LostRow<'_>,
    merge: impl FnOnce(&mut Context<'_>, &mut M, M) -> Result<(), EngineError>,
) -> Result<(), EngineError> {
    let (row, mut record) = take::<M>(lost)?;
    let read =
        |cx: &mut Context<'_>| R::read(cx.storage(), row)?.ok_or_else(EngineError::not_found);
    let (own, mut kept): (_, M) = (read(cx)?, existing(cx, row)?);
    cx.store(row, &record)?;
    let (old, has_key) = (read(cx)?, !own.key.secret.is_empty());
    if has_key {
        require!(own.account == old.account && !old.key.secret.is_empty(), "{OTHER_ACCOUNT}");
    } else {
        kept = existing(cx, row)?;
    }
    merge(cx, &mut record, kept)?;
    cx.store(row, &record)?;
    if !has_key || own.key == old.key {
        return Ok(());
    }
    R::adopt(cx, row, &own.key)?;
    let job = repair::job(row);
    let mut candidates: Candidates = cx.load(&job)?.unwrap_or_default();
    if !candidates.lost.contains(&old.key) {
        candidates.lost.push(old.key);
    }
    cx.store(&job, &candidates)?;
    cx.schedule(&job, Duration::ZERO)
}

/// [`settings`] for a configuration whose credential the job [`ROOT`] rotates.
///
/// # Errors
/// As [`settings`].
pub fn root<R: Repair, M: Message + Default>(
    cx: &mut Context<'_>,
    lost: &mut LostRow<'_>,
    schedule: fn(&mut M) -> &Schedule,
) -> Result<(), EngineError> {
    settings::<R, M>(cx, lost, |cx, record, _| rotation::plan(cx, ROOT, schedule(record)))
}

/// The refusal of settings that the current credential does not fit.
pub const OTHER_ACCOUNT: &str = "the lost settings are for another account, so the current \
                                 credential cannot be kept; show them, and write them again";
