//! Deletes what has expired.
//!
//! A run is a chain of small steps. Each commits its deletions together with its position, so a new
//! leader continues where the old one stopped.

mod options;

use std::time::Duration;

use conclave_mount::Context;
use conclave_x509::Serial;
use prost::{Enumeration, Message};
use serde::Serialize;

pub(crate) use options::{AutoTidy, Options, OptionsUpdate, ScheduleUpdate};

use crate::catalog::Catalog;
use crate::error::Result;
use crate::fields::{erasure_time, now};
use crate::store::revocations::{self, Shard};
use crate::store::{self, expiry};
use crate::{acme, crl};

pub(crate) const STEP_JOB: &str = "tidy";
pub(crate) const AUTO_JOB: &str = "auto-tidy";
const ROW: &str = "tidy/run";
/// Certificates per step. Their deletions fit into one log entry.
pub(crate) const BATCH_MAX: usize = 500;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Enumeration)]
pub(crate) enum Phase {
    Inactive = 0,
    Certificates = 1,
    Revocations = 2,
    Issuers = 3,
    Accounts = 4,
    Bindings = 5,
    Finished = 6,
    Cancelled = 7,
}

/// Whether a phase needs another step.
#[derive(PartialEq)]
pub(crate) enum Progress {
    More,
    Done,
}

#[derive(Message, Serialize)]
pub(crate) struct Run {
    #[prost(message, required, tag = "1")]
    #[serde(flatten)]
    pub(crate) options: Options,
    #[prost(enumeration = "Phase", tag = "2")]
    #[serde(skip)]
    phase: i32,
    /// The last name that this phase has completed.
    #[prost(string, tag = "3")]
    #[serde(skip)]
    pub(crate) cursor: String,
    /// The last completed order of the ACME account after `cursor`.
    #[prost(string, tag = "4")]
    #[serde(skip)]
    pub(crate) order_cursor: String,
    #[prost(uint64, tag = "5")]
    #[serde(skip)]
    pub(crate) started_at: u64,
    #[prost(uint64, tag = "6")]
    #[serde(skip)]
    pub(crate) finished_at: u64,
    #[prost(uint64, tag = "7")]
    #[serde(skip)]
    pub(crate) previous_finished_at: u64,
    #[prost(uint64, tag = "8")]
    cert_store_deleted_count: u64,
    #[prost(uint64, tag = "9")]
    revoked_cert_deleted_count: u64,
    #[prost(uint64, tag = "10")]
    pub(crate) total_acme_account_count: u64,
    #[prost(uint64, tag = "11")]
    pub(crate) acme_account_revoked_count: u64,
    #[prost(uint64, tag = "12")]
    pub(crate) acme_account_deleted_count: u64,
    #[prost(uint64, tag = "13")]
    pub(crate) acme_orders_deleted_count: u64,
    /// How far before `started_at` the time for erasing was.
    #[prost(uint64, tag = "14")]
    #[serde(skip)]
    held_back: u64,
}

impl Run {
    pub(crate) fn load(cx: &mut Context<'_>) -> Result<Option<Self>> {
        cx.load(ROW)
    }

    /// Returns false if another run is in progress.
    pub(crate) fn start(cx: &mut Context<'_>, options: Options) -> Result<bool> {
        let previous = Self::load(cx)?.unwrap_or_default();
        if previous.is_running() {
            return Ok(false);
        }
        let started_at = now(cx);
        let run = Self {
            options,
            phase: Phase::Certificates.into(),
            started_at,
            held_back: started_at.saturating_sub(erasure_time(cx)?),
            previous_finished_at: previous.finished_at,
            ..Self::default()
        };
        cx.store(ROW, &run)?;
        cx.schedule(STEP_JOB, Duration::ZERO).map(|()| true)
    }

    pub(crate) fn is_running(&self) -> bool {
        !matches!(self.phase(), Phase::Inactive | Phase::Finished | Phase::Cancelled)
    }

    pub(crate) fn end(mut self, cx: &mut Context<'_>, phase: Phase) -> Result<()> {
        (self.phase, self.finished_at) = (phase.into(), now(cx));
        cx.store(ROW, &self)
    }

    /// Whether `time` lay more than `buffer` in the past when the run started.
    pub(crate) fn is_past(&self, time: u64, buffer: u64) -> bool {
        time + buffer < self.cutoff()
    }

