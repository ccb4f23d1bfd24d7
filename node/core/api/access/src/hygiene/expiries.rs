//! The findings about coming expiries, condensed for notifications.

use std::collections::BTreeMap;

use conclave_barrier::NamespaceId;
use conclave_budget::Charge;
use conclave_kernel::{Error, Kernel, transaction};
use conclave_mount::fields::{DurationMs, Integer, StringList};
use conclave_mount::format_time;

use super::{Body, DAY_MS, EXPIRING_CERTIFICATE, EXPIRING_SECRET_ID, Report};
use crate::reader::Reader;

/// A CA, or the certificates of one mount or secret IDs of one role that expire on the same day.
#[non_exhaustive]
pub struct Expiry {
    /// Identifies it. That of a CA changes once the CA has expired.
    pub key: String,
    /// The name of its first finding.
    pub name: String,
    /// The detail of that finding.
    pub detail: String,
    /// The day in UTC, such as `2030-01-31`.
    pub day: String,
    /// The number of its findings.
    pub count: u64,
}

/// Groups the findings up to a day.
pub(super) struct Expiries {
    last_day: String,
    groups: BTreeMap<String, Expiry>,
}

/// Lists the certificates and secret IDs that expire in a namespace until the end of the day that
/// is `notice_ms` ahead, earliest first. It runs as a background report, **without authorization**.
///
/// # Errors
/// The namespace or one of its mounts cannot be read.
pub async fn expiries(
    kernel: &Kernel,
    namespace: NamespaceId,
    notice_ms: u64,
) -> Result<Vec<Expiry>, Error> {
    let (_, now_ms) = transaction::begin(&kernel.barrier).await?;
    let (wall, wall_ms) = (kernel.wall_time(now_ms), kernel.wall_ms());
    // A day's certificates enter the period together, so that its first notice counts them all.
    let end_ms = (wall_ms + notice_ms + 1).next_multiple_of(DAY_MS);
    let body = Body {
        expiring_within: Some(DurationMs(end_ms - wall_ms)),
        kinds: Some(StringList([EXPIRING_CERTIFICATE, EXPIRING_SECRET_ID].map(Into::into).into())),
        limit: Some(Integer(1)),
        ..Body::default()
    };
    let mut report = Report::new(body, wall)?;
    let last_day = day_of(&format_time(end_ms - 1)).to_owned();
    report.expiries = Some(Expiries { last_day, groups: BTreeMap::new() });
    let reader = &mut Reader::new(kernel, kernel.transaction(), now_ms, Charge::for_report());
    (reader.follows_writes, reader.is_background) = (true, true);
    reader.move_to(namespace).await?;
    Box::pin(report.check_namespace(reader, Default::default())).await?;
    Ok(report.expiries.into_iter().flat_map(|it| it.groups.into_values()).collect())
}

impl Expiries {
    /// Counts an expiry finding in the group for its day and for the parent path of `name`. A CA
    /// gets a group of its own. It ignores a finding after `last_day`, and keeps only the earliest
    /// `GROUPS_MAX` groups.
    pub(super) fn add(&mut self, name: &str, time: &str, detail: &str, is_authority: bool) {
        let day = day_of(time);
        if day > self.last_day.as_str() {
            return;
        }
        let key = match name.rsplit_once('/') {
            Some((folder, _)) if !is_authority => format!("{day} {folder}"),
            _ => format!("{day} {name} {detail}"),
        };
        let [name, detail, day] = [name, detail, day].map(String::from);
        let group = self.groups.entry(key.clone());
        group.or_insert(Expiry { key, name, detail, day, count: 0 }).count += 1;
        if self.groups.len() > GROUPS_MAX {
            self.groups.pop_last();
        }
    }
}

fn day_of(time: &str) -> &str {
    time.split('T').next().unwrap_or_default()
}

const GROUPS_MAX: usize = 2000;
