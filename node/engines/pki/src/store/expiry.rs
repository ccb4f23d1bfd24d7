//! Stored certificates by expiry time: `expiry/DAY/HOUR.PART/SECOND_SERIAL`.
//!
//! Names are encrypted, so listing a directory costs time for each of its names. Buckets keep the
//! directories small, and keep tidy away from those that issuing writes to.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use conclave_mount::Context;
use conclave_x509::{Certificate, Serial};

use super::children;
use crate::error::Result;

pub(crate) const DAY: u64 = 24 * HOUR;
const HOUR: u64 = 3600;
const PARTS: u8 = 4;
const REVOKED: &str = "_revoked";

/// One certificate in the index. All of it is in the row's name.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Entry {
    pub(crate) not_after: u64,
    pub(crate) serial: Serial,
    pub(crate) is_revoked: bool,
}

impl Entry {
    pub(crate) fn of(certificate: &Certificate) -> Self {
        let serial = certificate.serial.clone();
        Self { not_after: certificate.not_after, serial, is_revoked: false }
    }

    pub(crate) fn parse(name: &str) -> Option<Self> {
        let (not_after, serial) = name.trim_end_matches(REVOKED).split_once('_')?;
        let (not_after, serial) = (not_after.parse().ok()?, Serial::from_hex(serial)?);
        Some(Self { not_after, serial, is_revoked: name.ends_with(REVOKED) })
    }

    pub(crate) fn name(&self) -> String {
        let suffix = if self.is_revoked { REVOKED } else { "" };
        format!("{:012}_{}{suffix}", self.not_after, hex::encode(self.serial.as_bytes()))
    }

    pub(crate) fn row(&self) -> String {
        let part = self.serial.as_bytes().last().map_or(0, |byte| byte % PARTS);
        let (day, hour) = (self.not_after / DAY, self.not_after / HOUR);
        format!("expiry/{day:07}/{hour:08}.{part}/{}", self.name())
    }
}

/// Replaces the entry of a stored certificate with that of a revoked one.
pub(crate) fn mark_revoked(cx: &mut Context<'_>, certificate: &Certificate) -> Result<()> {
    let entry = Entry::of(certificate);
    cx.delete(&entry.row())?;
    cx.store(&Entry { is_revoked: true, ..entry }.row(), &())
}

/// A directory of entries that expire in one hour.
pub(crate) struct Bucket {
    hour: u64,
    directory: String,
}

impl Bucket {
    pub(crate) fn entries(&self, cx: &mut Context<'_>) -> Result<Vec<Entry>> {
        Ok(children(cx, &self.directory)?.iter().filter_map(|name| Entry::parse(name)).collect())
    }

    /// At least the first `limit` entries that are `wanted` and whose names follow `after`. It reads
    /// pages, because one hour can hold all of a mount's certificates.
    fn first(
        &self,
        cx: &mut Context<'_>,
        mut after: String,
        limit: usize,
        wanted: impl Fn(&Entry) -> bool,
    ) -> Result<Vec<Entry>> {
        let (mut found, mut page_size) = (Vec::new(), limit);
        loop {
            let mut page = cx.storage().list(&self.directory, Some(&after), page_size)?;
            found.extend(page.names.iter().filter_map(|name| Entry::parse(name)).filter(&wanted));
            match page.names.pop() {
                Some(last) if page.more && found.len() < limit => after = last,
                _ => return Ok(found),
            }
            // A long run of revoked certificates must not take many listings.
            page_size = page_size.saturating_mul(2);
        }
    }
}

/// The buckets that overlap `period`, in order, from at most `days_max` days that have any.
pub(crate) fn buckets(
    cx: &mut Context<'_>,
    period: &RangeInclusive<u64>,
    days_max: usize,
) -> Result<Vec<Bucket>> {
    let overlapping = |name: &str, unit: u64| {
        let number: u64 = name.split('.').next()?.parse().ok()?;
        (period.start() / unit..=period.end() / unit).contains(&number).then_some(number)
    };
    let (days, mut buckets) = (children(cx, "expiry")?, Vec::new());
    for day in days.iter().filter(|day| overlapping(day, DAY).is_some()).take(days_max) {
        for name in children(cx, &format!("expiry/{day}"))? {
            let directory = format!("expiry/{day}/{name}");
            buckets.extend(overlapping(&name, HOUR).map(|hour| Bucket { hour, directory }));
        }
    }
    Ok(buckets)
}

/// The first `limit` entries in `period` that follow `after` and are `wanted`.
pub(crate) fn first(
    cx: &mut Context<'_>,
    period: &RangeInclusive<u64>,
    after: Option<&Entry>,
    limit: usize,
    wanted: impl Fn(&Entry) -> bool,
) -> Result<BTreeSet<Entry>> {
    let after = after.map(Entry::name).unwrap_or_default().max(format!("{:012}", period.start()));
    let wanted = |entry: &Entry| period.contains(&entry.not_after) && wanted(entry);
    let mut found = BTreeSet::new();
    for hour in buckets(cx, period, usize::MAX)?.chunk_by(|one, other| one.hour == other.hour) {
        for bucket in hour {
            found.extend(bucket.first(cx, after.clone(), limit, wanted)?);
        }
        if found.len() >= limit {
            break;
        }
    }
    Ok(found.into_iter().take(limit).collect())
}
