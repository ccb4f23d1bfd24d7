//! The job that publishes how many certificates expire soon.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use conclave_mount::Context;
use metrics::{Gauge, describe_gauge, gauge};

use crate::catalog::{self, Catalog};
use crate::error::Result;
use crate::fields::now;
use crate::store::expiry::{self, DAY};
use crate::{store, tidy};

pub(crate) const JOB: &str = "gauges";
const INTERVAL: Duration = Duration::from_secs(300);
const WINDOW_DAYS: [u64; 3] = [1, 7, 30];

/// The gauges of the last scan. They live in the row cache, so they return to zero when the mount
/// is disabled, or when this node seals or has not led for some minutes.
#[derive(Default)]
struct Published {
    at: Option<Duration>,
    gauges: Vec<Gauge>,
}

impl Drop for Published {
    fn drop(&mut self) {
        self.gauges.iter().for_each(|gauge| gauge.set(0));
    }
}

pub(crate) fn start(cx: &mut Context<'_>) -> Result<()> {
    cx.schedule(JOB, Duration::from_secs(1))
}

pub(crate) async fn job(mut cx: Context<'_>) -> Result<()> {
    if catalog::chain::backfill(&mut cx).await? {
        return start(&mut cx);
    }
    cx.schedule(JOB, INTERVAL)?;
    let cache =
        cx.cached(catalog::ROW, |()| Ok(Mutex::<Published>::default()))?.unwrap_or_default();
    let published = || cache.lock().unwrap_or_else(PoisonError::into_inner);
    // On a busy mount, the commit after a scan loses its race. The second attempt must not scan.
    let started = cx.ports().clock.monotonic();
    if published().at.is_some_and(|at| started < at + INTERVAL / 2) {
        return Ok(());
    }
    published().at = Some(started);
    let values = scan(&mut cx).await?;
    values.iter().for_each(|(gauge, value)| gauge.set(*value as f64));
    published().gauges = values.into_iter().map(|(gauge, _)| gauge).collect();
    Ok(())
}

async fn scan(cx: &mut Context<'_>) -> Result<Vec<(Gauge, usize)>> {
    let windows = WINDOW_DAYS.map(|days| now(cx)..=now(cx) + days * DAY);
    let count = |counts: &mut [usize; 3], not_after: u64| {
        for (count, window) in counts.iter_mut().zip(&windows) {
            *count += usize::from(window.contains(&not_after));
        }
    };
    let (mut stored, mut issuers) = ([0; 3], [0; 3]);
    for bucket in expiry::buckets(cx, &windows[2], usize::MAX)? {
        for entry in bucket.entries(cx)?.iter().filter(|entry| !entry.is_revoked) {
            count(&mut stored, entry.not_after);
        }
        conclave_ports::yield_once().await;
    }
    for issuer in Catalog::load(cx)?.issuers.iter().filter(|one| one.record.revoked_ms == 0) {
        count(&mut issuers, issuer.own.certificate.not_after);
    }
    let (mount, mut values) = (("mount_accessor", cx.request.mount.accessor.clone()), Vec::new());
    for (index, days) in WINDOW_DAYS.iter().enumerate() {
        let labels = [mount.clone(), ("within", format!("{days}d"))];
        values.push((described(EXPIRING, &labels), stored[index]));
        values.push((described(ISSUERS, &labels), issuers[index]));
    }
    if tidy::AutoTidy::load(cx)?.schedule.publish_stored_certificate_count_metrics {
        let ((stored, revoked), labels) = (store::count(cx)?, [mount]);
        values.push((described(STORED, &labels), stored));
        values.push((described(REVOKED, &labels), revoked));
    }
    Ok(values)
}

fn described([name, help]: [&'static str; 2], labels: &[(&'static str, String)]) -> Gauge {
    describe_gauge!(name, help);
    gauge!(name, &labels.to_vec())
}

const EXPIRING: [&str; 2] = ["conclave_pki_certificates_expiring", "Certificates that expire soon"];
const ISSUERS: [&str; 2] = ["conclave_pki_issuers_expiring", "Issuers that expire soon"];
const STORED: [&str; 2] = ["conclave_pki_certificates_stored", "Stored certificates"];
const REVOKED: [&str; 2] = ["conclave_pki_certificates_revoked", "Revoked certificates"];
