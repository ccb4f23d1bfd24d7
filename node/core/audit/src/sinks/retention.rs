//! Tracks the age of a rotating log's files, to tell when young records are at risk.
//!
//! A full file is *young* until `rotate_min_age` has passed since its last record. The limit on
//! files wins over that age, because keeping more could fill the disk and block every request. The
//! early deletion leaves an empty file beside the log, so that it is still known after a restart.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, UNIX_EPOCH};

use conclave_ports::Ports;

use super::rotation::{Rotation, full_files};
use super::{DeviceConfig, Target, blocking};
use crate::throttle::Throttle;

/// The files of a log that has `rotate_max_files`.
pub(crate) struct Retention {
    device: String,
    log: PathBuf,
    files_max: u64,
    age_min: Option<Duration>,
    /// Set if the device has `rotate_min_age`.
    throttle: Option<Throttle>,
    ports: Ports,
    files: Mutex<Files>,
    /// Held during a scan, so that an earlier one cannot overwrite the result of a later one.
    scan: Mutex<()>,
    is_scan_queued: AtomicBool,
}

/// The result of a scan, with times in Unix milliseconds.
#[derive(Default)]
struct Files {
    /// When each full file was last written, in ascending order.
    written_ms: Vec<u64>,
    deleted_early_ms: Option<u64>,
}

/// How close a log is to deleting young records.
#[derive(Debug, Clone)]
pub struct RetentionStatus {
    /// `rotate_min_age`.
    pub age_min: Option<Duration>,
    /// `rotate_max_files`.
    pub files_max: u64,
    /// The full files that are younger than `age_min`, or else than a day.
    pub young_files: u64,
    /// The time since the oldest full file was last written.
    pub oldest_age: Duration,
    /// Whether unauthenticated requests were summarized in the last hour, and still would be.
    pub is_summarizing: bool,
    /// When a young file was last deleted, in Unix milliseconds, if that was in the last week.
    pub deleted_early_ms: Option<u64>,
    /// The file that records that deletion.
    pub marker: PathBuf,
}

impl Retention {
    /// `None` unless the device deletes files.
    pub(super) fn of(config: &DeviceConfig, ports: &Ports) -> Option<Arc<Self>> {
        let Target::File { path, .. } = &config.target else { return None };
        let Rotation { bytes, files_max, age_min } = Rotation::of(&config.device.shown).ok()??;
        let files_max = files_max?;
        // An alert on a rise needs the series to exist before.
        metrics::counter!(DELETED_TOTAL).increment(0);
        Some(Arc::new(Self {
            device: config.device.path.clone(),
            log: path.clone(),
            files_max,
            age_min,
            throttle: age_min.map(|age| Throttle::new(bytes.saturating_mul(files_max), age)),
            ports: ports.clone(),
            files: Mutex::default(),
            scan: Mutex::default(),
            is_scan_queued: AtomicBool::new(false),
        }))
    }

    /// The throttle, whether or not it applies now.
    pub(crate) fn throttle(&self) -> Option<&Throttle> {
        self.throttle.as_ref()
    }

    /// Whether half of the files are young. The other half is kept for authenticated requests.
    pub(crate) fn is_near_limit(&self) -> bool {
        self.young_files() * 2 >= self.files_max
    }

    /// Reports the last scan without blocking, and starts another, because an operator may move or
    /// delete files at any time.
    pub(crate) fn status(self: &Arc<Self>) -> RetentionStatus {
        self.queue_scan();
        let (now_ms, young_files) = (self.ports.clock.wall_ms(), self.young_files());
        let age = |time_ms: u64| Duration::from_millis(now_ms.saturating_sub(time_ms));
        let is_summarizing = self.is_near_limit()
            && self.throttle().is_some_and(|it| it.is_active(self.ports.clock.monotonic()));
        metrics::gauge!("conclave_audit_young_files_ratio", "device" => self.device.clone())
            .set(young_files as f64 / self.files_max as f64);
        let files = self.files();
        RetentionStatus {
            age_min: self.age_min,
            files_max: self.files_max,
            young_files,
            oldest_age: files.written_ms.first().copied().map(age).unwrap_or_default(),
            is_summarizing,
            deleted_early_ms: files.deleted_early_ms.filter(|ms| age(*ms) < DELETION_REPORTED_FOR),
            marker: self.marker(),
        }
    }

    /// Reads the times of the files. It blocks.
    pub(super) fn scan(&self) {
        let _scan = self.scan.lock().unwrap_or_else(PoisonError::into_inner);
        // The sink reports a directory that cannot be used.
        let Ok(full) = full_files(&self.log) else { return };
        let mut written_ms = Vec::from_iter(full.values().filter_map(|path| modified_ms(path)));
        written_ms.sort_unstable();
        let deleted_early_ms = modified_ms(&self.marker());
        *self.files() = Files { written_ms, deleted_early_ms };
    }

    /// Reports the deletion of a full file, if it is younger than `rotate_min_age`.
    pub(super) fn note_deletion(&self, file: &Path) {
        if self.age_min.is_none() || modified_ms(file).is_none_or(|ms| ms <= self.young_after_ms())
        {
            return;
        }
        metrics::counter!(DELETED_TOTAL).increment(1);
        tracing::error!(
            device = self.device,
            file = %file.display(),
            "deleting audit records that are younger than `rotate_min_age`; raise `rotate_max_files`"
        );
        // A new file has the current time, and creating one follows no link.
        let _ = fs::remove_file(self.marker());
        if let Err(error) = fs::File::create_new(self.marker()) {
            tracing::error!(device = self.device, %error, "cannot record the early deletion");
        }
    }

    fn queue_scan(self: &Arc<Self>) {
        if self.is_scan_queued.swap(true, Ordering::AcqRel) {
            return;
        }
        let this = self.clone();
        let scan = blocking(move || {
            this.scan();
            this.is_scan_queued.store(false, Ordering::Release);
            Ok(())
        });
        self.ports.spawn.spawn("audit-scan", Box::pin(async move { drop(scan.await) }));
    }

    fn young_files(&self) -> u64 {
        let (after_ms, files) = (self.young_after_ms(), self.files());
        (files.written_ms.len() - files.written_ms.partition_point(|ms| *ms <= after_ms)) as u64
    }

    fn young_after_ms(&self) -> u64 {
        let age_ms = self.age_min.unwrap_or(AGE_MIN_DEFAULT).as_millis();
        self.ports.clock.wall_ms().saturating_sub(age_ms.try_into().unwrap_or(u64::MAX))
    }

    /// Its name does not match `audit.log*`, with which people pass a log to `audit verify`.
    fn marker(&self) -> PathBuf {
        let name = self.log.file_name().unwrap_or_default().to_string_lossy();
        self.log.with_file_name(format!(".{name}.deleted-early"))
    }

    fn files(&self) -> MutexGuard<'_, Files> {
        self.files.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn modified_ms(path: &Path) -> Option<u64> {
    let modified = fs::metadata(path).and_then(|metadata| metadata.modified()).ok()?;
    modified.duration_since(UNIX_EPOCH).ok()?.as_millis().try_into().ok()
}

const DELETED_TOTAL: &str = "conclave_audit_young_files_deleted_total";
/// Without `rotate_min_age`, a log that covers less than this is reported.
const AGE_MIN_DEFAULT: Duration = Duration::from_secs(24 * 3600);
const DELETION_REPORTED_FOR: Duration = Duration::from_secs(7 * 24 * 3600);
