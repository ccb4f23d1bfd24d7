//! The order of backups, which does not depend on the times in their names: a clock can be wrong.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use prost::Message;

use crate::schedule::checks;
use crate::{BackupError, Manifest, ScheduleStatus, Series, inspect};

/// Records `latest` as a schedule's newest backup, and returns the files that its retention
/// deletes, given the sorted `names` in its destination. **Call it before
/// [`ScheduleStatus::record_backup`].**
///
/// Backups expire in the order in which they were taken, which is that of their epochs and
/// indexes. The status remembers it, because a node may have no permission to read its bucket.
pub fn advance_retention<'a>(
    status: &mut ScheduleStatus,
    series: &Series,
    names: &[&'a str],
    latest: &str,
    (interval, retain): (Duration, usize),
) -> Vec<&'a str> {
    let stamp = |name: &str| stamp(series, name);
    let (interval_ms, gap_ms) = (interval.as_millis() as u64, status.since_success_ms());
    let mut retention = status.retention.take().unwrap_or_default();
    let ranks: BTreeMap<u64, usize> = retention.order.iter().copied().zip(0..).collect();
    let mut names = names.to_vec();
    // Files without a rank were written after the order was recorded, and stay sorted by name.
    names.sort_by_cached_key(|name| {
        let rank = stamp(name).and_then(|stamp| ranks.get(&stamp).copied());
        (*name == latest, rank.unwrap_or(usize::MAX))
    });
    let order = Vec::from_iter(names.iter().filter_map(|name| stamp(name)));
    retention.age(interval_ms);
    if let [.., previous, _] = order[..]
        && gap_ms > interval_ms.saturating_add(JUMP_MS_MIN)
    {
        retention.keep(previous);
    }
    retention.order = if order.is_sorted() { Vec::new() } else { order };
    retention.order.truncate(ORDER_FILES_MAX);
    names.retain(|name| retention.kept.iter().all(|kept| Some(kept.stamp) != stamp(name)));
    status.retention = Some(retention).filter(|it| *it != Retention::default());
    series.expired(&names, latest, retain)
}

/// Of a destination's `files`, the backups that may be deleted to make room, oldest first, with
/// their sizes. The newest, the newest verified one and those from before a clock jump are not among
/// them.
pub fn expendable(
    status: &ScheduleStatus,
    series: &Series,
    files: BTreeMap<String, u64>,
) -> Vec<(String, u64)> {
    let (retention, checks) = (status.retention.clone().unwrap_or_default(), checks(status));
    let ranks: BTreeMap<u64, usize> = retention.order.iter().copied().zip(0..).collect();
    let stamped = files.into_iter().filter_map(|file| Some((stamp(series, &file.0)?, file)));
    let mut backups = Vec::from_iter(stamped);
    backups.sort_by_key(|(stamp, _)| ranks.get(stamp).copied().unwrap_or(usize::MAX));
    backups.pop();
    backups.retain(|(stamp, (name, _))| {
        *name != checks.verified_name && retention.kept.iter().all(|kept| kept.stamp != *stamp)
    });
    backups.into_iter().map(|(_, file)| file).collect()
}

/// Given each schedule's [`expendable`] backups, returns how many of them to delete in order to free
/// `missing_bytes`. The schedule with the most backups gives up its oldest first, so that frequent
/// backups do not displace rare ones. `None` if deleting all of them would not be enough.
pub fn plan_thinning(schedules: &[Vec<(String, u64)>], missing_bytes: u64) -> Option<Vec<usize>> {
    let (mut counts, mut freed_bytes) = (vec![0; schedules.len()], 0_u64);
    while freed_bytes < missing_bytes {
        let fullest = (0..schedules.len()).max_by_key(|at| schedules[*at].len() - counts[*at])?;
        freed_bytes = freed_bytes.saturating_add(schedules[fullest].get(counts[fullest])?.1);
        counts[fullest] += 1;
    }
    Some(counts)
}

/// What retention knows beyond the files' names. It is empty unless a clock has jumped. A version
/// that does not know it drops it, and orders by name. Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct Retention {
    /// The [`stamp`] of each backup, oldest first, if that is not the order of their names.
    #[prost(uint64, repeated, tag = "1")]
    order: Vec<u64>,
    /// The last backup before each recent jump forward. It does not count towards `retain`.
    #[prost(message, repeated, tag = "2")]
    kept: Vec<Kept>,
}

#[derive(Clone, PartialEq, Eq, Message)]
struct Kept {
    #[prost(uint64, tag = "1")]
    stamp: u64,
    /// How much longer it is kept. Each backup counts as one interval, whatever the clock shows.
    #[prost(uint64, tag = "2")]
    left_ms: u64,
}

impl Retention {
    fn age(&mut self, interval_ms: u64) {
        self.kept.retain_mut(|kept| {
            kept.left_ms = kept.left_ms.saturating_sub(interval_ms);
            kept.left_ms > 0
        });
    }

    fn keep(&mut self, stamp: u64) {
        if self.kept.len() >= KEPT_FILES_MAX {
            self.kept.remove(0);
        }
        self.kept.push(Kept { stamp, left_ms: KEPT_MS });
    }
}

/// The digits of the time in a complete backup's name, as a number that sorts like the name.
fn stamp(series: &Series, name: &str) -> Option<u64> {
    let time = name.strip_prefix(&series.prefix)?.strip_suffix("Z.snap")?;
    let (date, time) = time.split_once('T')?;
    let (seconds, ms) = time.split_once('.')?;
    let is_complete = (date.len(), seconds.len(), ms.len()) == (8, 6, 3);
    [date, seconds, ms].concat().parse().ok().filter(|_| is_complete)
}

/// The newest backup of each cluster, by the epoch and index in its **unverified** manifest.
#[derive(Default)]
pub struct Newest {
    /// The files and their manifests, by cluster ID.
    pub by_cluster: BTreeMap<String, (PathBuf, Manifest)>,
    /// The files whose manifests cannot be read.
    pub unreadable: Vec<(PathBuf, BackupError)>,
}

impl Newest {
    /// Considers the `.snap` files in `directory`.
    ///
    /// # Errors
    /// The directory cannot be listed.
    pub fn scan(&mut self, directory: &Path) -> io::Result<()> {
        for entry in fs::read_dir(directory)? {
            let path = entry?.path();
            if path.extension().is_none_or(|it| it != "snap") || !path.is_file() {
                continue;
            }
            match File::open(&path).map_err(BackupError::from).and_then(inspect) {
                Ok(manifest) => self.consider(path, manifest),
                Err(error) => self.unreadable.push((path, error)),
            }
        }
        Ok(())
    }

    fn consider(&mut self, path: PathBuf, manifest: Manifest) {
        let is_newer = self.by_cluster.get(&manifest.cluster_id).is_none_or(|(file, known)| {
            (manifest.epoch, manifest.index, &path) > (known.epoch, known.index, file)
        });
        if is_newer {
            self.by_cluster.insert(manifest.cluster_id.clone(), (path, manifest));
        }
    }
}

const DAY_MS: u64 = 86_400_000;
/// How late a backup must be to count as a jump. A long outage or pause looks the same.
const JUMP_MS_MIN: u64 = DAY_MS;
const KEPT_MS: u64 = 30 * DAY_MS;
const KEPT_FILES_MAX: usize = 4;
/// Bounds the stored status to about 80 kB. Newer files are ordered by name until older ones expire.
const ORDER_FILES_MAX: usize = 10_000;