    fn cutoff(&self) -> u64 {
        self.started_at.saturating_sub(self.held_back)
    }

    /// The next names of a directory.
    pub(crate) fn next(
        &self,
        cx: &mut Context<'_>,
        directory: &str,
        limit: usize,
    ) -> Result<Vec<String>> {
        Ok(cx.storage().list(directory, Some(&self.cursor), limit)?.names)
    }
}

pub(crate) async fn start_scheduled(mut cx: Context<'_>) -> Result<()> {
    let config = AutoTidy::load(&mut cx)?;
    config.plan(&mut cx)?;
    Run::start(&mut cx, config.options).map(drop)
}

pub(crate) async fn step(mut cx: Context<'_>) -> Result<()> {
    let cx = &mut cx;
    let Some(mut run) = Run::load(cx)?.filter(Run::is_running) else { return Ok(()) };
    let progress = match run.phase() {
        Phase::Certificates if run.options.tidy_cert_store => certificates(cx, &mut run)?,
        Phase::Revocations if run.options.tidy_revoked_certs => revoked(cx, &mut run)?,
        Phase::Issuers if run.options.tidy_expired_issuers => issuers(cx, &run)?,
        Phase::Accounts if run.options.tidy_acme => acme::tidy::accounts(cx, &mut run)?,
        Phase::Bindings if run.options.tidy_acme => acme::tidy::bindings(cx, &mut run)?,
        _ => Progress::Done,
    };
    if progress == Progress::Done {
        (run.phase, run.cursor) = (run.phase + 1, String::new());
    }
    if run.phase() == Phase::Finished {
        return run.end(cx, Phase::Finished);
    }
    cx.store(ROW, &run)?;
    match run.options.pause()? {
        pause if progress == Progress::More && !pause.is_zero() => cx.schedule(STEP_JOB, pause),
        _ => cx.effect(STEP_JOB),
    }
}

fn certificates(cx: &mut Context<'_>, run: &mut Run) -> Result<Progress> {
    let expired = 0..=run.cutoff().saturating_sub(run.options.safety_buffer + 1);
    for bucket in expiry::buckets(cx, &expired, 1)? {
        let mut entries = bucket.entries(cx)?;
        entries.retain(|entry| expired.contains(&entry.not_after));
        for entry in entries.iter().take(BATCH_MAX) {
            store::delete(cx, entry)?;
            run.cert_store_deleted_count += 1;
        }
        if !entries.is_empty() {
            return Ok(Progress::More);
        }
    }
    Ok(Progress::Done)
}

fn revoked(cx: &mut Context<'_>, run: &mut Run) -> Result<Progress> {
    let Some(name) = run.next(cx, revocations::DIRECTORY, 1)?.pop() else {
        return Ok(Progress::Done);
    };
    let row = format!("{}/{name}", revocations::DIRECTORY);
    let mut shard: Shard = cx.load(&row)?.unwrap_or_default();
    let buffer = run.options.safety_buffer;
    let expired = shard.entries.extract_if(.., |entry| run.is_past(entry.not_after, buffer));
    let expired: Vec<_> = expired.take(BATCH_MAX).collect();
    for revocation in &expired {
        let (not_after, serial) = (revocation.not_after, Serial::new(&revocation.serial));
        let entry = expiry::Entry { not_after, serial, is_revoked: true };
        if cx.storage().contains(&entry.row())? {
            store::delete(cx, &entry)?;
        }
        run.revoked_cert_deleted_count += 1;
    }
    if !expired.is_empty() {
        cx.store(&row, &shard)?;
        crl::rotate(cx)?;
    }
    if expired.len() < BATCH_MAX {
        run.cursor = name;
    }
    Ok(Progress::More)
}

fn issuers(cx: &mut Context<'_>, run: &Run) -> Result<Progress> {
    let catalog = Catalog::load(cx)?;
    let mut record = catalog.record.clone();
    for issuer in
        catalog.issuers.iter().filter(|one| one.record.id != catalog.record.default_issuer)
    {
        if run.is_past(issuer.own.certificate.not_after, run.options.issuer_safety_buffer) {
            record.remove_issuer(&issuer.record.id);
        }
    }
    if record.issuers.len() < catalog.issuers.len() {
        Catalog::save(cx, &record)?;
    }
    Ok(Progress::Done)
}
